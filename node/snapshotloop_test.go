package node

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// missCompaction cuts the leader off with some uncommitted entries, compacts the other nodes, and repairs the cut.
func missCompaction(t *testing.T, c *cluster, uncommitted uint64) (former *Node) {
	c.leader()
	c.announced()
	former = c.leader()
	must(t, former, parley.CreateUser{Name: "ann"})
	c.f.isolate(former.cfg.Name, true)
	eventually(t, "the leader steps down", func() bool { return former.raft.State() != raft.Leader })

	// Real commands would race with the end of the lease.
	last := former.store.EntryID(former.raft.LastIndex())
	request := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax},
		Term:      former.raft.CurrentTerm(), PrevLogEntry: last.Index, PrevLogTerm: last.Term,
	}
	for i := range uncommitted {
		request.Entries = append(request.Entries, &raft.Log{Index: last.Index + 1 + i, Term: last.Term, Type: raft.LogNoop})
	}
	former.link.Inject(request, nil)
	eventually(t, "the uncommitted entries", func() bool { return former.raft.LastIndex() == last.Index+uncommitted })

	leader := c.leader(c.others(former.cfg.Name)...)
	if failures := compact(t, leader, nil); len(failures) != 1 {
		t.Fatalf("only %s should not be compacted: %v", former.cfg.Name, failures)
	}
	// This leader still retries its first entry, which would replace the uncommitted ones without a snapshot.
	c.kill(leader.cfg.Name)
	c.start(leader.cfg.Name)
	leader = c.leader(c.others(former.cfg.Name)...)
	must(t, leader, parley.Send{To: "ann", Body: "after the snapshot"})
	c.f.isolate(former.cfg.Name, false)
	return former
}

func TestFormerLeaderCatchesUpAfterCompaction(t *testing.T) {
	t.Parallel()
	former := missCompaction(t, newCluster(t, 3, nil), maxPipelined)
	if len(inbox(t, former, "ann")) != 1 {
		t.Error("the message is missing")
	}
}

func TestSnapshotLoopEndsWithARestart(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	former := missCompaction(t, c, 500)
	name := former.cfg.Name
	eventually(t, "the exit", func() bool { return former.Err() != nil })
	if err := former.Err(); !strings.Contains(err.Error(), "accepts no more log entries") {
		t.Fatal(err)
	}
	c.kill(name)
	if len(inbox(t, c.start(name), "ann")) != 1 {
		t.Error("the message is missing")
	}
}

func TestRepeatedSnapshotsAreAWarning(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader, follower := c.leader(), c.follower()
	namesFollower := func(w warning) bool { return strings.Contains(w.Text, "snapshots to "+follower.cfg.Name) }
	for sent := 1; sent <= installsAlarm; sent++ {
		leader.onInstall(follower.server)
		if warns := slices.ContainsFunc(leader.warnings(), namesFollower); warns != (sent == installsAlarm) {
			t.Errorf("after %d snapshots, the warnings are %v", sent, leader.warnings())
		}
	}
}

func TestOldSnapshotsAreForgotten(t *testing.T) {
	t.Parallel()
	n := &Node{metrics: newMetrics(nil)}
	longAgo := time.Now().Add(-2 * installsWithin)
	n.snapshotAlarm.installs = map[raft.ServerID][]time.Time{
		"replaced": {longAgo},
		"lagging":  {longAgo, time.Now()},
	}
	n.onInstall("new")
	got := slices.Sorted(maps.Keys(n.snapshotAlarm.installs))
	if want := []raft.ServerID{"lagging", "new"}; !slices.Equal(got, want) {
		t.Errorf("it remembers snapshots for %v, want %v", got, want)
	}
}
