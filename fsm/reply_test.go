package fsm

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// A refusal with the number of a constant would be mistaken for a result.
func TestEveryRefusalHasTextAndOwnNumber(t *testing.T) {
	for n, info := range &reasons {
		if info.name == "" {
			continue
		}
		got := reply{code: parley.CodeBadRequest, reason: reason(n)}.result()
		if got.Reason != info.name || reason(n) == reasonCount {
			t.Errorf("%s has the number %d, which belongs to a constant", info.name, n)
		}
		if got.Detail == "" && reason(n) != refusedNoSuchUser.reason {
			t.Errorf("%s has no text", info.name)
		}
	}
}

func TestExplainNamesOnlyTheMissingUser(t *testing.T) {
	invite := parley.Request{Command: parley.SetRole{Room: "#ops", By: "Ann", User: "nosuch", Role: parley.RoomInvited}}
	for r, want := range map[reason]string{refusedNoSuchUser.reason: `no user is named "nosuch"`, refusedNoSuchIssuer.reason: missingIssuer} {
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
