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

// event is a fact for the other gateways, or something that they pass on to clients. One field is set.
type event struct {
	Here *userHere `json:",omitempty"`
	Left *userLeft `json:",omitempty"`
	Nick *nickSet  `json:",omitempty"`
	Role *roleSet  `json:",omitempty"`
	Room *roomSet  `json:",omitempty"`

	Shared *sharedNick  `json:",omitempty"`
	Read   *markerMoved `json:",omitempty"`
	Line   *passed      `json:",omitempty"`
}

// passed is a line of a client for others, who are its first parameter.
type passed struct {
	From, Command string
	Params        []string
	ID            string            `json:",omitempty"`
	Tags          map[string]string `json:",omitempty"`
}

// news is what one call tells a gateway.
type news struct {
	Run    string // start time of the sender's gateway; a new value means that the node has restarted
	All    bool   // the events are all that there is to know, so far
	Events []event
}

// peer is the gateway of another node. Gateway.telling protects it.
type peer struct {
	queue   []event   // it does not know them yet
	all     bool      // it has to know everything. Then there is no queue
	run     string    // as in its news
	sending bool      // send is running
	heard   time.Time // when the last call came from it
}

const (
	heartbeat = 5 * time.Second // between two calls; after three missing ones, the node has no clients
	maxLong   = 1000            // events for a peer, after which the queue takes no long ones
	maxQueue  = 20_000          // events for a peer, of about 500 bytes
	// fullCall is the size at which a call takes no more events. No event is longer, so the call fits into a frame.
	fullCall    = wire.DefaultMaxFrame/2 - 1<<10
	peerTimeout = 5 * time.Second
)

// tellPeers queues an event for all other nodes.
func (g *Gateway) tellPeers(e event) {
	g.telling.Lock()
	defer g.telling.Unlock()
	for node, p := range g.peers {
		switch {
		case p.all:
			continue // a tick begins to send everything
		case (e.Line != nil || e.Nick != nil) && len(p.queue) >= maxLong:
			continue // these can be long, and nobody misses one
		case len(p.queue) >= maxQueue:
			p.queue, p.all = nil, true
			continue
		}
		p.queue = append(p.queue, e)
		g.start(node, p)
	}
}

// start makes sure that send runs. Gateway.telling is held.
func (g *Gateway) start(node string, p *peer) {
	if !p.sending {
		p.sending = true
		go g.send(node, p)
	}
}

// send sends the queue to a node. It ends when the queue is empty, or when the node does not answer.
func (g *Gateway) send(node string, p *peer) {
	for more := true; more; {
		n, began := g.nextNews(p), time.Now()
		run, err := g.call(node, n)
		g.telling.Lock()
		if err != nil {
			g.log.Debug("cannot tell another node who is here, retrying", "node", node, "error", err)
			p.queue, p.all, more = nil, true, p.heard.After(began) // then it has just started
		} else {
			if run != p.run {
				p.run, p.all = run, !n.All
			}
			more = len(p.queue) > 0 || p.all
		}
		p.sending = more
		g.telling.Unlock()
	}
}

// nextNews takes the events for one call from the queue.
func (g *Gateway) nextNews(p *peer) news {
	g.mu.RLock()
	defer g.mu.RUnlock()
	g.telling.Lock()
	defer g.telling.Unlock()
	n := news{Run: g.run(), All: p.all}
	if p.all {
		p.queue, p.all = nil, false
		for _, u := range g.users {
			if len(u.conns) > 0 {
				p.queue = append(p.queue, event{Here: &userHere{profile: u.profile}})
			}
		}
	}
	for size := 0; size < fullCall && len(p.queue) > 0; p.queue = p.queue[1:] {
		text, _ := json.Marshal(p.queue[0])              // call reports an error
		if size += len(text) + 1; len(text) < fullCall { // only lines and nicks can be longer
			n.Events = append(n.Events, p.queue[0])
		}
	}
	return n
}

// peer returns the gateway of a node. Gateway.telling is held.
func (g *Gateway) peer(node string) *peer {
	if g.peers[node] == nil {
		g.peers[node] = &peer{all: true}
	}
	return g.peers[node]
}

func (g *Gateway) call(node string, n news) (run string, err error) {
	body, err := json.Marshal(n)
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
	var n news
	if err := json.Unmarshal(body, &n); err != nil {
		return nil, parley.Errorf(parley.CodeBadRequest, "news from %s: %v", node, err)
	}
	g.telling.Lock()
	p := g.peer(node)
	if p.heard = time.Now(); p.run != n.Run { // it has started again, and knows nothing
		p.run, p.queue, p.all = n.Run, nil, true
		g.start(node, p)
	}
	g.telling.Unlock()
	if n.All {
		g.apply(nil, nodeLost{node: node, since: time.Now()})
	}
	for _, e := range n.Events {
		g.hear(node, &e)
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.forgotten[node] {
		return nil, nil // as if this gateway had started again, so the other one tells everything
	}
	return []byte(g.run()), nil
}

func (g *Gateway) run() string { return g.started.Format(time.RFC3339Nano) }

// hear applies an event of another node.
func (g *Gateway) hear(node string, e *event) {
	switch {
	case e.Here != nil:
		e.Here.node = node
		g.apply(nil, e.Here)
	case e.Left != nil:
		e.Left.node = node
		g.apply(nil, e.Left)
	case e.Nick != nil:
		g.apply(nil, e.Nick)
	case e.Role != nil:
		g.apply(nil, e.Role)
	case e.Room != nil:
		g.apply(nil, e.Room)
	case e.Shared != nil:
		if asks := !e.Shared.Answer; g.warnShared(e.Shared.Name, asks) && asks {
			g.tell(event{Shared: &sharedNick{Name: e.Shared.Name, Answer: true}})
		}
	case e.Read != nil:
		g.showMarker(e.Read, nil)
	case e.Line != nil && len(e.Line.Params) > 0:
		g.deliver(e.Line, nil)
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
	g.telling.Lock()
	for _, node := range nodes {
		if node != g.cfg.Node && busy {
			g.start(node, g.peer(node))
		}
	}
	for node, p := range g.peers {
		if !p.heard.IsZero() && time.Since(p.heard) > 3*heartbeat {
			silent = append(silent, nodeLost{node: node, since: p.heard, silent: true})
		}
	}
	g.telling.Unlock()
	for _, f := range silent {
		g.apply(nil, f)
	}
	g.apply(nil, timePassed{})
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
	if g.alone.Swap(alone) == alone {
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

// deliver gives a line to the clients of this node that it is for.
func (g *Gateway) deliver(p *passed, except *conn) line {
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
