package peer

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// stream adapts the Network to [raft.StreamLayer], for raft.NetworkTransport.
type stream struct {
	n        *Network
	incoming chan *conn
	done     chan struct{} // closed by Close
	once     sync.Once
}

var _ raft.StreamLayer = (*stream)(nil)

func newStream(n *Network) *stream {
	return &stream{n: n, incoming: make(chan *conn), done: make(chan struct{})}
}

// deliver gives an inbound connection to Raft. Network.Close waits until Raft has closed it.
func (s *stream) deliver(c *conn) {
	s.n.wg.Add(1) // allowed, because the calling goroutine is in wg
	c.onClose = s.n.wg.Done
	select {
	case s.incoming <- c:
	case <-s.done:
		c.Close()
	}
}

func (s *stream) Accept() (net.Conn, error) {
	select {
	case c := <-s.incoming:
		return c, nil
	case <-s.done:
		return nil, net.ErrClosed
	}
}

// Close closes Raft's connections. Raft calls it at its shutdown.
func (s *stream) Close() error {
	s.once.Do(func() { close(s.done) })
	s.n.closeConns(func(c *conn) bool { return c.kind == kindRaft })
	return nil
}

// Addr returns the address of this node for Raft, which is its name.
func (s *stream) Addr() net.Addr { return nodeAddr(s.n.cfg.Name) }

// Dial returns a connection to the node with the name address. It is also limited by Config.DialTimeout,
// because Raft's own timeout is for whole RPCs.
func (s *stream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	select {
	case <-s.done:
		return nil, net.ErrClosed
	default:
	}
	if p := s.n.existingPeer(string(address)); p != nil {
		if c := p.takeSpare(); c != nil {
			return c, nil
		}
	}
	ctx, cancel := context.WithTimeout(s.n.ctx, timeout)
	defer cancel()
	c, err := s.n.dial(ctx, string(address), kindRaft)
	if err != nil {
		return nil, err // avoid a typed nil in the interface
	}
	return c, nil
}

// nodeAddr is the name of a node as a net.Addr.
type nodeAddr string

func (nodeAddr) Network() string  { return "parley" }
func (a nodeAddr) String() string { return string(a) }

// hclogger returns a logger that sends the lines of Raft's transport to log.
func hclogger(log *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off}) // writes nothing itself
	l.RegisterSink(sink{log})
	return l
}

type sink struct{ log *slog.Logger }

func (s sink) Accept(_ string, _ hclog.Level, msg string, args ...any) {
	s.log.Debug("raft transport: "+msg, args...) // mostly lost connections; nothing fatal is reported this way
}
