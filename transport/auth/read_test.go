package auth

import (
	"context"
	"reflect"
	"slices"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// answersAll is a cluster that answers every query, and remembers the last. All its users are
// administrators with a password.
type answersAll struct {
	Cluster
	policy parley.Policy
	asked  parley.Query
}

func (c *answersAll) Policy() parley.Policy { return c.policy }

func (c *answersAll) Revision() uint64 { return 0 }

func (c *answersAll) Account(user string) (parley.Account, error) {
	return parley.Account{Key: user, Verifier: "hash", Administrator: true}, nil
}

func (c *answersAll) Get(_ context.Context, q parley.Query) (parley.Result, error) {
	c.asked = q
	return parley.Result{}, nil
}

// notReaders are the string fields of queries that do not say who asks. The list is deliberately not
// derived from the table of queries, so that a wrong row is noticed.
var notReaders = []string{
	"Users.Pattern", "Users.After", "Accounts.Pattern", "Accounts.After", "Rooms.Pattern", "Rooms.After",
	"Tokens.Room", "ShowRoom.Name", "History.Of", "Search.From", "Search.In", "MaySend.To", "TestDevice.ID",
	"Presence.Conversation", "GetReport.Conversation", "PreviewReport.Conversation", "PreviewReport.Body", "ListAlerts.Room",
}

func TestClaimedNameDoesNotSurviveLoginAsSomebodyElse(t *testing.T) {
	for number := range 256 {
		spec, ok := parley.QuerySpecByNumber(uint8(number))
		if !ok {
			continue
		}
		query := reflect.TypeOf(spec.Query)
		for field := range query.Fields() {
			if field.Type.Kind() != reflect.String || slices.Contains(notReaders, query.Name()+"."+field.Name) {
				continue
			}
			for _, others := range []string{"", "bob", "#ops"} {
				checkClaim(t, fillStrings(spec.Query, others), field.Name)
			}
		}
	}
}

// fillStrings returns a copy of q with this value in every string field.
func fillStrings(q parley.Query, value string) parley.Query {
	for field := range reflect.TypeOf(q).Fields() {
		if field.Type.Kind() == reflect.String {
			q = withField(q, field.Name, value)
		}
	}
	return q
}

// checkClaim fails the test if an anonymous client or any login of bob gets an answer to q with ann in this field.
func checkClaim(t *testing.T, q parley.Query, field string) {
	t.Helper()
	bob := &parley.Actor{User: "bob"}
	for caller, s := range map[string]*service{
		"an anonymous client":      {},
		"bob":                      {actor: bob},
		"bob's read-only ticket":   {actor: bob, readOnly: true},
		"bob's read-only token":    {actor: bob, scope: parley.ScopeRead},
		"bob's send-only token":    {actor: bob, scope: parley.ScopeSend},
		"bob's token to read #ops": {actor: bob, scope: parley.ScopeRead, room: "#ops"},
		"bob's webhook":            {actor: bob, scope: parley.ScopeSend, room: "#ops"},
	} {
		for _, policy := range []parley.Policy{{Auth: parley.AuthOpen}, {Auth: parley.AuthRequired}} {
			cluster := &answersAll{policy: policy}
			s.auth = &Authorizer{cluster: cluster}
			r, err := s.Get(t.Context(), withField(q, field, "ann"))
			if err != nil {
				t.Fatal(err)
			}
			if r.Code == parley.CodeOK && fieldOf(cluster.asked, field) == "ann" {
				t.Errorf("%s gets an answer with ann in %T.%s: make the field the Reader of its row, or add it to notReaders", caller, q, field)
				return
			}
		}
	}
}

func TestQueryWithoutRowIsRefused(t *testing.T) {
	type newQuery struct{ parley.History }
	for _, actor := range []*parley.Actor{nil, {User: "bob"}, {Root: true}} {
		cluster := &answersAll{}
		s := &service{auth: &Authorizer{cluster: cluster}, actor: actor}
		r, err := s.Get(t.Context(), newQuery{parley.History{By: "ann"}})
		if err != nil || r.Code != parley.CodePermissionDenied || cluster.asked != nil {
			t.Errorf("actor %+v gets %v, %v, and the cluster was asked %v", actor, r.Code, err, cluster.asked)
		}
	}
}
