// Package transport is what the gateways for all protocols share.
//
// A [Server] accepts connections, finds out which [Protocol] each client speaks, and calls
// the protocol's handler. When the server stops, it lets the connections finish.
package transport

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"runtime/debug"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/internal/fair"
)

// Config configures a [Server].
type Config struct {
	// Protocols are the protocols that clients may speak. The first match wins. Required.
	Protocols []Protocol
	// HandshakeTimeout limits the TLS handshake, and the time from a client's first byte until its
	// protocol is known. Default 5 s.
	HandshakeTimeout time.Duration
	// MaxConns is the maximum number of open connections; further ones are closed at once. Each can
	// cost half a MiB in the worst case. Each address also has a quota, which shrinks as the server
	// fills up; see [fair.Quota]. Default 16,384.
	MaxConns int
	// TrustedProxies are the load balancers and proxies that may report a client's address, with the
	// PROXY protocol or with X-Forwarded-For. See [Source].
	TrustedProxies []netip.Prefix
	// SocketBuffer is the size of the kernel's send buffer for each client, in bytes. The receive
	// buffer is a quarter of it. If it is 0, the kernel decides, and may spend megabytes on a client
	// that does not read.
	SocketBuffer int
	// Memory is charged for the bytes in the kernel's socket buffers. If it is nil, there is no limit.
	Memory *fair.Semaphore
	// DrainTimeout is how long handlers may take to finish after the server was stopped.
	// Then the server closes their connections. Default 10 s.
	DrainTimeout time.Duration
	// Logger receives the server's log. If it is nil, nothing is logged.
	Logger *slog.Logger
	// Metrics is where the server registers its metrics. It may be nil.
	Metrics prometheus.Registerer
}

// The defaults of settings that operators can change.
const (
	DefaultMaxConns       = 16384
	DefaultDrainTimeout   = 10 * time.Second
	DefaultCommandTimeout = 5 * time.Second // of all gateways; longer than an election
)

// keepAlive is how long a connection is idle before TCP probes the client, and the pause
// between two probes. Three probes without an answer end the connection.
const keepAlive = 30 * time.Second

// Handler serves one connection until the client ends it. After ctx has ended, the handler
// finishes what it has begun, and returns soon. If the server closes the connection, the
// handler returns at once. The server closes the connection when the handler has returned.
type Handler func(ctx context.Context, nc net.Conn)

// Server accepts connections and serves each in a goroutine of its own.
type Server struct {
	cfg          Config
	log          *slog.Logger
	metrics      metrics
	longestFirst int // length of the longest Protocol.First

	invalidHeaders fair.LogLines // rate limit for warnings about PROXY protocol headers

	handshakes        *fair.Turns   // limits the processor time for TLS handshakes
	refusedHandshakes fair.LogLines // rate limit for warnings about handshakes that got no turn

	mu            sync.Mutex
	conns         map[net.Conn]Source
	connsByKey    map[string]int        // number of connections for each Source.QuotaKey
	refusalLogged time.Time             // when a refusal was last logged
	backlogs      map[net.Conn]*backlog // the connections with bytes in their kernel buffers
	sweeper       *time.Timer           // runs sweep; nil once there are no connections
}

// New returns a server. All its listeners share its limits.
func New(cfg Config) *Server {
	cfg.HandshakeTimeout = cmp.Or(cfg.HandshakeTimeout, 5*time.Second)
	cfg.MaxConns = cmp.Or(cfg.MaxConns, DefaultMaxConns)
	cfg.DrainTimeout = cmp.Or(cfg.DrainTimeout, DefaultDrainTimeout)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	s := &Server{
		cfg: cfg, log: cfg.Logger, metrics: newMetrics(cfg.Metrics), invalidHeaders: fair.LogLines{PerMinute: 6},
		conns: make(map[net.Conn]Source), connsByKey: make(map[string]int), backlogs: make(map[net.Conn]*backlog),
		handshakes: newHandshakeTurns(), refusedHandshakes: fair.LogLines{PerMinute: 6},
	}
	for _, p := range cfg.Protocols {
		s.longestFirst = max(s.longestFirst, len(p.First))
	}
	return s
}

// Serve accepts connections until ctx ends. Then it closes the listener, ends the
// handlers' context, waits until they have returned, and returns nil. If the listener
// fails, Serve does the same and returns the error.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error { return s.ServeOnly(ctx, ln, nil) }

// ServeOnly is like Serve, for a port that is dedicated to the protocol only. If only is nil, each
// connection's protocol is detected among [Config].Protocols.
func (s *Server) ServeOnly(ctx context.Context, ln net.Listener, only *Protocol) error {
	handlers, stopHandlers := context.WithCancel(ctx)
	defer stopHandlers()
	unblock := context.AfterFunc(ctx, func() { ln.Close() })
	defer unblock()
	var running sync.WaitGroup
	err := s.accept(ctx, ln, func(nc net.Conn) {
		running.Add(1)
		go s.serve(handlers, nc, only, &running)
	})
	ln.Close()
	stopHandlers()
	s.drain(&running)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// accept calls start with each connection until ctx ends or the listener is closed.
func (s *Server) accept(ctx context.Context, ln net.Listener, start func(net.Conn)) error {
	const minDelay, maxDelay = 5 * time.Millisecond, time.Second
	delay := minDelay
	for {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			delay = minDelay
			if s.admit(nc) {
				start(nc)
			}
			continue
		case ctx.Err() != nil || errors.Is(err, net.ErrClosed):
			return err
		}
		// Probably the process is out of file descriptors, or the client has already closed the
		// connection. Retry with exponential backoff.
		s.log.Error("cannot accept a connection, retrying", "error", err, "delay", delay)
		select {
		case <-time.After(delay):
			delay = min(2*delay, maxDelay)
		case <-ctx.Done():
		}
	}
}

