package node

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// leadership is this node's view of who leads. It is immutable: a change replaces the whole value.
type leadership struct {
	parley.Leader
	server raft.ServerID
	since  time.Time // when this leader took over, or when the last one was lost

	current context.Context // done when this value is replaced
	retire  context.CancelFunc
}

func newLeadership(leader parley.Leader, server raft.ServerID, since time.Time) *leadership {
	l := &leadership{Leader: leader, server: server, since: since}
	l.current, l.retire = context.WithCancel(context.Background())
	return l
}

// changed returns a channel that is closed when l is replaced.
func (l *leadership) changed() <-chan struct{} { return l.current.Done() }

// whileCurrent returns a context that also ends when l is replaced.
func (l *leadership) whileCurrent(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(l.current, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// Leadership returns the current leader and whether clients should leave this node, and a channel that is
// closed when that changes. It names another node as the leader only once that node's client address is
// known. A follower redirects clients to that address in transport/framed/redirect.go.
func (n *Node) Leadership() (parley.Leader, <-chan struct{}) {
	view := n.clientView.Load()
	return view.Leader, view.changed()
}

// refreshClientView updates the result of Leadership. It is separate from n.leader, so that this node's
// sickness interrupts nothing that only depends on who leads. n.leaderMu must be held.
func (n *Node) refreshClientView() {
	l := n.leader.Load()
	next := l.Leader
	if !next.Self && next.Client == "" {
		next.ID = ""
	}
	if verdict := n.health.Verdict(); verdict.Sick != "" {
		next.Sick = time.Since(verdict.Since).Truncate(leaveStep) + leaveStep
	}
	if now := n.clientView.Load(); now.Leader != next || now.server != l.server {
		n.clientView.Store(newLeadership(next, l.server, l.since))
		now.retire()
	}
}

// leaveStep is the granularity in which clients are told how long this node has had no leader, or has been
// sick. At each step, they look for a better node. A normal election takes less than a second.
const leaveStep = 5 * time.Second

// tick is the polling interval for conditions that Raft does not signal.
const tick = 200 * time.Millisecond

// trackLeader keeps n.leader, the verdict on this node's health, and Raft's timeouts up to date. It also has
// the reporter log changes in the cluster.
func (n *Node) trackLeader(ctx context.Context) {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	var lost raft.ServerAddress
	report, keeper := reporter{n: n}, healthKeeper{n: n}
	for {
		n.startPings(ctx)
		n.adaptToDistance()
		select {
		case <-n.leaderCh: // Raft blocks if this channel is not drained
		case <-n.observations:
		case <-ticker.C:
			lost = n.forgetLeader(lost)
			report.poll(time.Now())
			keeper.update(ctx)
		case <-ctx.Done():
			return
		}
		report.pollLinks(time.Now()) // first, so that a lost connection is dated before the election that it caused
		n.refreshLeader()
	}
}

// forgetLeader works around a livelock in hashicorp/raft, by making a candidate forget a silent leader.
//
// A node that campaigns after a transfer or a crash may hear from the winner of its term. Raft then
// records that leader but stays a candidate, and a candidate never times out its leader. If the
// leader crashes now, this node refuses every pre-vote, and nobody can be elected. Starting a new
// campaign clears the recorded leader.
//
// It returns the silent leader, if any, for the caller to pass to the next call. The campaign starts
// only when two consecutive calls find the same one.
func (n *Node) forgetLeader(before raft.ServerAddress) (lost raft.ServerAddress) {
	addr, _ := n.raft.LeaderWithID()
	if addr == "" || n.raft.State() != raft.Candidate || time.Since(n.raft.LastContact()) < 2*n.electionTimeout() {
		return ""
	}
	if addr == before {
		n.link.Offer(campaignNow())
	}
	return addr
}

// campaign makes this node start an election at once, without waiting for a timeout.
func (n *Node) campaign() { n.link.Inject(campaignNow(), n.quit) }

func campaignNow() *raft.TimeoutNowRequest {
	return &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
}

// refreshLeader updates n.leader from Raft. If leadership has changed, it wakes those who wait for
// that, and updates the metrics.
func (n *Node) refreshLeader() {
	n.leaderMu.Lock()
	defer n.leaderMu.Unlock()
	defer n.refreshClientView()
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
		next.Missing = time.Since(since).Truncate(leaveStep)
	case next.ID == "" && !now.Self:
		since = n.raft.LastContact() // the leader was lost then, although Raft notices only after a timeout
	}
	if now.Leader == next && now.server == server {
		return
	}
	n.leader.Store(newLeadership(next, server, since))
	now.retire()
	n.abandonOldLeader(next.ID)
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

// abandonOldLeader interrupts the commands that were forwarded to the previous leader, once another one is
// known. If the previous one is silent, they would wait for the timeout of its connection before they are retried.
// n.leaderMu must be held.
func (n *Node) abandonOldLeader(leader string) {
	if leader == "" || leader == n.lastLeader {
		return
	}
	if n.lastLeader != "" && n.lastLeader != n.cfg.Name {
		n.cfg.Network.Peer(n.lastLeader).Interrupt()
	}
	n.lastLeader = leader
}

// Nodes returns the replicated node table: the addresses of all nodes, whether they are running or not.
func (n *Node) Nodes() []parley.Node { return n.fsm.Nodes() }

// nodeInfo returns this node's entry for the replicated node table.
func (n *Node) nodeInfo() parley.Node {
	return parley.Node{
		ID: n.cfg.Name, Server: string(n.server), Client: n.cfg.ClientAddr, Peer: n.cfg.PeerAddr,
		BinaryVersion: n.cfg.BinaryVersion, MaxVersion: fsm.Version,
	}
}

// announce sends this node's addresses and version to the leader, unless the replicated node table
// already has them.
func (n *Node) announce(ctx context.Context, l *leadership) {
	// A node that the leader cannot reach must not rely on its own log. That lacks an address which it has
	// announced and given up again, such as a mistyped one, and it is empty if the node has moved since its join.
	cutOff := l.ID == "" && time.Since(l.since) > leaderlessAfter
	if !cutOff && (slices.Contains(n.fsm.Nodes(), n.nodeInfo()) || !n.inCluster()) {
		return
	}
	ctx, stop := l.whileCurrent(ctx) // this node may become the leader, whose duties must not wait
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, 2*n.roundTimeout()) // a silent node uses up one round
	defer cancel()
	via := l.ID
	if via == "" {
		// If this node's address has changed, the leader cannot reach it. The leader may have moved, too, so
		// any node that knows it passes the announcement on.
		for name, id := range n.identifyAll(ctx, n.peerNames()) {
			if id.Leader != "" {
				via = name
			}
		}
	}
	if via == "" {
		return
	}
	body, err := json.Marshal(n.nodeInfo())
	if err == nil {
		_, err = n.cfg.Network.Peer(via).Call(ctx, callAnnounce, body)
	}
	if err != nil && ctx.Err() == nil {
		n.log.Debug("cannot announce this node, retrying", "peer", via, "error", err)
	}
}
