package fsm

import (
	"go/ast"
	"go/parser"
	gotoken "go/token"
	"slices"
	"strconv"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// Every constant of type reason that is a refusal has a row in the table.
func TestEveryReasonHasName(t *testing.T) {
	file, err := parser.ParseFile(gotoken.NewFileSet(), "reply.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	refusals := 0
	for node := range ast.Preorder(file) {
		spec, ok := node.(*ast.ValueSpec)
		if !ok {
			continue
		}
		typ, ok := spec.Type.(*ast.Ident)
		if !ok || typ.Name != "reason" {
			continue
		}
		n, err := strconv.Atoi(spec.Values[0].(*ast.BasicLit).Value)
		if err != nil {
			t.Fatal(err)
		}
		r := reason(n)
		if r == reasonIndex || r == reasonIncarnation || r == reasonMessage || r == reasonEvent || r == reasonExpires {
			continue
		}
		refusals++
		if (reply{code: parley.CodeBadRequest, reason: r}).result().Reason == "" {
			t.Errorf("%s has no name", spec.Names[0])
		}
		if reasons[r].text == "" && r != reasonNoUser {
			t.Errorf("%s has no text", spec.Names[0])
		}
	}
	if refusals != len(reasons) {
		t.Errorf("%d constants, but %d rows", refusals, len(reasons))
	}
}

// Two reasons share a name only if they are one cause in two wordings.
func TestReasonNamesAreDistinct(t *testing.T) {
	shared := map[parley.Reason][]reason{
		parley.ReasonNotAuthor:             {reasonNotSender, reasonNotAuthor, reasonCancel},
		parley.ReasonTargetNotAMember:      {reasonTargetNoMember, reasonOnCall},
		parley.ReasonNoSuchUser:            {reasonNoUser, reasonNoOnCallUser, reasonNoIssuer},
		parley.ReasonRoleTooLow:            {reasonRoom, reasonTopicLocked, reasonManage, reasonOnlyTopic},
		parley.CodePasswordNeeded.Reason(): {reasonPassword, reasonAdministratorPassword, reasonTokenPassword},
		parley.ReasonTooManyLinks:          {reasonOwnInvites, reasonOwnResets},
		parley.ReasonBadLinkLimits:         {reasonInviteLimits, reasonResetLifetime},
		parley.ReasonUrgentNeedsLogin:      {reasonUrgentLogin, reasonConfirmLogin},
		parley.ReasonBadPolicy:             {reasonPolicy, reasonPushHosts, reasonFilePolicy, reasonSSOPolicy, reasonProvider},
		parley.ReasonAlreadyLinked:         {reasonPersonLinked, reasonUserLinked, reasonAddressLinked},
		parley.ReasonTooManyUsers:          {reasonUsers, reasonUsersEarly},
		parley.ReasonTooManyUninvitedUsers: {reasonUninvited, reasonUninvitedEarly},
	}
	byName := map[parley.Reason][]reason{}
	for r, info := range reasons {
		byName[info.name] = append(byName[info.name], r)
	}
	for name, got := range byName {
		slices.Sort(got)
		if (len(got) > 1 || shared[name] != nil) && !slices.Equal(got, shared[name]) {
			t.Errorf("%s is the name of reasons %v, want %v", name, got, shared[name])
		}
	}
}

func TestExplainNamesOnlyTheMissingUser(t *testing.T) {
	invite := parley.Request{Command: parley.SetRole{Room: "#ops", By: "Ann", User: "nosuch", Role: parley.RoomInvited}}
	for r, want := range map[reason]string{reasonNoUser: `no user is named "nosuch"`, reasonNoIssuer: missingIssuer} {
		if got := Explain(reply{code: parley.CodeNoSuchUser, reason: r}.result(), invite).Detail; got != want {
			t.Errorf("reason %d: got %q, want %q", r, got, want)
		}
	}
}

// A session can store each refusal that package auth passes on in a [parley.Refuse].
func TestRefusalsOfGatewaysCanBeStored(t *testing.T) {
	for _, name := range []parley.Reason{
		parley.ReasonCreationRateLimit, parley.ReasonBadPasswordLength, parley.ReasonBadPasswordCharacter,
		parley.ReasonWrongCurrentPassword, parley.ReasonLoginRequired, parley.ReasonOtherUser,
		parley.ReasonTooManyUsers, parley.ReasonTooManyUninvitedUsers, parley.ReasonDiskFull, parley.ReasonNameTooLong,
	} {
		got := reply{code: parley.CodeTooManyUsers, reason: reasonNamed(name)}.result()
		if got.Reason != name || got.Detail == "" {
			t.Errorf("%s comes back as %q: %q", name, got.Reason, got.Detail)
		}
	}
}
