package node

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// runDuties does the leader's periodic work while this node leads. On a follower, it announces the
// node's addresses to the leader.
func (n *Node) runDuties(ctx context.Context) {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	var d *duties
	for {
		l := n.leader.Load()
		switch {
		case !l.Self:
			d = nil
			n.announce(ctx, l)
		case d == nil:
			d = &duties{
				n: n, caughtUp: make(map[raft.ServerID]int), keys: make(storedKeys), diskFull: n.fsm.Limits().DiskFull,
			}
			fallthrough
		default:
			d.run(ctx)
		}
		select {
		case <-ticker.C:
		case <-l.changed():
		case <-ctx.Done():
			return
		}
	}
}

// duties is the state of the leader's periodic work. Each time of leadership starts with a new one.
type duties struct {
	n *Node

	nextPoll      time.Time
	nextRetention time.Time
	catchUpIndex  uint64                // the commit index at the last poll, which a learner must reach
	caughtUp      map[raft.ServerID]int // consecutive polls in which each learner had caught up
	keys          storedKeys            // the keys that each server trusts
	diskFull      bool                  // too few voters have disk space, so new messages are refused
	shortPolls    int                   // consecutive polls with a full disk and no reachable majority with space
}

const (
	pollInterval = time.Second
	promoteAfter = 3 // consecutive polls in which a learner must have caught up to become a voter

	promoteWarnEvery = 60  // polls between two warnings about a promotion that fails
	retentionBatch   = 100 // the most rooms whose expired messages one poll deletes
)

// run does one round of the leader's work. It stops at the first step that fails, and the next
// round tries again.
func (d *duties) run(ctx context.Context) {
	n := d.n
	ctx, cancel := context.WithTimeout(ctx, n.roundTimeout())
	defer cancel()
	err := n.commitInTerm(ctx)
	if err == nil {
		err = n.storeNode(ctx, n.nodeInfo())
	}
	limits := n.cfg.Limits
	limits.DiskFull = d.diskFull
	if err == nil && n.fsm.Limits() != limits {
		err = n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddSetLimits(limits) })
	}
	running := upgradeAfter
	if err == nil && n.fsm.TicketKey() == "" { // a new cluster, which has no older binary to roll back to
		running = 0
		err = n.proposer.admin(ctx, func(b *fsm.Batch) {
			b.Add(parley.Request{Command: parley.CreateRoom{Name: parley.Lobby}, As: &parley.Actor{Root: true}})
		})
		if err == nil && n.fsm.SecretsExposedAt() == 0 { // after a recovery, replaceSecrets sets the key
			err = n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddSetTicketKey(rand.Text()) })
		}
	}
	if err == nil {
		err = n.replaceSecrets(ctx)
	}
	if err == nil {
		err = d.pruneNodeTable(ctx)
	}
	if err == nil && time.Now().After(d.nextPoll) {
		d.nextPoll = time.Now().Add(pollInterval)
		d.poll(ctx, running)
		d.applyRetention(ctx)
	}
	if err != nil && ctx.Err() == nil && n.leader.Load().Self {
		n.log.Warn("a duty of the leader failed, retrying", "error", err)
	}
}

// applyRetention deletes the messages that are older than their rooms' retention. It checks once a
// minute, and at every poll for as long as it finds such messages.
func (d *duties) applyRetention(ctx context.Context) {
	if time.Now().Before(d.nextRetention) {
		return
	}
	rooms := d.n.fsm.RoomsPastRetention(retentionBatch)
	for _, name := range rooms {
		if err := d.n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddApplyRetention(name) }); err != nil {
			return // the next poll retries
		}
	}
	if len(rooms) == 0 {
		d.nextRetention = time.Now().Add(time.Minute)
	}
}

// commitInTerm commits an empty entry, unless this leader has already committed one of its own in
// this term. Until then, its commit index is not a valid read index.
func (n *Node) commitInTerm(ctx context.Context) error {
	if n.proposer.committedInTerm.Load() == n.raft.CurrentTerm() {
		return nil
	}
	return n.proposer.admin(ctx, func(*fsm.Batch) {})
}

// storeNode writes a node's addresses and versions to the replicated node table, if they have changed.
func (n *Node) storeNode(ctx context.Context, m parley.Node) error {
	m = parley.Node{
		ID: m.ID, Server: m.Server, Client: m.Client, Peer: m.Peer,
		BinaryVersion: m.BinaryVersion, MaxVersion: m.MaxVersion,
	}
	if slices.Contains(n.fsm.Nodes(), m) {
		return nil
	}
	return n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddSetNode(m) })
}

