package irc

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/wire"
)

// The gateways of all nodes tell each other what their clients do. This is best effort and bypasses
// the Raft log: it only serves to show changes at once, and no stored state depends on it.

// peerEvent is a roster event for the other gateways, or something that they pass on to their clients.
// Exactly one field is set.
type peerEvent struct {
	Online  *userOnline  `json:",omitempty"`
	Offline *userOffline `json:",omitempty"`
	Nick    *nickChanged `json:",omitempty"`

	Shared *sharedNick  `json:",omitempty"`
	Read   *markerMoved `json:",omitempty"`
	Line   *relayedLine `json:",omitempty"`
}

// relayedLine is a client's line that is forwarded to other clients without being stored. Params[0]
// is the recipient: a user or a room.
type relayedLine struct {
	From, Command string
	Params        []string
	ID            string            `json:",omitempty"`
	Tags          map[string]string `json:",omitempty"`
}

// peerUpdate is the body of a call from one gateway to another.
type peerUpdate struct {
	Instance string // start time of the sender's gateway; a new value means that the node has restarted
	Full     bool   // a full resync begins: the events replace all that the receiver knew of the sender's users
	Events   []peerEvent
}

// peer is the gateway of another node. It is guarded by Gateway.peersMu.
type peer struct {
	queue     []peerEvent // not sent yet
	needsFull bool        // it needs a full resync; until then nothing is queued
	instance  string      // its last known peerUpdate.Instance
	sending   bool        // runSender is running
	lastHeard time.Time   // when its last call arrived
}

const (
	heartbeat        = 5 * time.Second // interval between calls; after three missed ones, a node's users count as disconnected
	maxQueueForLarge = 1000            // queue length at which events that can be large are dropped
	maxQueue         = 20_000          // queue length at which a full resync replaces the queue; an event has about 500 bytes
	// maxCallSize is the size at which a call takes no more events. Larger events are dropped, so a
	// call stays below twice this size and fits into a frame.
	maxCallSize = wire.DefaultMaxFrame/2 - 1<<10
	peerTimeout = 5 * time.Second
)

// broadcastToPeers queues an event for all other nodes.
func (g *Gateway) broadcastToPeers(e peerEvent) {
	g.peersMu.Lock()
	defer g.peersMu.Unlock()
	for node, p := range g.peers {
		switch {
		case p.needsFull:
			continue // the next tick starts the full resync
		case (e.Line != nil || e.Nick != nil) && len(p.queue) >= maxQueueForLarge:
			continue // these can be large, and losing one is harmless
		case len(p.queue) >= maxQueue:
			p.queue, p.needsFull = nil, true
			continue
		}
		p.queue = append(p.queue, e)
		g.startSender(node, p)
	}
}

// startSender starts runSender for a peer unless it is running. The caller holds peersMu.
func (g *Gateway) startSender(node string, p *peer) {
	if !p.sending {
		p.sending = true
		go g.runSender(node, p)
	}
}

// runSender sends updates to a peer until its queue is empty, or until it does not answer.
func (g *Gateway) runSender(node string, p *peer) {
	for more := true; more; {
		update := g.nextUpdate(p)
		began := time.Now()
		instance, err := g.call(node, update)
		g.peersMu.Lock()
		if err != nil {
			g.log.Debug("cannot tell another node who is online, retrying", "node", node, "error", err)
			p.queue, p.needsFull = nil, true
			more = p.lastHeard.After(began) // it has called meanwhile, so it has just started
		} else {
			if instance != p.instance {
				p.instance = instance
				p.needsFull = !update.Full
			}
			more = len(p.queue) > 0 || p.needsFull
		}
		p.sending = more
		g.peersMu.Unlock()
	}
}

// nextUpdate takes the events for one call from a peer's queue. If the peer needs a full resync, it
// first refills the queue with all users of this node.
func (g *Gateway) nextUpdate(p *peer) peerUpdate {
	g.mu.RLock()
	defer g.mu.RUnlock()
	g.peersMu.Lock()
	defer g.peersMu.Unlock()
	update := peerUpdate{Instance: g.instanceID(), Full: p.needsFull}
	if p.needsFull {
		p.queue, p.needsFull = nil, false
		for _, u := range g.users {
			if len(u.conns) > 0 {
				p.queue = append(p.queue, peerEvent{Online: &userOnline{profile: u.profile}})
			}
		}
	}
	for size := 0; size < maxCallSize && len(p.queue) > 0; p.queue = p.queue[1:] {
		text, _ := json.Marshal(p.queue[0]) // call reports an error
		size += len(text) + 1
		if len(text) < maxCallSize { // only relayed lines and nick changes can be larger
			update.Events = append(update.Events, p.queue[0])
		}
	}
	return update
}

// peer returns the state of a node's gateway, creating it if needed. The caller holds peersMu.
func (g *Gateway) peer(node string) *peer {
	if g.peers[node] == nil {
		g.peers[node] = &peer{needsFull: true}
	}
	return g.peers[node]
}

// call sends an update to a node, and returns the instance ID of that node's gateway.
func (g *Gateway) call(node string, update peerUpdate) (instance string, err error) {
	body, err := json.Marshal(update)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), peerTimeout)
	defer cancel()
	answer, err := g.cfg.Call(ctx, node, body)
	return string(answer), err
}

