package fsm

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// A browser gives up its subscription when its login ends. If the device stayed in the profile, it would get no last
// notification, and would not hear of what the thief does next.
func TestThiefCannotLogABrowserOutQuietly(t *testing.T) {
	l, _, ann := newSSOLog(t, Config{})
	logIn := func(hash parley.Hash) *parley.Actor {
		l.must(ann, parley.AddToken{User: "ann", Token: parley.Token{Hash: hash}})
		return &parley.Actor{User: "ann", Incarnation: ann.Incarnation, Credential: uint64(hash.ID()), ByToken: true}
	}
	hash := parley.Hash{1}
	browser, thief := logIn(hash), logIn(parley.Hash{2})
	subscribe := parley.SetProfile{User: "ann", Item: parley.ItemDevice + hash.ID().String(), Value: `{"endpoint":"https://ntfy.example.org/a"}`}
	l.must(browser, subscribe)
	l.must(thief, parley.CreateRoom{Name: "#ops", By: "ann"})

	sameID := parley.Token{Hash: hash, Scope: parley.ScopeSend, Room: "#ops"}
	sameID.Hash[len(hash)-1]++
	if r := l.do(parley.Request{As: thief, Command: parley.AddToken{User: "ann", Token: sameID}})[0]; r.Reason != parley.ReasonTokenIDTaken {
		t.Errorf("a webhook with the ID of the browser's token: %v", r.Code)
	}

	l.must(thief, subscribe) // now the thief's token has added it
	l.must(thief, parley.RevokeToken{User: "ann", ID: hash.ID()})
	if all := l.f.Announcements(); len(all) != 1 || all[0].Kind != AnnounceRemoval {
		t.Errorf("after its token was revoked, the browser is told %+v", all)
	}
}
