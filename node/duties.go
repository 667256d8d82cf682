package node

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

// runDuties does the leader's duties while this node leads. Otherwise it announces this node to
// the leader.
func (n *Node) runDuties(ctx context.Context) {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	var learned []parley.Node
	var d *duties
	for {
		l := n.leader.Load()
		learned = n.updateAddrs(learned)
		n.barRemoved()
		switch {
		case !l.Self:
			d = nil
			n.announce(ctx, l)
		case d == nil:
			d = &duties{n: n, caughtUp: make(map[raft.ServerID]int), diskFull: n.fsm.Limits().DiskFull}
			fallthrough
		default:
			d.run(ctx)
			n.transferIfDiskSlow(ctx)
		}
		select {
		case <-ticker.C:
		case <-l.changed:
		case <-ctx.Done():
			return
		}
	}
}

// duties is what a leader remembers from one tick to the next.
type duties struct {
	n *Node

	nextPoll      time.Time
	nextRetention time.Time
	catchUpIndex  uint64 // committed at the last poll
	caughtUp      map[raft.ServerID]int
	lagging       map[string]lag
	diskFull      bool // see checkDisks
	shortPolls    int  // polls in a row in which no majority has said that it has space, and a disk is nearly full
}

// lag says how far a node lagged at the last poll.
type lag struct {
	entries uint64
	times   int // polls in a row without an improvement
}

const (
	pollInterval  = time.Second
	promoteAfter  = 3    // polls in a row in which a learner must have caught up
	lagAlarm      = 4096 // entries
	lagAlarmAfter = 10   // polls without catching up
)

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
	if err == nil && n.fsm.TicketKey() == "" { // a new cluster, which has no previous program to go back to
		running = 0
		err = n.proposer.admin(ctx, func(b *fsm.Batch) {
			b.Add(parley.Request{Command: parley.CreateRoom{Name: lobby}, As: &parley.Actor{Admin: true}})
		})
		if err == nil {
			err = n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddSetTicketKey(rand.Text()) })
		}
	}
	if err == nil {
		err = d.pruneNodeTable(ctx)
	}
	if err == nil {
		err = d.finishRemovals(ctx)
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

// lobby is the room that a new cluster has.
const lobby = "#lobby"

// applyRetention deletes messages of rooms that are older than their settings say. It looks once in a
// minute, and continues at once while there are such messages.
func (d *duties) applyRetention(ctx context.Context) {
	if time.Now().Before(d.nextRetention) {
		return
	}
	rooms := d.n.fsm.RoomsPastRetention(100)
	for _, name := range rooms {
		if err := d.n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddTrimRoom(name) }); err != nil {
			return // the next tick retries
		}
	}
	if len(rooms) == 0 {
		d.nextRetention = time.Now().Add(time.Minute)
	}
}

// commitInTerm commits an empty entry in a new term. Reads need one, see leaderReadIndex.
func (n *Node) commitInTerm(ctx context.Context) error {
	if n.proposer.committedInTerm.Load() == n.raft.CurrentTerm() {
		return nil
	}
	return n.proposer.admin(ctx, func(*fsm.Batch) {})
}

// storeNode updates a node in the table of nodes.
func (n *Node) storeNode(ctx context.Context, m parley.Node) error {
	m = parley.Node{ID: m.ID, Server: m.Server, Client: m.Client, Peer: m.Peer, BinaryVersion: m.BinaryVersion, MaxVersion: m.MaxVersion}
	if slices.Contains(n.fsm.Nodes(), m) {
		return nil
	}
	return n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddSetNode(m) })
}

// pruneNodeTable removes nodes from the table that are no longer in the cluster.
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

// finishRemovals removes servers that are in the cluster although an administrator has removed them.
// Leadership was lost during the removal, or poll made the node a voter in that moment.
func (d *duties) finishRemovals(ctx context.Context) error {
	for _, m := range d.n.fsm.Barred() {
		s, ok := d.n.findServer(m.ID)
		switch {
		case !ok:
			d.n.metrics.behind.DeleteLabelValues(m.ID)
			continue
		case string(s.ID) != m.Server || d.n.departure.Load() != nil:
			continue
		case s.ID == d.n.server:
			return d.n.Transfer(ctx)
		}
		if err := d.n.checkQuorumWithout(ctx, s); err != nil {
			return err
		}
		if err := d.n.removeServer(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// poll asks all nodes for their progress. A learner that has caught up becomes a voter. If all
// nodes have run a new program for the given time, poll raises the version of the state. It
// logs an error if a node lags and does not catch up, which happens (hashicorp/raft #612).
func (d *duties) poll(ctx context.Context, running time.Duration) {
	n := d.n
	servers := n.servers()
	identities := n.identifyAll(ctx, serverNames(servers))
	for _, s := range servers {
		id, ok := identities[string(s.Address)]
		if s.ID == n.server {
			continue
		}
		if !ok || id.Server != string(s.ID) {
			delete(d.caughtUp, s.ID)
			continue
		}
		d.checkLag(id)
		if s.Suffrage == raft.Voter || id.Applied < d.catchUpIndex || d.catchUpIndex == 0 {
			delete(d.caughtUp, s.ID)
			continue
		}
		if now, _ := n.findServer(id.ID); now != s { // it was removed or replaced in the meantime
			continue
		}
		if d.caughtUp[s.ID]++; d.caughtUp[s.ID] >= promoteAfter {
			if _, err := n.changeVoters(ctx, s, true); err != nil && d.caughtUp[s.ID]%60 == promoteAfter { // copying files can take long
				n.log.Warn("cannot make the learner a voter, retrying", "peer", id.ID, "error", err)
			}
		}
	}
	d.checkDisks(servers, identities)
	d.catchUpIndex = n.raft.CommitIndex()   // the state machine gets there, see leaderReadIndex
	_ = n.upgrade(ctx, identities, running) // an error is normal while nodes are upgraded
}

func (d *duties) checkLag(id identity) {
	behind := d.n.raft.LastIndex() - min(id.Last, d.n.raft.LastIndex())
	d.n.metrics.lag(id.ID, behind)
	if d.lagging == nil {
		d.lagging = make(map[string]lag)
	}
	l := d.lagging[id.ID]
	if behind < lagAlarm || behind < l.entries {
		d.lagging[id.ID] = lag{entries: behind}
		return
	}
	l = lag{behind, l.times + 1}
	d.lagging[id.ID] = l
	if l.times == lagAlarmAfter {
		d.n.log.Error(id.ID+" does not catch up: restart it", "entries", behind)
	}
}

// snapshotAlarm counts the snapshots that are sent to each server.
type snapshotAlarm struct {
	mu       sync.Mutex
	installs map[raft.ServerID][]time.Time
}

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
	recent := slices.DeleteFunc(a.installs[id], func(t time.Time) bool { return now.Sub(t) > installsWithin })
	recent = append(recent, now)
	a.installs[id] = recent
	n.metrics.install()
	if len(recent) >= installsAlarm {
		n.log.Error(n.nameOf(id)+" needs repeated snapshots: check its disk and network", "snapshots", len(recent), "within", installsWithin)
	}
}

// nameOf returns the name of a server, or its id if it is not in the cluster.
func (n *Node) nameOf(id raft.ServerID) string {
	for _, s := range n.servers() {
		if s.ID == id {
			return string(s.Address)
		}
	}
	return string(id)
}
