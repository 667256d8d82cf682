package fsm

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

func TestEachAdministratorHasAQuotaOfLinks(t *testing.T) {
	l := newTestLog(t, start(t, Config{}))
	root := &parley.Actor{Root: true}
	administrator := func(name string) *parley.Actor {
		made := l.cmd(parley.StoreUser{Name: name, Verifier: "v"}).Incarnation
		l.do(parley.Request{As: root, Command: parley.SetAdministrator{User: name, Administrator: true}})
		return &parley.Actor{User: name, Incarnation: made, Credential: uint64(made)}
	}
	ann, bob := administrator("ann"), administrator("bob")
	users := 0
	addLinks := func(as *parley.Actor, want parley.Reason) {
		t.Helper()
		users++
		user, hash := fmt.Sprint("user", users), parley.Hash{1, byte(users)}
		l.cmd(parley.CreateUser{Name: user})
		for _, c := range []parley.Command{
			parley.AddInvite{Hash: hash, Lifetime: time.Hour}, parley.AddReset{User: user, Hash: hash, Lifetime: time.Hour},
		} {
			if r := l.do(parley.Request{As: as, Command: c})[0]; parley.ReasonOf(r.Err()) != want {
				t.Fatalf("%T number %d: %v, want %q", c, users, r.Err(), want)
			}
		}
	}
	for range maxLinksOfAdministrator {
		addLinks(ann, "")
	}
	addLinks(ann, parley.ReasonTooManyLinks)
	addLinks(bob, "")
	addLinks(root, "")
	l.now = l.now.Add(time.Hour)
	addLinks(ann, "")
	if st := l.f.st; len(st.invitations) != 1 || len(st.resets) != 1 {
		t.Errorf("%d invitations and %d reset links are stored, although all but one have expired", len(st.invitations), len(st.resets))
	}
}

// A client chooses the hash of an invitation, and a user without a code has the zero hash.
func TestInvitationWithZeroHashAdmitsNobody(t *testing.T) {
	l := newTestLog(t, start(t, Config{}))
	root := &parley.Actor{Root: true}
	l.do(parley.Request{As: root, Command: parley.SetPolicy{Change: parley.Policy{Registration: parley.RegistrationInvite}.AsChange()}})
	l.do(parley.Request{As: root, Command: parley.AddInvite{}})
	if r := l.do(parley.Request{Command: parley.CreateUser{Name: "eve"}})[0]; r.Code != parley.CodeInviteNeeded {
		t.Errorf("got %v", r.Code)
	}
}

func TestRestoreEndsLinksThatGiveAnAccountOrTheRole(t *testing.T) {
	f := start(t, Config{})
	l := newTestLog(t, f)
	l.cmd(parley.CreateUser{Name: "bob"})
	for _, c := range []parley.Command{
		parley.AddInvite{Hash: parley.Hash{1}},
		parley.AddInvite{Hash: parley.Hash{2}, Administrator: true},
		parley.AddReset{User: "bob", Hash: parley.Hash{3}, Lifetime: time.Hour},
	} {
		if r := l.do(parley.Request{As: &parley.Actor{Root: true}, Command: c})[0]; r.Code != parley.CodeOK {
			t.Fatal(r.Err())
		}
	}
	if err := f.BeginGeneration(raft.Server{ID: "new"}, l.now, false); err != nil {
		t.Fatal(err)
	}
	if _, kept := f.st.findInvite(parley.Hash{1}); !kept || len(f.st.invitations) != 1 || len(f.st.resets) != 0 {
		t.Errorf("invitations %v, reset links %v; want only the ordinary invitation", f.st.invitations, f.st.resets)
	}
}