// admit records a connection, or closes it if there are too many.
func (s *Server) admit(nc net.Conn) bool {
	source := newSource(nc.RemoteAddr(), s.cfg.TrustedProxies)
	if !s.track(nc, source) {
		nc.Close()
		return false
	}
	s.metrics.accepted.Inc()
	s.metrics.open.Inc()
	if err := s.setSocketOptions(nc); err != nil {
		s.log.Debug("cannot set TCP keep-alive and buffers", "client", source, "error", err)
	}
	return true
}

// track counts a connection against the quota of source, and reports whether it fits. If the connection
// was counted for a proxy before, it is moved.
func (s *Server) track(nc net.Conn, source Source) bool {
	s.mu.Lock()
	s.untrack(nc)
	key := source.QuotaKey()
	quota := fair.Quota(key, s.cfg.MaxConns, len(s.conns))
	ok := len(s.conns) < s.cfg.MaxConns && s.connsByKey[key] < quota
	log := !ok && time.Since(s.refusalLogged) > time.Second // rate limit: one line per second
	if log {
		s.refusalLogged = time.Now()
	}
	if ok {
		s.conns[nc] = source
		s.connsByKey[key]++
		s.startSweep()
	}
	s.mu.Unlock()
	if log {
		s.log.Warn("maximum number of connections reached, refusing more",
			"maximum", s.cfg.MaxConns, "for_this_address", quota, "client", source)
	}
	if !ok {
		s.metrics.refused.Inc()
	}
	return ok
}

// untrack removes a connection from the counts, and returns the source that it was counted for. The
// caller holds mu.
func (s *Server) untrack(nc net.Conn) Source {
	source, ok := s.conns[nc]
	if !ok {
		return source
	}
	delete(s.conns, nc)
	s.forgetBacklog(nc)
	key := source.QuotaKey()
	s.connsByKey[key]--
	if s.connsByKey[key] == 0 {
		delete(s.connsByKey, key)
	}
	return source
}

// serve serves a connection. Its stack frame is small, because idle connections keep it.
func (s *Server) serve(ctx context.Context, nc net.Conn, only *Protocol, running *sync.WaitGroup) {
	defer s.finishConn(nc, running)
	if p, conn := s.detectProtocol(ctx, nc, only); p != nil {
		p.Handle(ctx, conn)
	}
}

// finishConn closes and untracks a connection. serve defers it, and it recovers from a panic in the
// handler, so that only that connection ends.
func (s *Server) finishConn(nc net.Conn, running *sync.WaitGroup) {
	problem := recover()
	nc.Close()
	s.mu.Lock()
	source := s.untrack(nc)
	s.mu.Unlock()
	s.metrics.open.Dec()
	if problem != nil {
		s.metrics.panics.Inc()
		s.log.Error("panic while serving a connection", "client", source, "panic", problem, "stack", string(debug.Stack()))
	}
	running.Done()
}

// drain waits until all handlers have returned. After DrainTimeout it closes their connections.
func (s *Server) drain(running *sync.WaitGroup) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		running.Wait()
	}()
	timeout := time.NewTimer(s.cfg.DrainTimeout)
	defer timeout.Stop()
	select {
	case <-done:
		return
	case <-timeout.C:
	}
	s.mu.Lock()
	if n := len(s.conns); n > 0 {
		s.log.Warn("drain timeout reached, closing the remaining connections", "connections", n)
	}
	for nc := range s.conns {
		nc.Close()
	}
	s.mu.Unlock()
	<-done
}

// segmentSize is the maximum TCP segment size for clients, in bytes. On loopback, segments would
// otherwise exceed the receive window that [Config].SocketBuffer leaves, and Linux would send only
// every 200 ms. Real networks have smaller segments anyway.
const segmentSize = 16 << 10

// Listen opens a TCP port for [Server.Serve].
func Listen(addr string) (net.Listener, error) {
	lc := net.ListenConfig{Control: limitSegments}
	// Classic clients do not acknowledge messages. The gateway asks the kernel what
	// they have received, which the kernel knows for TCP but not for MPTCP.
	lc.SetMultipathTCP(false)
	return lc.Listen(context.Background(), "tcp", addr)
}

func (s *Server) setSocketOptions(nc net.Conn) error {
	tcp, ok := TCPConn(nc)
	if !ok {
		return nil
	}
	err := tcp.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable: true, Idle: keepAlive, Interval: keepAlive, Count: 3,
	})
	if n := s.cfg.SocketBuffer; n > 0 {
		err = errors.Join(err, tcp.SetReadBuffer(n/4), tcp.SetWriteBuffer(n), limitUnsent(tcp, n/8))
	}
	return err
}

// TCPConn returns the TCP connection that nc is, or wraps, for example with TLS.
func TCPConn(nc net.Conn) (*net.TCPConn, bool) {
	for {
		switch c := nc.(type) {
		case *net.TCPConn:
			return c, true
		case interface{ NetConn() net.Conn }:
			nc = c.NetConn()
		default:
			return nil, false
		}
	}
}
