package node

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/lab/wait"
)

// fabric is an in-memory network between the nodes of a test cluster. Tests cut and heal its links by
// node name. Calls in flight on a link fail when it is cut.
type fabric struct {
	mu    sync.Mutex
	ports map[string]*port
	cut   map[[2]string]bool
}

// port is one node's connection to the fabric. It implements Network.
type port struct {
	f       *fabric
	name    string
	trans   *raft.InmemTransport
	crashed chan string

	node *Node // nil while the node is not running; guarded by f.mu
}

func newFabric() *fabric {
	return &fabric{ports: make(map[string]*port), cut: make(map[[2]string]bool)}
}

// port creates the Network for a node that is starting.
func (f *fabric) port(name string) *port {
	_, trans := raft.NewInmemTransportWithTimeout(raft.ServerAddress(name), calm/2) // a long timeout, because a vote waits for the disk
	p := &port{f: f, name: name, trans: trans, crashed: make(chan string, 8)}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ports[name] = p
	f.wire()
	return p
}

// wire connects and disconnects the Raft transports to match f.ports and f.cut. f.mu must be held.
func (f *fabric) wire() {
	for a, p := range f.ports {
		for b, q := range f.ports {
			if a == b {
				continue
			}
			if f.up(a, b) {
				p.trans.Connect(raft.ServerAddress(b), q.trans)
			} else {
				p.trans.Disconnect(raft.ServerAddress(b))
			}
		}
	}
}

func (f *fabric) up(a, b string) bool {
	return !f.cut[[2]string{a, b}] && !f.cut[[2]string{b, a}] && f.ports[a].node != nil && f.ports[b].node != nil
}

func (f *fabric) setNode(name string, n *Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ports[name].node = n
	f.wire()
}

// isolate cuts or heals all links of a node.
func (f *fabric) isolate(name string, cut bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for other := range f.ports {
		f.cut[[2]string{name, other}] = cut
		f.cut[[2]string{other, name}] = cut
	}
	f.wire()
}

// heal restores the link between two nodes.
func (f *fabric) heal(a, b string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.cut, [2]string{a, b})
	delete(f.cut, [2]string{b, a})
	f.wire()
}

// tellCrash reports a node's crash to all others, as the real network does when its port refuses connections.
func (f *fabric) tellCrash(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for other, p := range f.ports {
		if other != name {
			select {
			case p.crashed <- name:
			default:
			}
		}
	}
}

func (p *port) Transport() raft.Transport     { return p.trans }
func (p *port) Crashed() <-chan string        { return p.crashed }
func (p *port) SetAddr(string, string)        {}
func (p *port) RevokeCerts(string, time.Time) {}
func (p *port) Peer(name string) Peer         { return wirePeer{p.f, p.name, name} }

// wirePeer implements Peer for the link from one node to another.
type wirePeer struct {
	f        *fabric
	from, to string
}

func (w wirePeer) target() (*Node, bool) {
	w.f.mu.Lock()
	defer w.f.mu.Unlock()
	if w.f.ports[w.to] == nil || !w.f.up(w.from, w.to) {
		return nil, false
	}
	return w.f.ports[w.to].node, true
}

func (w wirePeer) Err() error {
	if _, ok := w.target(); !ok {
		return parley.Errorf(parley.CodeInterrupted, "no link to %s", w.to)
	}
	return nil
}

func (w wirePeer) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	n, ok := w.target()
	if !ok {
		done(parley.Result{}, parley.Errorf(parley.CodeInterrupted, "no link to %s", w.to))
		return
	}
	n.Local().Start(ctx, r, func(r parley.Result, err error) {
		if _, ok := w.target(); !ok {
			r, err = parley.Result{}, parley.Errorf(parley.CodeInterrupted, "link to %s cut", w.to)
		}
		done(r, err)
	})
}

func (w wirePeer) Call(ctx context.Context, method string, body []byte) ([]byte, error) {
	n, ok := w.target()
	if !ok {
		return nil, parley.Errorf(parley.CodeInterrupted, "no link to %s", w.to)
	}
	b, err := n.HandleCall(ctx, w.from, method, body)
	if _, ok := w.target(); !ok {
		return nil, parley.Errorf(parley.CodeInterrupted, "link to %s cut", w.to)
	}
	return b, err
}

func (w wirePeer) CallFiles(_ context.Context, head []byte, body *io.SectionReader) ([]byte, error) {
	n, ok := w.target()
	if !ok {
		return nil, parley.Errorf(parley.CodeInterrupted, "no link to %s", w.to)
	}
	return n.HandleFiles(head, body), w.Err()
}

func (wirePeer) Interrupt()  {}
func (wirePeer) SetFar(bool) {}

var _ Network = (*port)(nil)

var eventually = wait.Until
