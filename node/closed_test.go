package node

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/transport/auth"
)

func startClosed(cfg *Config) { cfg.StartClosed = true }

func isClosed(p parley.Policy) bool {
	return p.Auth == parley.AuthRequired && p.Registration == parley.RegistrationInvite
}

// A client's command can be the very first one that a leader proposes.
func TestFirstEntryBeginsByClosingTheCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 0, startClosed)
	c.names = []string{"n1", "n2"}
	n := c.start("n1") // it waits for n2, so its state stays new
	p := newProposer(n)
	p.start(t.Context(), parley.Request{Command: parley.CreateUser{Name: "eve"}}, nil)
	var batch fsm.Batch
	p.take(&batch)
	state := applyToNewState(t, &batch)
	if !isClosed(state.Policy()) || state.Size().Users != 0 {
		t.Errorf("after the first entry, the policy is %+v and there are %d users", state.Policy(), state.Size().Users)
	}
}

func TestNodeWithoutDataServesNoAnonymousClient(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 0, startClosed)
	c.names = []string{"n1", "n2"}
	n := c.start("n1")
	anonymous := auth.New(auth.Config{Cluster: n}).Anonymous("192.0.2.1")
	ctx, _ := parley.WithStale(deadline(t, patience))
	for _, q := range []parley.Query{parley.Status{}, parley.Users{}} {
		if r, err := anonymous.Get(ctx, q); r.Code != parley.CodeUnauthenticated {
			t.Errorf("%T: %v, %v", q, r.Code, err)
		}
	}
	// A node that was killed before its first checkpoint can have the time of a contact, but no state.
	n.contact.upToDate.Store(n.ExpiryTime().Unix() + 1)
	if r, err := anonymous.Get(ctx, parley.GetPolicy{}); parley.CodeOf(err) != parley.CodeNoQuorum {
		t.Errorf("a stale read of the policy: %+v, %v", r.Policy, err)
	}
}

func TestOpenedClusterStaysOpen(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, startClosed)
	c.announced()
	n := c.leader()
	if !isClosed(n.Policy()) {
		t.Fatalf("the policy of a new cluster is %+v", n.Policy())
	}
	must(t, auth.New(auth.Config{Cluster: n}).Root(), parley.SetPolicy{Change: parley.Policy{}.AsChange()})
	// This is what a new leader proposes if it has not yet applied its log.
	if err := n.proposer.admin(deadline(t, patience), (*fsm.Batch).AddStartClosed); err != nil {
		t.Fatal(err)
	}
	c.stopAll()
	if _, err := Recover(RecoverConfig{Dir: c.config("n1").Dir, Name: "n1"}); err != nil {
		t.Fatal(err)
	}
	n = c.startAlone("n1")
	must(t, n, parley.CreateUser{Name: "ann"})
	if n.Policy().Auth != parley.AuthOpen {
		t.Errorf("the policy is %+v", n.Policy())
	}
}

// applyToNewState returns a state that has applied only this batch.
func applyToNewState(t *testing.T, batch *fsm.Batch) *fsm.FSM {
	t.Helper()
	state, err := fsm.Open(fsm.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { state.Close() })
	state.Apply(&raft.Log{Index: 1, Term: 1, Type: raft.LogCommand, Data: batch.Encode(time.Now())})
	return state
}
