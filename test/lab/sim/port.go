package sim

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/trust"
	"github.com/parley-chat/parley/node"
)

// Port connects a process to the network. The process is a client, or a node that uses
// the Port as its node.Network. When the process dies, its connections are closed.
type Port struct {
	net  *Net
	name string

	consumer  chan raft.RPC
	crashed   chan string
	gone      chan struct{} // closed when the process has died
	powerLost atomic.Bool   // the machine has lost its power: its messages no longer arrive
	leads     func(node string, term uint64)

	mu     sync.Mutex
	node   *node.Node // nil for clients, and before it is set
	key    string     // the ID of the node's key; "" for clients
	nodes  trust.List
	conns  map[string]*conn
	writes chan struct{} // closed when log entries are sent or received; nil: nobody waits
}

var (
	_ node.Network     = (*Port)(nil)
	_ raft.Transport   = (*Port)(nil)
	_ raft.WithPreVote = (*Port)(nil)
)

var (
	errRefused = errors.New("connection refused")
	errReset   = errors.New("connection reset by peer")
	errTimeout = errors.New("i/o timeout")
)

// Listen makes the port of a new process on a host. leads is called when the process acts
// as the leader of a term.
func (n *Net) Listen(host string, leads func(node string, term uint64)) *Port {
	p := &Port{
		net: n, name: host, leads: leads, consumer: make(chan raft.RPC), crashed: make(chan string, 64),
		gone: make(chan struct{}), conns: make(map[string]*conn),
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ports[host] = p
	return p
}

// Serve sets the node that answers here.
func (p *Port) Serve(n *node.Node) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.node = n
}

func (p *Port) served() *node.Node {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.node
}

// Kill closes the connections of the process for good.
func (p *Port) Kill() {
	p.net.mu.Lock()
	if p.net.ports[p.name] == p {
		delete(p.net.ports, p.name)
	}
	p.net.mu.Unlock()
	close(p.gone)
}

// nextWrite returns a channel that is closed when log entries are sent or received.
func (p *Port) nextWrite() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.writes == nil {
		p.writes = make(chan struct{})
	}
	return p.writes
}

