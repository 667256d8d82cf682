package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// A delayed snapshot that arrives after a newer one and further entries changes nothing. Left to itself,
// Raft would empty the log and forget what this node has acknowledged.
func TestLateSnapshot(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader := c.leader()
	must(t, leader, parley.CreateUser{Name: "box"})
	if err := leader.fsm.Checkpoint(deadline(t, patience)); err != nil {
		t.Fatal(err)
	}
	snapshots, err := leader.fsm.Snapshots().List()
	if err != nil || len(snapshots) != 1 {
		t.Fatalf("%v %v", snapshots, err)
	}
	f := c.follower()
	send := func() raft.InstallSnapshotResponse {
		t.Helper()
		meta, r, err := leader.fsm.Snapshots().Open(snapshots[0].ID)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		req := raft.InstallSnapshotRequest{
			RPCHeader:       raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.server), Addr: []byte(leader.cfg.Name)},
			SnapshotVersion: meta.Version, Term: leader.raft.CurrentTerm(), LastLogIndex: meta.Index, LastLogTerm: meta.Term,
			Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex, Size: meta.Size,
		}
		var resp raft.InstallSnapshotResponse
		if err := leader.link.InstallSnapshot(f.server, raft.ServerAddress(f.cfg.Name), &req, &resp, r); err != nil {
			t.Log(err)
		}
		return resp
	}
	must(t, leader, parley.Send{To: "box", Body: "after the snapshot"})
	c.sameDigest()
	first, err := f.store.Log().FirstIndex()
	if err != nil {
		t.Fatal(err)
	}
	if resp := send(); !resp.Success {
		t.Error("the leader is not told that the snapshot is not needed, and sends it again for ever")
	}
	f.link.SetApplied(func() uint64 { return 0 }) // bypass the link's check, as if the newer state had not been applied yet
	if resp := send(); resp.Success {
		t.Error("Raft went back to a snapshot")
	}
	if now, err := f.store.Log().FirstIndex(); err != nil || now != first {
		t.Fatalf("the log began at %d and now at %d: %v", first, now, err)
	}
	must(t, leader, parley.Send{To: "box", Body: "and more"})
	c.sameDigest()
	c.kill(f.cfg.Name)
	c.start(f.cfg.Name)
	c.sameDigest()
}

// A node compacts its log at startup, so the log shrinks even if the node restarts too often for Raft
// to do it.
func TestTruncateAtStart(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	for i := range 50 {
		must(t, c.leader(), parley.CreateUser{Name: fmt.Sprint("u", i)})
	}
	c.stop("n1")
	n := newNode(c.config("n1").withDefaults())
	n.cfg.TrailingLogs = 10 // less than Config allows
	if err := n.open(t.Context()); err != nil {
		n.closeAfterFailedOpen()
		t.Fatal(err)
	}
	c.nodes["n1"] = n
	c.f.setNode("n1", n)
	if first, err := n.store.Log().FirstIndex(); err != nil || first < 40 {
		t.Errorf("the log begins at %d: %v", first, err)
	}
	n.campaign()
	if r, err := c.leader().Get(deadline(t, patience), parley.Users{}); err != nil || len(r.Names) != 50 {
		t.Errorf("%d users: %v", len(r.Names), err)
	}
}

// TestLogIsBounded: the log deletes large entries long before it has TrailingLogs entries. A
// follower that needs them gets a snapshot. Then the log stays shorter, so that the file does not grow.
func TestLogIsBounded(t *testing.T) {
	t.Parallel()
	const limit = 200 << 10
	c := newCluster(t, 3, func(cfg *Config) { cfg.LogBytes, cfg.CheckpointBytes = limit, limit/4 })
	must(t, c.leader(), parley.CreateUser{Name: "box"})
	behind := c.follower()
	c.f.isolate(behind.cfg.Name, true)
	for range 50 {
		must(t, c.leader(c.others(behind.cfg.Name)...), parley.Send{To: "box", Body: strings.Repeat("x", 10<<10)})
	}
	for _, name := range c.others(behind.cfg.Name) {
		log := c.nodes[name].store
		eventually(t, "a shorter log of "+name, func() bool {
			first, err := log.Log().FirstIndex()
			last, _ := log.Log().LastIndex()
			return err == nil && log.EntriesWithin(limit/8*7) == last-first+1
		})
	}
	c.f.isolate(behind.cfg.Name, false)
	c.sameDigest()
	if len(inbox(t, behind, "box")) != 50 {
		t.Error("messages are missing")
	}
}
