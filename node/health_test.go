package node

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// slowDown makes a node's probes see flushes of a second, until the returned function is called or the test ends.
func slowDown(t *testing.T, n *Node) (repair func()) {
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		for pause.For(ctx, tick) {
			n.flushes.mu.Lock()
			n.flushes.count, n.flushes.sum = 1, time.Second
			n.flushes.mu.Unlock()
		}
	}()
	return cancel
}

func TestSickLeaderStepsAsideAndSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, hasty)
		c.announced()
		sick := c.leader()
		name := sick.cfg.Name
		repair := slowDown(t, sick)
		eventually(t, "another leader", func() bool { return c.leader() != sick })
		leader := c.leader()

		before, changed := sick.Leadership()
		<-changed
		if after, _ := sick.Leadership(); before.Sick == 0 || after.Sick != before.Sick+leaveStep || after.ID != leader.cfg.Name {
			t.Errorf("its clients are told %+v, and then %+v", before, after)
		}
		if err := sick.Ready(); err == nil || !strings.Contains(err.Error(), "its disk is slow") {
			t.Errorf("Ready: %v", err)
		}
		status, err := parley.Ask(t.Context(), leader, parley.Status{})
		if err != nil || !strings.HasPrefix(status.Detail, name+": it is sick") {
			t.Errorf("the warnings are %q, %v", status.Detail, err)
		}
		for _, m := range status.Nodes {
			if (m.Sick == "its disk is slow") != (m.ID == name) {
				t.Errorf("the status has %+v", m)
			}
		}
		if err := leader.HandOver(t.Context(), name); err == nil || !strings.Contains(err.Error(), name+" is sick") {
			t.Errorf("a transfer to the sick node: %v", err)
		}
		must(t, sick, parley.CreateUser{Name: "ann"}) // it still answers

		sick.flushes.setAverage(time.Second)
		repair()
		eventually(t, "its return", func() bool { return sick.Ready() == nil })
		if c.leader() != leader {
			t.Error("the leader has changed again")
		}
		if status, err := parley.Ask(t.Context(), leader, parley.Status{}); err != nil || status.Detail != "" {
			t.Errorf("after the repair, the warnings are %q, %v", status.Detail, err)
		}
	})
}

func TestSickNodeIsTheLastCandidate(t *testing.T) {
	for follower := range 2 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, hasty)
			c.announced()
			old := c.leader().cfg.Name
			sick, well := c.nodes[c.others(old)[follower]], c.nodes[c.others(old)[1-follower]]
			slowDown(t, sick)
			eventually(t, "the sickness", sick.isSick)
			time.Sleep(2 * pingInterval) // until the others know of it
			term, crashed := sick.raft.CurrentTerm(), time.Now()
			c.f.isolate(old, true)
			c.f.tellCrash(old)
			eventually(t, "the healthy node to lead", func() bool { return well.leader.Load().Self })
			if took, terms := time.Since(crashed), well.raft.CurrentTerm()-term; terms != 1 || took >= DefaultHeartbeatTimeout {
				t.Errorf("%s leads after %v and %d terms", well.cfg.Name, took, terms)
			}
		})
	}
}

func TestNodeThatReachesAllTakesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, hasty)
		c.announced()
		old := c.leader().cfg.Name
		cutOff, bridge := c.others(old)[0], c.others(old)[1]
		c.f.isolate(cutOff, true)
		c.f.heal(cutOff, bridge)
		eventually(t, "the new leader", func() bool { return c.nodes[bridge].leader.Load().Self })
		eventually(t, "the node to serve again", func() bool { return c.nodes[cutOff].Ready() == nil })
		want := min(old, cutOff) + " and " + max(old, cutOff) + " are running, but"
		for name, n := range c.nodes {
			status, err := parley.Ask(t.Context(), n, parley.Status{})
			if !strings.HasPrefix(status.Detail, want) || strings.Contains(status.Detail, "does not answer") {
				t.Errorf("at %s, the warnings are %q, %v; want %q", name, status.Detail, err, want)
			}
		}

		c.kill(old)
		for range 10 * time.Second / tick {
			time.Sleep(tick)
			status, err := parley.Ask(t.Context(), c.nodes[bridge], parley.Status{})
			if strings.Contains(status.Detail, bridge+" and "+old) || strings.Contains(status.Detail, old+" and "+bridge) {
				t.Fatalf("%s is dead, but the warnings are %q, %v", old, status.Detail, err)
			}
		}
	})
}
