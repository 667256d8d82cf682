package auth

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

// loneNode is a node without a majority, which answers only stale reads.
type loneNode struct{ *parleytest.Fake }

func (n loneNode) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	reads := parley.StaleReadsOf(ctx)
	if reads == nil || !parley.MayBeStale(q) {
		return parley.Result{}, parley.Errorf(parley.CodeNoQuorum, "no leader")
	}
	reads.Record(n.Now())
	return n.Fake.Get(ctx, q)
}

func TestTicketOfStaleLoginOnlyReads(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	ctx, _ := parley.WithStale(s.ctx)
	loginWithTicketOf := func(auth *Authorizer) (parley.Service, parley.Secret) {
		t.Helper()
		_, id, err := auth.Login(ctx, s.creds["ann"])
		if err != nil {
			t.Fatal(err)
		}
		return s.login(parley.Credentials{Token: id.Ticket}), id.Ticket // at a node with a majority
	}
	full, _ := loginWithTicketOf(s.guard)
	s.must(full, parley.Send{To: "ann"})

	reader, ticket := loginWithTicketOf(quick(Config{Cluster: loneNode{s.fake}}))
	for _, q := range []parley.Query{parley.History{Of: "#room"}, parley.GetProfile{User: "ann"}, parley.Status{}} {
		if _, err := parley.Ask(s.ctx, reader, q); err != nil {
			t.Errorf("%T: %v", q, err)
		}
	}
	refused := func(what any, err error) {
		t.Helper()
		if parley.ReasonOf(err) != parley.ReasonReadOnlyTicket {
			t.Errorf("%T: %v", what, err)
		}
	}
	for _, c := range []parley.Command{
		parley.Send{To: "ann"}, parley.Ack{User: "ann"}, parley.DeleteUser{Name: "ann"}, parley.CreateUser{Name: "eve"},
		parley.RevokeToken{User: "ann"}, parley.SetPassword{User: "ann", Current: annsPassword, New: "another password"},
	} {
		r, _ := parley.Do(s.ctx, reader, parley.Request{Command: c})
		refused(c, r.Err())
	}
	for _, q := range []parley.Query{parley.Presence{}, parley.MaySend{To: "ann"}, parley.TestDevice{User: "ann"}} {
		_, err := parley.Ask(s.ctx, reader, q)
		refused(q, err)
	}
	_, err := parley.FilesOf(reader).Upload(s.ctx, parley.Upload{Body: strings.NewReader("graph")})
	refused(parley.Upload{}, err)
	_, _, err = parley.Subscribe(s.ctx, reader, "ann", 0, func() {})()
	refused(&watch{}, err)

	issued := s.fake.Now()
	s.fake.Clock = func() time.Time { return issued.Add(ticketLifetime) }
	if _, _, err := s.guard.Login(s.ctx, parley.Credentials{Token: ticket}); err == nil {
		t.Error("the ticket is valid after its hour")
	}
	if _, err := parley.Ask(s.ctx, reader, parley.Inbox{User: "ann"}); parley.CodeOf(err) != parley.CodeUnauthenticated {
		t.Error("a connection that has logged in with the ticket, after its hour:", err)
	}
}

// fastNode has restarted with a clock that is ahead. It learns the cluster's time with its first read.
type fastNode struct {
	Cluster
	ahead time.Duration
}

func (n *fastNode) ExpiryTime() time.Time { return n.Now().Add(n.ahead) }

func (n *fastNode) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	r, err := n.Cluster.Get(ctx, q)
	if err == nil {
		n.ahead = 0
	}
	return r, err
}

// A client discards its ticket at CodeUnauthenticated, so one node's clock must not cause that.
func TestOnlyTheClustersTimeCallsATicketWrong(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	_, id, err := s.guard.Login(s.ctx, s.creds["ann"])
	if err != nil {
		t.Fatal(err)
	}
	for want, cluster := range map[parley.Code]Cluster{parley.CodeOK: s.fake, parley.CodeNoQuorum: loneNode{s.fake}} {
		auth := quick(Config{Cluster: &fastNode{cluster, 24 * time.Hour}})
		if _, _, err := auth.Login(s.ctx, parley.Credentials{Token: id.Ticket}); parley.CodeOf(err) != want {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestWrongClockMakesNoLastingTicket(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	clock := s.fake.Clock
	s.fake.Clock = func() time.Time { return clock().AddDate(1, 0, 0) }
	ctx, _ := parley.WithStale(s.ctx)
	_, id, err := quick(Config{Cluster: loneNode{s.fake}}).Login(ctx, s.creds["ann"])
	if err != nil {
		t.Fatal(err)
	}
	s.fake.Clock = clock
	if _, _, err := s.guard.Login(s.ctx, parley.Credentials{Token: id.Ticket}); err == nil {
		t.Error("a ticket that expires in a year is accepted")
	}
}

// A client discards its login at CodeUnauthenticated, and only a majority can know that it is wrong.
func TestLoneNodeCallsNoLoginWrong(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	s.must(s.as["adm"], parley.SetDisabled{User: "bob", Disabled: true})
	auth := quick(Config{Cluster: loneNode{s.fake}, MaxDelay: time.Millisecond})
	ctx, _ := parley.WithStale(s.ctx)
	for name, who := range map[string]parley.Credentials{
		"wrong password": {User: "ann", Password: "mistyped"}, "unknown user": {User: "eve", Password: "mistyped"},
		"no password": {User: "ann"}, "unknown name": {User: "eve"},
		"revoked token": s.creds["rev"], "expired token": s.creds["exp"], "disabled user": s.creds["bob"],
	} {
		who.Address = "10.0.0.1"
		if _, _, err := auth.Login(ctx, who); parley.ReasonOf(err) != parley.ReasonCredentialsUnconfirmed {
			t.Errorf("%s: %v", name, err)
		}
		if _, _, err := auth.Login(s.ctx, who); parley.ReasonOf(err) != parley.CodeNoQuorum.Reason() {
			t.Errorf("%s, without asking for stale reads: %v", name, err)
		}
	}
	if _, id, err := auth.Login(ctx, parley.Credentials{User: "GUEST"}); id.User != "guest" {
		t.Errorf("a name alone: %q, %v", id.User, err)
	}
}

func TestStaleLoginsAreRateLimited(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	auth := quick(Config{Cluster: loneNode{s.fake}, MaxDelay: time.Millisecond})
	ctx, _ := parley.WithStale(s.ctx)
	for range 5 {
		auth.Login(ctx, parley.Credentials{User: "ann", Password: "mistyped", Address: "10.0.0.1"})
	}
	if !auth.limiter.hasFailures("ann", "10.0.0.1") {
		t.Error("the failed logins do not count")
	}
}

func TestEachStaleReaderIsLoggedOnce(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	alone, withMajority := quick(Config{Cluster: loneNode{s.fake}, Logger: logger}), quick(Config{Cluster: s.fake, Logger: logger})
	read := func(auth *Authorizer, user string) {
		t.Helper()
		ctx, _ := parley.WithStale(s.ctx)
		svc, _, err := auth.Login(ctx, s.creds[user])
		if err == nil {
			_, err = parley.Ask(ctx, svc, parley.Inbox{User: user})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	read(withMajority, "ann")
	if log.Len() > 0 {
		t.Errorf("a linearizable read is logged: %s", &log)
	}
	for _, user := range []string{"ann", "bob", "ann", "bob"} {
		read(alone, user)
	}
	if strings.Count(log.String(), "user=ann") != 1 || strings.Count(log.String(), "user=bob") != 1 {
		t.Errorf("want one line for each reader:\n%s", &log)
	}
}
