package node

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// After a failed leadership transfer, the same successor is tried again in that term only once it has
// caught up.
func TestSuccessorAfterFailedTransfer(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	must(t, leader, parley.CreateUser{Name: "anna"})
	c.announced()
	c.sameDigest()
	all := func() []raft.Server {
		found, _ := leader.successors(deadline(t, patience), func(identity) bool { return true })
		return found
	}
	successors := func() int { return len(all()) }
	if n := successors(); n != 2 {
		t.Fatalf("%d heirs of a leader with two followers", n)
	}
	other := all()
	term, last := leader.raft.CurrentTerm(), leader.raft.LastIndex()
	leader.failedTransfers.add(term, other[0].ID, last+1)
	if n := successors(); n != 1 {
		t.Errorf("%d heirs, one of which has failed and got nothing since", n)
	}
	must(t, leader, parley.Send{To: "anna", Body: "x"})
	must(t, leader, parley.Send{To: "anna", Body: "y"})
	eventually(t, "it has got something", func() bool { return successors() == 2 })
	leader.failedTransfers.add(term+1, other[0].ID, last+100)
	if n := successors(); n != 2 {
		t.Errorf("%d heirs, one of which has failed in another term", n)
	}
	c.nodes[string(other[0].Address)].draining.Store(true)
	if found := all(); len(found) != 2 || found[1].ID != other[0].ID {
		t.Errorf("successors %v, want the drained node %s last", found, other[0].Address)
	}
}