// HandleCall answers a call from the gateway of another node.
func (g *Gateway) HandleCall(node string, body []byte) ([]byte, error) {
	var update peerUpdate
	if err := json.Unmarshal(body, &update); err != nil {
		return nil, parley.Errorf(parley.CodeBadRequest, "update from %s: %v", node, err)
	}
	g.peersMu.Lock()
	p := g.peer(node)
	p.lastHeard = time.Now()
	if p.instance != update.Instance { // the peer has restarted, and knows nothing
		p.instance = update.Instance
		p.queue, p.needsFull = nil, true
		g.startSender(node, p)
	}
	g.peersMu.Unlock()
	if update.Full {
		g.apply(nil, nodeLost{node: node, since: time.Now()})
	}
	for _, e := range update.Events {
		g.applyPeerEvent(node, &e)
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.silentNodes[node] {
		return nil, nil // an empty instance ID looks like a restart, so the peer sends a full resync
	}
	return []byte(g.instanceID()), nil
}

// instanceID identifies this run of the gateway, so that peers can detect a restart.
func (g *Gateway) instanceID() string { return g.started.Format(time.RFC3339Nano) }

// applyPeerEvent applies an event of another node.
func (g *Gateway) applyPeerEvent(node string, e *peerEvent) {
	switch {
	case e.Online != nil:
		e.Online.node = node
		g.apply(nil, e.Online)
	case e.Offline != nil:
		e.Offline.node = node
		g.apply(nil, e.Offline)
	case e.Nick != nil:
		g.awaitRooms(e.Nick.Joined)
		g.apply(nil, e.Nick)
	case e.Shared != nil:
		isQuery := !e.Shared.Reply
		hasClient := g.warnShared(e.Shared.Name, isQuery)
		if hasClient && isQuery {
			g.broadcast(peerEvent{Shared: &sharedNick{Name: e.Shared.Name, Reply: true}})
		}
	case e.Read != nil:
		g.notifyMarker(e.Read, nil)
	case e.Line != nil && len(e.Line.Params) > 0:
		g.deliverLine(e.Line, nil)
	}
}

// tick sends heartbeats to the other nodes, and detects nodes that have stopped sending theirs. It
// runs once per heartbeat while any IRC user is online.
func (g *Gateway) tick() {
	var nodes []string
	if g.cfg.Nodes != nil {
		nodes = g.cfg.Nodes()
	}
	g.checkLeader()
	g.mu.RLock()
	busy := g.conns > 0
	g.mu.RUnlock()
	var silent []nodeLost
	g.peersMu.Lock()
	for _, node := range nodes {
		if node != g.cfg.Node && busy {
			g.startSender(node, g.peer(node))
		}
	}
	for node, p := range g.peers {
		if !p.lastHeard.IsZero() && time.Since(p.lastHeard) > 3*heartbeat {
			silent = append(silent, nodeLost{node: node, since: p.lastHeard, silent: true})
		}
	}
	g.peersMu.Unlock()
	for _, e := range silent {
		g.apply(nil, e)
	}
	g.apply(nil, heartbeatElapsed{})
}

// nodeTrouble is a state of this node of which its clients get a notice.
type nodeTrouble int32

const (
	noTrouble nodeTrouble = iota
	leaderMissing
	nodeSick
)

// troubleNotices has the notices for the beginning and the end of each trouble.
var troubleNotices = map[nodeTrouble]struct{ begins, ends string }{
	leaderMissing: {
		"This node has lost the other nodes. New messages come when it finds them again, or when you connect to another node.",
		"This node has found the other nodes again.",
	},
	nodeSick: {
		"This node is much slower than the others. Messages may be late until it recovers, or until you connect to another node.",
		"This node is as fast as the others again.",
	},
}

// checkLeader sends the clients a notice when this node loses the leader or becomes sick, and when that is
// over. It does not disconnect them, because many would wait for minutes before they reconnect.
func (g *Gateway) checkLeader() {
	if g.cfg.Leadership == nil {
		return
	}
	leader, _ := g.cfg.Leadership()
	g.mu.RLock()
	defer g.mu.RUnlock()
	now := noTrouble
	switch {
	case g.conns == 0:
	case leader.Missing > 0:
		now = leaderMissing
	case leader.Sick > 0:
		now = nodeSick
	}
	before := nodeTrouble(g.trouble.Swap(int32(now)))
	if before == now {
		return
	}
	text := cmp.Or(troubleNotices[now].begins, troubleNotices[before].ends)
	for _, u := range g.users {
		for c := range u.conns {
			c.send(c.numeric("NOTICE", text))
		}
	}
}

// deliverLine sends a relayed line to its recipients on this node, and returns it for an echo. In a
// room, the client except is skipped.
func (g *Gateway) deliverLine(p *relayedLine, except *conn) line {
	g.mu.RLock()
	defer g.mu.RUnlock()
	l := g.lineOf(p.From, p.Command, p.Params...)
	l.id = p.ID
	l.addTags(p.Tags)
	var conns map[*conn]struct{}
	// Check users first: a query such as "NAMES bob" briefly puts a room of any name into the roster.
	if u := g.users[fold(p.Params[0])]; u != nil {
		conns, except = u.conns, nil // a client that writes to its own user gets the line, too
	} else if r := g.rooms[fold(p.Params[0])]; r != nil {
		conns = r.conns
	}
	for c := range conns {
		if c != except && (p.Command != "TAGMSG" || c.has(capMessageTags)) && !c.out.full() {
			c.send(l)
		}
	}
	return l
}
