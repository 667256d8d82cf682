package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math"
	"net"
	"runtime"
	"time"

	"github.com/parley-chat/parley/internal/fair"
)

// When a node fails, thousands of clients reach the others at once. If all their TLS handshakes were runnable,
// Raft's heartbeats would wait behind them, and the cluster would lose its new leader too. So the handshakes
// take turns for their cryptography. None holds a turn while it waits for the network. See ADR 146.

// newHandshakeTurns gives handshakes half of the processors. They are not throttled further when many wait.
func newHandshakeTurns() *fair.Turns {
	return fair.NewTurns(fair.NewCPULimiter(runtime.GOMAXPROCS(0)/2, math.MaxInt))
}

// NewTLSListener is like [tls.NewListener], but a [Server] limits the processor time for the handshakes of its
// connections, and divides it fairly among the clients' addresses.
func NewTLSListener(ln net.Listener, cfg *tls.Config) net.Listener {
	cfg = cfg.Clone()
	cfg.GetConfigForClient = afterTakingTurn(cfg.GetConfigForClient) // precedes the key exchange
	cfg.GetCertificate = afterTakingTurn(cfg.GetCertificate)         // precedes the signature, even after a HelloRetryRequest
	return tls.NewListener(turnListener{ln}, cfg)
}

// afterTakingTurn wraps a callback of a [tls.Config], which may be nil.
func afterTakingTurn[T any](callback func(*tls.ClientHelloInfo) (*T, error)) func(*tls.ClientHelloInfo) (*T, error) {
	return func(hello *tls.ClientHelloInfo) (*T, error) {
		err := hello.Conn.(*turnConn).takeTurn()
		if err != nil || callback == nil {
			return nil, err
		}
		return callback(hello)
	}
}

type turnListener struct{ net.Listener }

func (l turnListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &turnConn{Conn: nc}, nil
}

// turnConn is the connection underneath TLS. It ends the handshake's turn before any read or write, whose duration
// the client controls. Its fields change only during the handshake, when a single goroutine reads and writes.
type turnConn struct {
	net.Conn
	acquire func() (release func(), err error) // nil outside Server.handshake
	release func()                             // nil unless the handshake has a turn
}

func (c *turnConn) takeTurn() (err error) {
	if c.acquire != nil && c.release == nil {
		c.release, err = c.acquire()
	}
	return err
}

func (c *turnConn) endTurn() {
	if c.release != nil {
		c.release()
		c.release = nil
	}
}

func (c *turnConn) endHandshake() {
	c.endTurn()
	c.acquire = nil
}

func (c *turnConn) Read(p []byte) (int, error) {
	c.endTurn()
	return c.Conn.Read(p)
}

func (c *turnConn) Write(p []byte) (int, error) {
	c.endTurn()
	return c.Conn.Write(p)
}

// NetConn returns the connection that this one wraps.
func (c *turnConn) NetConn() net.Conn { return c.Conn }

// acmeProtocol is the ALPN name with which a certificate authority validates a challenge (RFC 8737).
const acmeProtocol = "acme-tls/1"

// handshake completes a TLS handshake. It returns io.EOF for an ACME validation, which consists of
// nothing else and must not reach a gateway.
func (s *Server) handshake(ctx context.Context, nc *tls.Conn, source Source) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.HandshakeTimeout)
	defer cancel()
	if c, ok := nc.NetConn().(*turnConn); ok {
		c.acquire = func() (func(), error) { return s.awaitHandshakeTurn(ctx, source) }
		defer c.endHandshake()
	}
	err := nc.HandshakeContext(ctx)
	if err == nil && nc.ConnectionState().NegotiatedProtocol == acmeProtocol {
		return io.EOF
	}
	return err
}

var errNoTurn = errors.New("too many TLS handshakes are waiting")

// awaitHandshakeTurn waits for at most half of the handshake's time limit. If it could use all of it, an
// overloaded node would give every turn to a handshake that is about to time out, and complete none.
func (s *Server) awaitHandshakeTurn(ctx context.Context, source Source) (release func(), err error) {
	limit := s.cfg.HandshakeTimeout / 2
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errNoTurn)
	defer cancel()
	release, err = s.handshakes.Acquire(ctx, source.QuotaKey())
	if errors.Is(err, errNoTurn) {
		s.metrics.refused.Inc()
		if ok, dropped := s.refusedHandshakes.Allow(time.Now()); ok {
			s.log.Warn("too many TLS handshakes are waiting, refusing some; if this lasts, give the node more processors",
				"waited", limit, "client", source, "unlogged_before", dropped)
		}
	}
	return release, err
}
