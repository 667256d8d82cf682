package node

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/trust"
	"github.com/parley-chat/parley/internal/wait"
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

	// These are guarded by f.mu.
	node  *Node // nil while the node is not running
	key   string
	nodes trust.List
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

func (f *fabric) up(a, b string) bool { return f.check(a, b) == nil }

// check returns why a has no connection to b, or nil. f.mu must be held.
func (f *fabric) check(a, b string) error {
	p, q := f.ports[a], f.ports[b]
	if !f.reaches(a, b) || p.node == nil || q.node == nil {
		return parley.Errorf(parley.CodeInterrupted, "no link to %s", b)
	}
	if err := p.nodes.Check(b, q.key); err != nil {
		return err
	}
	if q.nodes.Check(a, p.key) != nil {
		return &trust.UnknownKeyError{Index: q.nodes.Index}
	}
	return nil
}

func (f *fabric) reaches(a, b string) bool {
	return f.ports[b] != nil && !f.cut[[2]string{a, b}] && !f.cut[[2]string{b, a}]
}

func (f *fabric) setNode(name string, n *Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ports[name].node = n
	if n == nil {
		f.ports[name].key = "" // a stopped node answers no probe
	}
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

func (p *port) Transport() raft.Transport { return p.trans }
func (p *port) Crashed() <-chan string    { return p.crashed }
func (p *port) Peer(name string) Peer     { return wirePeer{p.f, p.name, name} }

func (p *port) SetKey(key trust.Key) {
	p.f.mu.Lock()
	defer p.f.mu.Unlock()
	p.key = key.ID()
}

func (p *port) SetNodes(list trust.List) {
	p.f.mu.Lock()
	defer p.f.mu.Unlock()
	p.nodes = list
	p.f.wire()
}

// find returns the running node and the key at an address, or else of a name, whatever the lists say.
func (p *port) find(to trust.Node) (n *Node, key string) {
	host := cmp.Or(strings.TrimSuffix(to.Addr, ":7000"), to.Name)
	p.f.mu.Lock()
	defer p.f.mu.Unlock()
	if !p.f.reaches(p.name, host) {
		return nil, ""
	}
	return p.f.ports[host].node, p.f.ports[host].key
}

func (p *port) Join(ctx context.Context, to trust.Node, cred trust.Credential, request []byte) ([]byte, error) {
	n, _ := p.find(to)
	if n == nil {
		return nil, fmt.Errorf("no link to %s", cmp.Or(to.Addr, to.Name))
	}
	if secret, ok := n.JoinSecret(cred.TokenID); !ok || secret != cred.Secret {
		return nil, trust.ErrCredential
	}
	_, key := p.find(trust.Node{Name: p.name})
	return n.HandleJoin(ctx, key, cred.TokenID, request), nil
}

func (p *port) Probe(_ context.Context, to trust.Node) error {
	if _, key := p.find(to); key != to.Key {
		return trust.ErrWrongKey
	}
	return nil
}

// wirePeer implements Peer for the link from one node to another.
type wirePeer struct {
	f        *fabric
	from, to string
}

func (w wirePeer) target() (*Node, bool) {
	w.f.mu.Lock()
	defer w.f.mu.Unlock()
	if !w.f.up(w.from, w.to) {
		return nil, false
	}
	return w.f.ports[w.to].node, true
}

func (w wirePeer) Err() error {
	w.f.mu.Lock()
	defer w.f.mu.Unlock()
	return w.f.check(w.from, w.to)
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