// wrote is called for each message of Raft that is sent or received. If it has log entries, wrote tells the
// ledger and the trap, and closes the channel of nextWrite.
func (p *Port) wrote(command any) {
	a, ok := command.(*raft.AppendEntriesRequest)
	if !ok || len(a.Entries) == 0 {
		return
	}
	key, _ := p.Trusted()
	for _, e := range a.Entries {
		p.net.keys.recordData(key, e.Data)
		if e.Type == raft.LogConfiguration && e.Index > a.LeaderCommitIndex && string(a.ID) == key && !p.dead() {
			p.net.reach(sendsConfiguration, p.name)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.writes != nil {
		close(p.writes)
		p.writes = nil
	}
}

func (p *Port) dead() bool {
	select {
	case <-p.gone:
		return true
	default:
		return false
	}
}

// ReportCrash tells the node that another node has crashed.
func (p *Port) ReportCrash(node string) {
	select {
	case p.crashed <- node:
	default:
	}
}

// Transport implements node.Network.
func (p *Port) Transport() raft.Transport { return p }

// Peer implements node.Network.
func (p *Port) Peer(name string) node.Peer { return peer{p, name} }

// Crashed implements node.Network.
func (p *Port) Crashed() <-chan string { return p.crashed }

// Consumer implements raft.Transport.
func (p *Port) Consumer() <-chan raft.RPC { return p.consumer }

// LocalAddr implements raft.Transport.
func (p *Port) LocalAddr() raft.ServerAddress { return raft.ServerAddress(p.name) }

// EncodePeer implements raft.Transport.
func (p *Port) EncodePeer(_ raft.ServerID, a raft.ServerAddress) []byte { return []byte(a) }

// DecodePeer implements raft.Transport.
func (p *Port) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

// SetHeartbeatHandler implements raft.Transport.
func (p *Port) SetHeartbeatHandler(func(raft.RPC)) {}

// AppendEntries implements raft.Transport.
func (p *Port) AppendEntries(_ raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	p.recordLeads(args.Term)
	p.wrote(args)
	return rpc(p, to, func() raft.RPC { return raft.RPC{Command: copyEntries(args)} }, resp)
}

// recordLeads records that this node acts as the leader of a term. Terms begin again after a recovery,
// while the old nodes may still run, so they count from the generation.
func (p *Port) recordLeads(term uint64) {
	if n := p.served(); n != nil {
		p.leads(p.name, n.Generation()+term)
	}
}

// copyEntries returns a copy of a request and of its entries, which the receiver may change.
func copyEntries(args *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	copied := *args
	copied.Entries = make([]*raft.Log, len(args.Entries))
	for i, e := range args.Entries {
		c := *e
		copied.Entries[i] = &c
	}
	return &copied
}

// RequestVote implements raft.Transport.
func (p *Port) RequestVote(_ raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return rpc(p, to, copied(args), resp)
}

// RequestPreVote implements raft.WithPreVote.
func (p *Port) RequestPreVote(_ raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return rpc(p, to, copied(args), resp)
}

// InstallSnapshot implements raft.Transport.
func (p *Port) InstallSnapshot(_ raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	all, err := io.ReadAll(data)
	if err != nil {
		return err
	}
	p.net.count("snapshots")
	return rpc(p, to, func() raft.RPC {
		copied := *args
		return raft.RPC{Command: &copied, Reader: snapshot{bytes.NewReader(all), all}}
	}, resp)
}

// snapshot is the body of an InstallSnapshotRequest.
type snapshot struct {
	io.Reader
	data []byte
}

// TimeoutNow implements raft.Transport.
func (p *Port) TimeoutNow(_ raft.ServerID, to raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return rpc(p, to, copied(args), resp)
}

// copied returns a function that makes a copy of the message for each call.
func copied[T any](args *T) func() raft.RPC {
	return func() raft.RPC {
		c := *args
		return raft.RPC{Command: &c}
	}
}

// rpc sends a message of Raft on a connection of its own and waits for the answer. Some
// messages arrive twice, as if the sender had lost the first connection and sent them
// again. The second answer is dropped.
func rpc[T any](p *Port, to raft.ServerAddress, message func() raft.RPC, resp *T) error {
	answer := make(chan raft.RPCResponse, 1)
	broken := p.net.broken(p.name, string(to))
	go p.send(string(to), message(), answer)
	if after, again := p.net.repeats(p.name, string(to)); again {
		m := message()
		go func() {
			time.Sleep(after)
			p.send(string(to), m, make(chan raft.RPCResponse, 1))
		}()
	}
	return awaitAnswer(p, broken, answer, resp)
}

// awaitAnswer waits for the answer to a message of Raft, until its connection breaks or times out.
func awaitAnswer[T any](p *Port, broken <-chan struct{}, answer <-chan raft.RPCResponse, resp *T) error {
	limit := time.NewTimer(rpcTimeout)
	defer limit.Stop()
	select {
	case r := <-answer:
		if r.Error != nil {
			return r.Error
		}
		*resp = *r.Response.(*T)
		return nil
	case <-p.gone:
		return errReset
	case <-broken:
		return errReset
	case <-limit.C:
		return errTimeout
	}
}

// send delivers a message to a node, and its answer.
func (p *Port) send(to string, rpc raft.RPC, answer chan<- raft.RPCResponse) {
	if p.net.carry(p.name, to) == lost || p.powerLost.Load() {
		return
	}
	q := p.net.port(to)
	if q == nil || p.dead() && q.name == p.name {
		answer <- raft.RPCResponse{Error: errRefused}
		return
	}
	r := p.deliver(q, rpc)
	if p.net.carry(to, p.name) != lost && !q.powerLost.Load() {
		answer <- r
	}
}

// deliver hands a message to the node at q and waits for its answer, if the two trust each other.
func (p *Port) deliver(q *Port, rpc raft.RPC) raft.RPCResponse {
	if err := p.checkKeys(q); err != nil {
		p.net.count("refused for its key")
		return raft.RPCResponse{Error: err}
	}
	return q.consume(rpc)
}

// consume hands a message to the node at this port, and waits for its answer.
func (p *Port) consume(rpc raft.RPC) raft.RPCResponse {
	back := make(chan raft.RPCResponse, 1)
	rpc.RespChan = back
	select {
	case p.consumer <- rpc:
		p.wrote(rpc.Command)
		if s, ok := rpc.Reader.(snapshot); ok {
			key, _ := p.Trusted()
			p.net.keys.recordData(key, s.data)
		}
	case <-p.gone:
		return raft.RPCResponse{Error: errReset}
	}
	select {
	case r := <-back:
		return r
	case <-p.gone:
		return raft.RPCResponse{Error: errReset}
	}
}

// peer is a node.Peer.
type peer struct {
	p  *Port
	to string
}

func (w peer) Err() error {
	if w.p.net.port(w.to) == nil {
		return syscall.ECONNREFUSED
	}
	_, err := w.p.dial(w.to)
	if q := w.p.net.port(w.to); err != nil && q != nil {
		return cmp.Or(w.p.checkKeys(q), err)
	}
	return err
}

func (w peer) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	c, err := w.p.dial(w.to)
	if err != nil {
		done(parley.Result{}, err)
		return
	}
	c.start(r, true, done)
}

func (w peer) Call(ctx context.Context, method string, body []byte) ([]byte, error) {
	c, err := w.p.dial(w.to)
	if err != nil {
		return nil, err
	}
	return ask(ctx, c, func(ctx context.Context) ([]byte, error) {
		return c.target().HandleCall(ctx, w.p.name, method, body)
	})
}

func (w peer) Interrupt() {
	w.p.mu.Lock()
	c := w.p.conns[w.to]
	w.p.mu.Unlock()
	if c != nil {
		c.interrupt()
	}
}

// SetFar has no effect, because the simulation's connections need no handshake.
func (w peer) SetFar(bool) {}

func (w peer) CallFiles(ctx context.Context, head []byte, body *io.SectionReader) ([]byte, error) {
	c, err := w.p.dial(w.to)
	if err != nil {
		return nil, err
	}
	return ask(ctx, c, func(context.Context) ([]byte, error) { return c.target().HandleFiles(head, body), nil })
}
