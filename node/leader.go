package node

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

// leadership says who leads, as far as this node knows. It is replaced, never changed.
type leadership struct {
	parley.Leader
	server  raft.ServerID
	since   time.Time
	changed chan struct{} // closed when it is replaced
}

// Leadership returns who leads, and a channel that is closed when that changes. It names a
// new leader only when the leader's client address is known.
func (n *Node) Leadership() (parley.Leader, <-chan struct{}) {
	l := n.leader.Load()
	if !l.Self && l.Client == "" {
		return parley.Leader{Missing: l.Missing}, l.changed
	}
	return l.Leader, l.changed
}

// leaderlessStep is the time without a leader after which clients look for one at other nodes, and the time
// after which they do so again. An election takes less than a second.
const leaderlessStep = 5 * time.Second

// tick is the time between two checks of everything that has no events.
const tick = 200 * time.Millisecond

// trackLeader keeps n.leader current, and logs what happens to the nodes.
func (n *Node) trackLeader(ctx context.Context) {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	var lost raft.ServerAddress
	report := reporter{n: n}
	for {
		select {
		case <-n.leaderCh: // Raft waits for the channel to be read
		case <-n.observations:
		case <-ticker.C:
			lost = n.forgetLeader(lost)
			report.poll(time.Now())
		case <-ctx.Done():
			return
		}
		report.pollLinks(time.Now()) // before an election is recorded, see logElections
		n.refreshLeader()
	}
}

// forgetLeader makes Raft forget a leader that has been silent for long.
//
// A node that campaigns after a transfer or a crash may hear of the winner of its term. Raft
// records the winner, but the node remains a candidate, and Raft does not check whether a
// candidate's leader is silent. If the winner crashes then, this node refuses every pre-vote,
// and nobody can be elected. A new campaign ends that.
//
// It returns the silent leader. Raft is told on the second call in a row.
func (n *Node) forgetLeader(before raft.ServerAddress) (lost raft.ServerAddress) {
	addr, _ := n.raft.LeaderWithID()
	if addr == "" || n.raft.State() != raft.Candidate || time.Since(n.raft.LastContact()) < 2*n.cfg.HeartbeatTimeout {
		return ""
	}
	if addr == before {
		n.link.Offer(campaignNow())
	}
	return addr
}

// campaign makes this node a candidate now.
func (n *Node) campaign() { n.link.Inject(campaignNow(), n.quit) }

func campaignNow() *raft.TimeoutNowRequest {
	return &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
}

// refreshLeader asks Raft who leads.
func (n *Node) refreshLeader() {
	n.leaderMu.Lock()
	defer n.leaderMu.Unlock()
	addr, server := n.raft.LeaderWithID()
	next := parley.Leader{ID: string(addr)}
	if server == n.server {
		next.Self = n.raft.State() == raft.Leader
		if !next.Self {
			next.ID = ""
		}
	}
	for _, m := range n.fsm.Nodes() {
		if m.ID == next.ID {
			next.Client = m.Client
		}
	}
	now := n.leader.Load()
	since := time.Now()
	switch {
	case next.ID == "" && now.ID == "":
		since = now.since
		next.Missing = time.Since(since).Truncate(leaderlessStep)
	case next.ID == "" && !now.Self:
		since = n.raft.LastContact() // Raft notices the loss much later
	}
	if now.Leader == next && now.server == server {
		return
	}
	n.leader.Store(&leadership{Leader: next, server: server, since: since, changed: make(chan struct{})})
	close(now.changed)
	if now.ID == "" && next.ID == "" {
		return
	}
	if now.ID == "" {
		n.metrics.leaderless.Add(time.Since(now.since).Seconds())
	}
	n.metrics.leads(next.Self)
	if now.ID != next.ID {
		term := n.raft.CurrentTerm()
		n.activity.recordLeader(next.ID, term, since)
		n.log.Debug("leader changed", "leader", next.ID, "term", term)
	}
}

// Nodes returns the addresses of all nodes, also of those that do not run.
func (n *Node) Nodes() []parley.Node { return n.fsm.Nodes() }

// nodeInfo returns this node's entry in the table of nodes.
func (n *Node) nodeInfo() parley.Node {
	return parley.Node{
		ID: n.cfg.Name, Server: string(n.server), Client: n.cfg.ClientAddr, Peer: n.cfg.PeerAddr,
		BinaryVersion: n.cfg.BinaryVersion, MaxVersion: fsm.Version,
	}
}

// announce tells the leader this node's addresses and program, unless the table has them.
func (n *Node) announce(ctx context.Context, l *leadership) {
	if slices.Contains(n.fsm.Nodes(), n.nodeInfo()) || !n.inCluster() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, n.roundTimeout())
	defer cancel()
	leader := l.ID
	if leader == "" { // if this node has moved, the leader cannot reach it before it knows the new address
		for _, id := range n.identifyAll(ctx, serverNames(n.servers())) {
			leader = cmp.Or(leader, id.Leader)
		}
	}
	if leader == "" || leader == n.cfg.Name {
		return
	}
	body, err := json.Marshal(n.nodeInfo())
	if err == nil {
		_, err = n.cfg.Network.Peer(leader).Call(ctx, callAnnounce, body)
	}
	if err != nil && ctx.Err() == nil {
		n.log.Debug("cannot announce this node, retrying", "leader", leader, "error", err)
	}
}

// updateAddrs tells the network the addresses of the nodes, if the table has changed.
func (n *Node) updateAddrs(learned []parley.Node) []parley.Node {
	now := n.fsm.Nodes()
	if slices.Equal(now, learned) {
		return learned
	}
	for _, m := range now {
		if m.ID != n.cfg.Name && m.Peer != "" {
			n.cfg.Network.SetAddr(m.ID, m.Peer)
		}
	}
	return now
}

// barRemoved tells the network which certificates were barred by the removal of a node.
func (n *Node) barRemoved() {
	barred := n.fsm.Barred()
	p := n.departure.Load() // afterwards, because hold comes before the entry that bars
	held := p != nil && time.Now().Before(p.until)
	for _, m := range barred {
		s, ok := n.findServer(m.ID)
		if ok && string(s.ID) == m.Server || held && p.name == m.ID {
			continue
		}
		n.cfg.Network.RevokeCerts(m.ID, m.Barred)
	}
	if !held {
		n.departure.CompareAndSwap(p, nil)
	}
}

// roundTimeout is the maximum time for calls between nodes that need at most one round of
// Raft. It is long enough for an election.
func (n *Node) roundTimeout() time.Duration { return 4 * n.cfg.HeartbeatTimeout }

// stuckTransfer is the maximum time for which a leadership transfer may block entries. Raft
// cancels a transfer after one or two election timeouts.
func (n *Node) stuckTransfer() time.Duration { return 4 * n.cfg.HeartbeatTimeout }
