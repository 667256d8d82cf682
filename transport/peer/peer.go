// Package peer connects the nodes of a cluster. Each node has one port, with mutual TLS 1.3.
// A node accepts the keys in its list of nodes, and no others; there is no certificate authority.
// The port serves Raft's own connections, and one connection from each node for forwarded commands
// and calls. It also serves nodes that want to join, whatever their key (join.go).
//
// Nodes are addressed by name. A node can have an address from the command line and another
// one from the cluster. Both are tried.
package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/trust"
)

// Config configures a [Network].
type Config struct {
	// Name is this node's name. Required.
	Name string
	// Listen is the host:port to listen on; port 0 picks a free one. Required.
	Listen string
	// Addrs are the host:port of nodes by name, from the command line. The one of this node
	// is ignored.
	Addrs map[string]string

	// HandshakeTimeout is the maximum time for TLS and the preface; default 5 s.
	HandshakeTimeout time.Duration
	// DialTimeout is the maximum time to connect to a node, for all its addresses together;
	// default 1 s, and three times as much for a far node. For TLS and the preface, four times the
	// duration of TCP's handshake is added.
	DialTimeout time.Duration
	// ProbeTimeout is how long crash detection waits for a node's port. A port that neither accepts
	// nor refuses counts as a crash only if the node has closed a connection; default 100 ms.
	// For a far node, it waits for DialTimeout instead, and only a refusal counts.
	ProbeTimeout time.Duration

	// PingEvery is the time between pings on an idle forwarding connection;
	// default 1 s.
	PingEvery time.Duration
	// IdleTimeout closes a forwarding connection if the other node sends nothing for this
	// time. Its pending commands fail with CodeInterrupted. So they do not wait for a leader
	// that is frozen or unreachable; default 3 s.
	IdleTimeout time.Duration
	// WriteTimeout closes a forwarding connection if the other node takes no data for this
	// time; default 3 s.
	WriteTimeout time.Duration
	// MaxFrame is the maximum number of bytes in a forwarded frame. It must not be less than
	// that of any node's client port; default 128 KiB.
	MaxFrame int
	// MaxHandshakes is the maximum number of unauthenticated inbound connections. Beyond it, the
	// address that has the most loses its oldest one; default 128.
	MaxHandshakes int

	// Logger receives the network's log. If it is nil, nothing is logged.
	Logger *slog.Logger
}

const (
	// raftTimeout is how long a Raft request may make no progress: the time to send progressBytes of it,
	// and after its end the time for the follower to flush it and respond.
	raftTimeout   = 10 * time.Second
	progressBytes = 64 << 10
	// raftMaxPool is how many idle Raft connections are kept for each node.
	raftMaxPool = 3
	// raftInFlight is the most requests in a pipeline. The node decides which followers get one.
	raftInFlight = 64
	// maxBuffered is how many bytes of commands can wait to be written to one node;
	// more are refused with CodeOverloaded. It is also how many bytes of one node's
	// commands, and of answers to it, can be pending before reading from it pauses.
	maxBuffered = 16 << 20
	// maxPending is how many commands of one node can be pending before reading from
	// it pauses.
	maxPending = 16384
	// maxConns is the maximum number of connections, in both directions. Each other node
	// needs about fifteen, and twice transferConns and promptConns.
	maxConns = 512
)

// Handler handles what other nodes forward to this one.
type Handler struct {
	// Service runs forwarded commands. It must not let them travel in circles.
	Service parley.Service
	// Call answers calls. from is the name that has the caller's key; nil: calls are
	// refused with CodeUnsupported.
	Call func(ctx context.Context, from, method string, body []byte) ([]byte, error)
	// Files answers [Peer.CallFiles]. If it is nil, such calls fail.
	Files func(head []byte, body io.Reader) []byte
	// JoinSecret returns the secret of the token with an ID, or the join secret for the ID "". ok is false
	// if there is none. If it is nil, no node can join.
	JoinSecret func(tokenID string) (secret string, ok bool)
	// Join answers [Network.Join], once the caller has proved that secret, and that it has the key with the
	// ID key. It is required with JoinSecret.
	Join func(ctx context.Context, key, tokenID string, request []byte) (answer []byte)
	// Generation returns the generation of this node's data. If it is nil, the generation is 0.
	Generation func() uint64
	// CheckGeneration is called with the generation of another node, before a connection for
	// commands and calls is used, and also if that node refuses it. An error closes the connection.
	// nil: all are accepted.
	CheckGeneration func(node string, generation uint64) error
}

// Network has the connections of a node with the other nodes.
//
// It keeps one forwarding connection open to every node in its list. So commands
// do not wait for a connection, and a crash is always noticed. Raft dials its own
// connections when it needs them.
//
// Network owns all connections and their goroutines. Close ends them and waits. At most
// maxBuffered bytes wait for each node. Beyond that, commands for the node are refused.
type Network struct {
	cfg      Config
	log      *slog.Logger
	tls      *tls.Config
	cert     atomic.Pointer[tls.Certificate] // nil until SetKey
	nodes    atomic.Pointer[trust.List]
	guesses  guessLimiter
	ln       net.Listener
	addrs    addrBook
	paths    paths
	crashes  *crashDetector
	stream   *stream
	raft     *raft.NetworkTransport
	logLines fair.LogLines // rate limit for log lines about refused connections

	ctx    context.Context // ends when Close begins
	cancel context.CancelFunc
	wg     sync.WaitGroup

	serving chan struct{} // closed once handler is set
	handler Handler

	mu         sync.Mutex
	closed     bool
	handshakes []handshake        // the oldest one first
	conns      map[*conn]struct{} // authenticated, both directions
	peers      map[string]*Peer
}

