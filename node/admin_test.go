package node

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/api/parley"
)

// isMember reports whether the leader's configuration has a node of that name.
func (c *cluster) isMember(name string) bool {
	_, ok := c.leader().findServer(name)
	return ok
}

// third returns the name of the node that is neither n nor the leader.
func (c *cluster) third(n *Node) string {
	leader := c.leader().cfg.Name
	return slices.DeleteFunc(slices.Clone(c.names), func(name string) bool { return name == n.cfg.Name || name == leader })[0]
}

// A removal works through any node. It is permanent: the name can come back only with a new server ID.
func TestRemove(t *testing.T) {
	t.Parallel()
	for _, who := range []string{"a follower", "another follower", "the leader"} {
		t.Run(who, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3, func(cfg *Config) { cfg.HeartbeatTimeout = 2 * time.Second }) // the read below waits for four of these timeouts
			must(t, c.leader(), parley.CreateUser{Name: "anna"})
			for name, n := range c.nodes { // a node without a log would not know that it had been in the cluster
				eventually(t, name+" is ready", func() bool { return n.Ready() == nil })
			}
			asked, gone := c.leader(), c.follower().cfg.Name
			switch who {
			case "the leader":
				asked, gone = c.follower(), c.leader().cfg.Name
			case "another follower":
				asked = c.follower()
				gone = c.third(asked)
			}
			former := c.nodes[gone]
			if _, err := asked.Remove(deadline(t, patience), gone); err != nil {
				t.Fatal(err)
			}
			eventually(t, "it is forgotten", func() bool {
				return former.Ready() != nil && strings.Contains(former.Ready().Error(), "removed")
			})
			eventually(t, "its status says so", func() bool {
				r, err := former.Get(deadline(t, patience), parley.Status{})
				return err == nil && strings.Contains(r.Detail, gone+": "+removedText)
			})
			if err := former.waitApplied(deadline(t, patience), former.fsm.Applied()+1000); parley.CodeOf(err) != parley.CodeNoQuorum {
				t.Errorf("a read that waits for an entry after the removal: %v", err)
			}
			c.kill(gone)
			if c.isMember(gone) {
				t.Errorf("%s is still a member", gone)
			}
			eventually(t, "the table is without it", func() bool {
				return !slices.ContainsFunc(c.leader().fsm.Nodes(), func(m parley.Node) bool { return m.ID == gone })
			})
			must(t, c.leader(), parley.Send{To: "anna", Body: "by two"})
			r, err := c.leader().Get(deadline(t, patience), parley.Status{})
			if err != nil || len(r.Nodes) != 2 {
				t.Errorf("status: %+v, %v", r.Nodes, err)
			}
			// Restarted with its old data, the removed node has no vote and no leader, and disturbs nobody.
			term := c.leader().raft.CurrentTerm()
			n := c.start(gone)
			if err := n.Ready(); err == nil || !n.removed() {
				t.Errorf("started again, it says that it is a member: %v", err)
			}
			if err := n.notLeader(); !strings.Contains(err.Error(), "has been removed") {
				t.Errorf("it tells clients: %v", err)
			}
			leader := c.leader(c.others(gone)...)
			must(t, leader, parley.Send{To: "anna", Body: "undisturbed"})
			if now := leader.raft.CurrentTerm(); now != term {
				t.Errorf("term %d became %d", term, now)
			}
		})
	}
}

// The leader exports the lag only of nodes in the cluster. Otherwise, the monitoring alert for a
// removed node would never resolve.
func TestRemovedNodeDoesNotLag(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	measured := func() int {
		metrics := make(chan prometheus.Metric, 3)
		leader.metrics.behind.Collect(metrics)
		return len(metrics)
	}
	eventually(t, "both followers are measured", func() bool { return measured() == 2 })
	if _, err := leader.Remove(deadline(t, patience), c.follower().cfg.Name); err != nil {
		t.Fatal(err)
	}
	eventually(t, "one follower is measured", func() bool { return measured() == 1 })
}

// A removal that would leave the cluster without a quorum is refused, and changes nothing.
func TestRemoveKeepsQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	dead := c.follower().cfg.Name
	alive := c.third(c.nodes[dead])
	refused := func(name, why string) {
		t.Helper()
		_, err := c.leader().Remove(deadline(t, patience), name)
		if parley.CodeOf(err) != parley.CodeBadRequest || !strings.Contains(err.Error(), why) {
			t.Errorf("removing %s: %v, want a refusal with %q", name, err, why)
		}
	}
	refused("n9", "n9")
	c.kill(dead)
	refused(alive, dead)
	refused(leader.cfg.Name, dead)
	if len(leader.servers()) != 3 {
		t.Fatalf("a refused removal changed the members: %v", leader.servers())
	}
	if _, err := leader.Remove(deadline(t, patience), dead); err != nil {
		t.Fatalf("removing the dead one: %v", err)
	}
	if _, err := leader.Remove(deadline(t, patience), alive); err != nil {
		t.Fatalf("two become one: %v", err)
	}
	c.kill(alive)
	refused(leader.cfg.Name, "last voter")
	must(t, leader, parley.CreateUser{Name: "anna"})
}

// An administrator's request waits while the node does not know the leader yet, even if that is the
// node itself. It is not refused.
func TestAdminWaitsForTheLeader(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	for _, who := range []string{"the leader", "a follower", "both"} {
		leader, asked := c.leader(), c.follower()
		if who != "a follower" {
			leader.leader.Store(newLeadership(parley.Leader{}, "", time.Time{}))
		}
		if who != "the leader" {
			asked.leader.Store(newLeadership(parley.Leader{}, "", time.Time{}))
		}
		if err := asked.HandOver(deadline(t, patience), asked.cfg.Name); err != nil {
			t.Errorf("%s did not know: %v", who, err)
		}
	}
}

func TestHandOver(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	for range 2 {
		for _, name := range c.names {
			asked := c.follower()
			if err := asked.HandOver(deadline(t, patience), name); err != nil {
				t.Fatalf("to %s: %v", name, err)
			}
			eventually(t, name+" leads", func() bool { return c.nodes[name].raft.State() == raft.Leader })
		}
	}
	before := c.leader().cfg.Name
	if err := c.leader().HandOver(deadline(t, patience), ""); err != nil {
		t.Fatal(err)
	}
	eventually(t, "another leads", func() bool { return c.leader().cfg.Name != before })
	if err := c.leader().HandOver(deadline(t, patience), "n9"); parley.CodeOf(err) != parley.CodeBadRequest {
		t.Errorf("to nobody: %v", err)
	}
}

// The leader refuses at once to hand over to a dead node, and keeps serving. Raft's own transfer
// would block for as long as the node leads (hashicorp/raft #696).
func TestHandOverToDeadNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	dead := c.others(leader.cfg.Name)[0]
	c.kill(dead)
	must(t, leader, parley.CreateUser{Name: "ann"}) // now the dead node lacks an entry
	if err := leader.HandOver(deadline(t, patience), dead); parley.CodeOf(err) != parley.CodeBadRequest {
		t.Errorf("leadership for a dead node: %v", err)
	}
	must(t, leader, parley.Send{To: "ann", Body: "x"})
}