// pruneNodeTable deletes the nodes that have left Raft's configuration from the replicated node table.
func (d *duties) pruneNodeTable(ctx context.Context) error {
	servers := d.n.servers()
	for _, m := range d.n.fsm.Nodes() {
		if slices.ContainsFunc(servers, func(s raft.Server) bool { return string(s.Address) == m.ID }) {
			continue
		}
		if err := d.n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddRemoveNode(m.ID) }); err != nil {
			return err
		}
		d.n.metrics.behind.DeleteLabelValues(m.ID)
	}
	return nil
}

// poll asks all nodes for their progress, and promotes the learners that have caught up. If all
// nodes have been running a newer binary for the given time, it upgrades the version of the state.
func (d *duties) poll(ctx context.Context, running time.Duration) {
	n := d.n
	servers := n.servers()
	identities := n.identifyAll(ctx, serverNames(servers))
	d.keys.record(identities)
	for _, s := range servers {
		id, ok := identities[string(s.Address)]
		if s.ID == n.server {
			continue
		}
		if !ok || id.Server != string(s.ID) {
			delete(d.caughtUp, s.ID)
			continue
		}
		last := n.raft.LastIndex()
		n.metrics.lag(id.ID, last-min(id.Last, last))
		if s.Suffrage == raft.Voter || id.Applied < d.catchUpIndex || d.catchUpIndex == 0 {
			delete(d.caughtUp, s.ID)
			continue
		}
		if now, _ := n.findServer(id.ID); now != s { // it was removed or replaced in the meantime
			continue
		}
		if len(d.keys.lacking(s.ID, servers)) > 0 { // "parley status" names them
			continue
		}
		d.caughtUp[s.ID]++
		if polls := d.caughtUp[s.ID]; polls >= promoteAfter {
			// The promotion fails until the learner has copied the files, which can take long.
			if err := n.changeVoters(ctx, s, true); err != nil && polls%promoteWarnEvery == promoteAfter {
				n.log.Warn("cannot make the learner a voter, retrying", "peer", id.ID, "error", err)
			}
		}
	}
	d.checkDisks(servers, identities)
	d.catchUpIndex = n.raft.CommitIndex()   // a learner's applied index can reach this, as for a read index
	_ = n.upgrade(ctx, identities, running) // errors are normal during a rolling upgrade
}

// snapshotAlarm records when snapshots were sent to each server, to detect one that keeps needing them.
type snapshotAlarm struct {
	mu       sync.Mutex
	installs map[raft.ServerID][]time.Time
}

// There is a warning if a server needs installsAlarm snapshots within installsWithin.
const (
	installsAlarm  = 3
	installsWithin = 10 * time.Minute
)

// onInstall is called when a snapshot is sent. A node that needs many in a short time may never
// catch up (hashicorp/raft #697).
func (n *Node) onInstall(id raft.ServerID) {
	a := &n.snapshotAlarm
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.installs == nil {
		a.installs = make(map[raft.ServerID][]time.Time)
	}
	now := time.Now()
	// A replaced server never needs another snapshot, so its entry must expire here, too.
	maps.DeleteFunc(a.installs, func(_ raft.ServerID, sent []time.Time) bool {
		return now.Sub(sent[len(sent)-1]) > installsWithin
	})
	recent := slices.DeleteFunc(a.installs[id], func(t time.Time) bool { return now.Sub(t) > installsWithin })
	recent = append(recent, now)
	a.installs[id] = recent
	n.metrics.install()
}

// snapshotWarnings names the nodes to which this one has sent repeated snapshots.
func (n *Node) snapshotWarnings() (all []warning) {
	a := &n.snapshotAlarm
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range n.servers() {
		sent := a.installs[s.ID]
		if len(sent) >= installsAlarm && time.Since(sent[len(sent)-installsAlarm]) <= installsWithin {
			all = append(all, warning{nodeLags, fmt.Sprintf("it has sent repeated snapshots to %s in the last %.0f minutes: "+
				"check the disk and network of that node", s.Address, installsWithin.Minutes())})
		}
	}
	return all
}

// nameOf returns the node name of a server, or its server ID if it is not in the cluster.
func (n *Node) nameOf(id raft.ServerID) string {
	for _, s := range n.servers() {
		if s.ID == id {
			return string(s.Address)
		}
	}
	return string(id)
}