// Listen opens the port. There are no connections until SetKey and SetNodes are called. Forwarded
// commands, calls and joins also wait for Serve.
func Listen(cfg Config) (*Network, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	lc := net.ListenConfig{KeepAliveConfig: keepAlive()}
	ln, err := lc.Listen(context.Background(), "tcp", cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("peer port: %w", err)
	}
	n := &Network{
		cfg: cfg, log: cfg.Logger, ln: ln,
		logLines: fair.LogLines{PerMinute: 60},
		serving:  make(chan struct{}),
		conns:    make(map[*conn]struct{}),
		peers:    make(map[string]*Peer),
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.tls = n.tlsConfig()
	n.nodes.Store(&trust.List{})
	n.crashes = newCrashDetector(n)
	n.stream = newStream(n)
	n.raft = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:          n.stream,
		Logger:          hclogger(cfg.Logger),
		Timeout:         raftTimeout,
		MaxPool:         raftMaxPool,
		MaxRPCsInFlight: raftInFlight,
	})
	n.spawn(n.accept)
	for name, addr := range cfg.Addrs {
		if name != cfg.Name {
			n.addrs.setFixed(name, addr)
		}
	}
	return n, nil
}

// Serve sets the handler for forwarded commands and calls, and returns. Call it once.
func (n *Network) Serve(h Handler) {
	if h.Generation == nil {
		h.Generation = func() uint64 { return 0 }
	}
	if h.CheckGeneration == nil {
		h.CheckGeneration = func(string, uint64) error { return nil }
	}
	if h.JoinSecret == nil {
		h.JoinSecret = func(string) (string, bool) { return "", false }
	}
	n.handler = h
	close(n.serving)
}

// Transport returns the network for Raft. Its server addresses are node names.
func (n *Network) Transport() raft.Transport { return n.raft }

// Addr returns the address of the port.
func (n *Network) Addr() net.Addr { return n.ln.Addr() }

// Crashed returns a channel with the names of nodes whose process has crashed: a connection has ended,
// and the port refuses new ones. Each crash is reported once. A host that has vanished silently is not
// reported. The channel buffers 64 names, and further ones are dropped.
func (n *Network) Crashed() <-chan string { return n.crashes.crashed }

// SetAddr sets the address of a node, until SetNodes sets another. It is tried beside the one in
// Config.Addrs. "" deletes it.
func (n *Network) SetAddr(name, addr string) {
	if name == n.cfg.Name || !n.addrs.setLearned(name, addr) {
		return
	}
	n.Peer(name).notify()
}

// Peer returns the node with this name, known or not.
func (n *Network) Peer(name string) *Peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peers[name]
	if p == nil {
		p = newPeer(n, name)
		n.peers[name] = p
		n.spawnLocked(p.run)
	}
	return p
}

// Close closes all connections and waits for all goroutines. Pending commands of other nodes
// can still be answered within Config.WriteTimeout.
func (n *Network) Close() error {
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		n.wg.Wait()
		return nil
	}
	n.closed = true
	for _, h := range n.handshakes {
		h.raw.Close()
	}
	n.mu.Unlock()

	err := n.ln.Close()
	n.cancel() // this also drains the forwarding connections
	n.raft.CloseStreams()
	err = errors.Join(err, n.raft.Close())
	n.closeConns(func(c *conn) bool { return c.kind != kindForward })
	cut := time.AfterFunc(n.cfg.WriteTimeout, func() { n.closeConns(func(*conn) bool { return true }) })
	defer cut.Stop()
	n.wg.Wait()
	return err
}

// closeConns closes the connections that match.
func (n *Network) closeConns(match func(*conn) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if match(c) {
			_ = c.closeRaw() // it may be closed already
		}
	}
}

// spawn runs f on a goroutine for which Close waits. If the Network is closed, it returns
// false and does not run f.
func (n *Network) spawn(f func()) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.spawnLocked(f)
}

func (n *Network) spawnLocked(f func()) bool {
	if n.closed {
		return false
	}
	n.wg.Go(f)
	return true
}

func (c Config) withDefaults() (Config, error) {
	if err := trust.CheckName(c.Name); err != nil {
		return c, err
	}
	if c.Listen == "" {
		return c, errors.New("peer port: no address to listen on")
	}
	for name, addr := range c.Addrs {
		if err := trust.CheckName(name); err != nil {
			return c, fmt.Errorf("--members: %w", err)
		}
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return c, fmt.Errorf("--members: %s: %w", name, err)
		}
	}
	c.HandshakeTimeout = cmp.Or(c.HandshakeTimeout, 5*time.Second)
	c.DialTimeout = cmp.Or(c.DialTimeout, time.Second)
	c.ProbeTimeout = cmp.Or(c.ProbeTimeout, 100*time.Millisecond)
	c.PingEvery = cmp.Or(c.PingEvery, time.Second)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 3*time.Second)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, 3*time.Second)
	c.MaxFrame = cmp.Or(c.MaxFrame, 128<<10)
	c.MaxHandshakes = cmp.Or(c.MaxHandshakes, 128)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return c, nil
}

// keepAlive makes the kernel close an idle connection about 4 s after the other host has
// vanished.
func keepAlive() net.KeepAliveConfig {
	return net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 3}
}
