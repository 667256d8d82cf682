package irc

import (
	"context"
	"encoding/json"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/wire"
)

// The gateways tell each other what their clients do. Nothing of it is in the log, and nothing
// depends on it but what people see at once.

// peerEvent is a fact for the other gateways, or something that they pass on to clients. One field is set.
type peerEvent struct {
	Online  *userOnline      `json:",omitempty"`
	Offline *userOffline     `json:",omitempty"`
	Nick    *nickChanged     `json:",omitempty"`
	Role    *roleChanged     `json:",omitempty"`
	Room    *settingsChanged `json:",omitempty"`

	Shared *sharedNick  `json:",omitempty"`
	Read   *markerMoved `json:",omitempty"`
	Line   *relayedLine `json:",omitempty"`
}

// relayedLine is a line of a client for others, who are its first parameter.
type relayedLine struct {
	From, Command string
	Params        []string
	ID            string            `json:",omitempty"`
	Tags          map[string]string `json:",omitempty"`
}

// peerUpdate is what one call tells a gateway.
type peerUpdate struct {
	Instance string // start time of the sender's gateway; a new value means that the node has restarted
	Full     bool   // the events are all that there is to know, so far
	Events   []peerEvent
}

// peer is the gateway of another node. Gateway.telling protects it.
type peer struct {
	queue     []peerEvent // it does not know them yet
	needsFull bool        // it has to know everything. Then there is no queue
	instance  string      // as in its news
	sending   bool        // send is running
	lastHeard time.Time   // when the last call came from it
}

const (
	heartbeat        = 5 * time.Second // between two calls; after three missing ones, the node has no clients
	maxQueueForLarge = 1000            // events for a peer, after which the queue takes no long ones
	maxQueue         = 20_000          // events for a peer, of about 500 bytes
	// maxCallSize is the size at which a call takes no more events. No event is longer, so the call fits into a frame.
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
			continue // a tick begins to send everything
		case (e.Line != nil || e.Nick != nil) && len(p.queue) >= maxQueueForLarge:
			continue // these can be long, and nobody misses one
		case len(p.queue) >= maxQueue:
			p.queue, p.needsFull = nil, true
			continue
		}
		p.queue = append(p.queue, e)
		g.startSender(node, p)
	}
}

// startSender makes sure that send runs. Gateway.telling is held.
func (g *Gateway) startSender(node string, p *peer) {
	if !p.sending {
		p.sending = true
		go g.runSender(node, p)
	}
}

// runSender sends the queue to a node. It ends when the queue is empty, or when the node does not answer.
func (g *Gateway) runSender(node string, p *peer) {
	for more := true; more; {
		update, began := g.nextUpdate(p), time.Now()
		run, err := g.call(node, update)
		g.peersMu.Lock()
		if err != nil {
			g.log.Debug("cannot tell another node who is here, retrying", "node", node, "error", err)
			p.queue, p.needsFull, more = nil, true, p.lastHeard.After(began) // then it has just started
		} else {
			if run != p.instance {
				p.instance, p.needsFull = run, !update.Full
			}
			more = len(p.queue) > 0 || p.needsFull
		}
		p.sending = more
		g.peersMu.Unlock()
	}
}

// nextUpdate takes the events for one call from the queue.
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
		text, _ := json.Marshal(p.queue[0])                 // call reports an error
		if size += len(text) + 1; len(text) < maxCallSize { // only lines and nicks can be longer
			update.Events = append(update.Events, p.queue[0])
		}
	}
	return update
}

// peer returns the gateway of a node. Gateway.telling is held.
func (g *Gateway) peer(node string) *peer {
	if g.peers[node] == nil {
		g.peers[node] = &peer{needsFull: true}
	}
	return g.peers[node]
}

func (g *Gateway) call(node string, update peerUpdate) (run string, err error) {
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
		return nil, parley.Errorf(parley.CodeBadRequest, "news from %s: %v", node, err)
	}
	g.peersMu.Lock()
	p := g.peer(node)
	if p.lastHeard = time.Now(); p.instance != update.Instance { // it has started again, and knows nothing
		p.instance, p.queue, p.needsFull = update.Instance, nil, true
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
		return nil, nil // as if this gateway had started again, so the other one tells everything
	}
	return []byte(g.instanceID()), nil
}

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
		g.apply(nil, e.Nick)
	case e.Role != nil:
		g.apply(nil, e.Role)
	case e.Room != nil:
		g.apply(nil, e.Room)
	case e.Shared != nil:
		if asks := !e.Shared.Reply; g.warnShared(e.Shared.Name, asks) && asks {
			g.broadcast(peerEvent{Shared: &sharedNick{Name: e.Shared.Name, Reply: true}})
		}
	case e.Read != nil:
		g.notifyMarker(e.Read, nil)
	case e.Line != nil && len(e.Line.Params) > 0:
		g.deliverLine(e.Line, nil)
	}
}

// tick tells the other nodes that this one is alive, and notes which ones are not. It runs as long
// as somebody is here.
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

// checkLeader tells the clients when this node loses or finds the other nodes. The clients stay, because
// many would not connect again for minutes.
func (g *Gateway) checkLeader() {
	if g.cfg.Leadership == nil {
		return
	}
	leader, _ := g.cfg.Leadership()
	g.mu.RLock()
	defer g.mu.RUnlock()
	alone := leader.Missing > 0 && g.conns > 0
	if g.leaderMissing.Swap(alone) == alone {
		return
	}
	text := "This node has found the other nodes again."
	if alone {
		text = "This node has lost the other nodes. New messages come when it finds them again, or when you connect to another node."
	}
	for _, u := range g.users {
		for c := range u.conns {
			c.send(c.numeric("NOTICE", text))
		}
	}
}

// deliverLine gives a line to the clients of this node that it is for.
func (g *Gateway) deliverLine(p *relayedLine, except *conn) line {
	g.mu.RLock()
	defer g.mu.RUnlock()
	l := g.lineOf(p.From, p.Command, p.Params...)
	l.id = p.ID
	l.addTags(p.Tags)
	var conns map[*conn]struct{}
	if u := g.users[fold(p.Params[0])]; u != nil { // first, because a question makes a room of any name
		conns, except = u.conns, nil // a client that writes to its own user gets the line, too
	} else if r := g.rooms[fold(p.Params[0])]; r != nil {
		conns = r.conns
	}
	for c := range conns {
		if c != except && (p.Command != "TAGMSG" || c.has(capMessageTags)) && !c.out.full() {
			c.send(l)
		}
	}
	if p.Command != "INVITE" || len(p.Params) < 2 {
		return l
	}
	if r := g.rooms[fold(p.Params[1])]; r != nil {
		for c := range r.conns {
			if c != except && c.has(capInviteNotify) && r.role(c.nick) >= parley.RoomModerator {
				c.send(l)
			}
		}
	}
	return l
}
