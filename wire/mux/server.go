package mux

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/wire"
)

// ServerConfig configures the server's end.
type ServerConfig struct {
	// Service returns the service for a client without a login. Required.
	Service func(address string) parley.Service
	// Login returns the service for a client that logs in; nil: logins are refused with
	// CodeUnsupported.
	Login parley.Login
	// Call answers calls between nodes; nil: they are refused with CodeUnsupported.
	Call func(ctx context.Context, method string, body []byte) ([]byte, error)
	// Leadership reports the leader. The client gets a redirect when another node becomes the leader,
	// and an empty redirect while there is none. It is nil between nodes, which need no redirects.
	Leadership parley.Leadership
	// MaxFrame is the maximum number of bytes in a frame after its length; default 128 KiB.
	MaxFrame int
	// IdleTimeout closes the connection if no whole frame arrives for this time, not even a
	// ping; default 90 s.
	IdleTimeout time.Duration
	// WriteTimeout closes the connection if the client takes no data for this time. A drain
	// waits no longer than this for pending commands; default 10 s.
	WriteTimeout time.Duration
	// MaxBuffered is how many bytes may be queued for a slow client. Beyond it, backpressure pauses
	// its watches and the reading of its commands, and a query starts only if there is space for its
	// answer; default 256 KiB.
	MaxBuffered int
	// MaxPending is how many commands, queries and calls of one connection can be pending
	// before reading pauses; default 4,096.
	MaxPending int
	// MaxPendingBytes is how many bytes the pending requests of one connection can have
	// before reading pauses; default 1 MiB.
	MaxPendingBytes int
	// MaxWatches is the maximum number of watches of one connection; default 256.
	MaxWatches int
	// Commands and Queries limit the pending commands and queries of all connections together. A
	// connection stops reading while it waits for a slot; nil: unlimited.
	Commands, Queries *fair.Semaphore
	// Suspended limits the queries of all connections that only wait for other nodes. Such a query has
	// neither a slot of Queries nor space for its answer; see [fair.Suspend]. nil: unlimited.
	Suspended *fair.Semaphore
	// Memory is the budget for large incoming frames and for output that clients do not read, shared
	// by all connections; nil: unlimited.
	Memory *fair.Semaphore
	// Logger gets a line at debug level when a connection ends; nil: no logs.
	Logger *slog.Logger
}

func (c *ServerConfig) setDefaults() {
	c.MaxFrame = cmp.Or(c.MaxFrame, wire.DefaultMaxFrame)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 90*time.Second)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, 10*time.Second)
	c.MaxBuffered = cmp.Or(c.MaxBuffered, 256<<10)
	c.MaxPending = cmp.Or(c.MaxPending, 4096)
	c.MaxPendingBytes = cmp.Or(c.MaxPendingBytes, 1<<20)
	c.MaxWatches = cmp.Or(c.MaxWatches, 256)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
}

const (
	// pageSpace is the space reserved for the answer to a query.
	pageSpace = 64 << 10
	// smallSpace is the space reserved for an answer that is always small.
	smallSpace = 1 << 10
)

// Server serves framed connections. It has what the connections share: the settings, the
// redirector, and memory for reuse.
type Server struct {
	cfg        ServerConfig
	redirector redirector
	commands   sync.Pool // of *command
	buffers    wire.Buffers
	pushes     pushQueue
}

// NewServer returns a server. It needs no Close.
func NewServer(cfg ServerConfig) *Server {
	cfg.setDefaults()
	return &Server{cfg: cfg, redirector: redirector{leadership: cfg.Leadership}}
}

// Config returns the settings, with their defaults filled in.
func (s *Server) Config() ServerConfig { return s.cfg }

// Serve is [Server.Serve] for a single connection, whose client has no address.
func Serve(ctx context.Context, nc net.Conn, br wire.Buffer, cfg ServerConfig) error {
	return NewServer(cfg).Serve(ctx, nc, br, "")
}

// Serve serves a connection whose hello has been accepted. address identifies the client to
// Service and Login.
//
// It returns when the client closes the connection or violates the protocol, or when ctx is done.
// In that last case the connection drains: the client gets CodeShuttingDown, and pending commands
// are still answered for up to WriteTimeout. Serve closes nc and waits for all goroutines of the
// connection. It returns nil if the client closed the connection or ctx is done.
//
// The calling goroutine reads frames and starts commands in the order of their arrival.
// Another goroutine writes while there is something to write. Each query and each call has
// its own goroutine. The watches of all connections share a few.
func (s *Server) Serve(ctx context.Context, nc net.Conn, br wire.Buffer, address string) error {
	c := &serverConn{
		Server: s, nc: nc, address: address,
		svc:       s.cfg.Service(address),
		in:        wire.NewFrameReader(br, s.cfg.MaxFrame),
		spaceTurn: make(chan struct{}, 1),
	}
	c.out.init(nc, s.cfg.WriteTimeout, &s.buffers)
	c.out.memory = fair.Account{Budget: s.cfg.Memory, Who: address}
	c.in.Large = c.beginLarge
	return c.run(ctx)
}

// serverConn is the server's end of one connection.
//
// At most MaxBuffered bytes wait for the client, including the space for the answers to
// running queries. The small answers to pending commands, the errors of suspended queries,
// and one message for each watch, can exceed this.
type serverConn struct {
	*Server
	nc      net.Conn
	address string         // of the client
	svc     parley.Service // for the next requests; only the reading goroutine uses it
	in      *wire.FrameReader
	large   int64 // bytes of cfg.Memory held for the frame that is being read
	out     outbox
	wg      sync.WaitGroup // queries, calls, watches

	serving  context.Context // ends when the drain begins
	refusals fair.Refusals
	// spaceTurn is full while a query waits for space in the output. The others queue here, so that
	// not every change of the output wakes them all.
	spaceTurn chan struct{}

	// Guarded by out.mu.
	reserved reservation             // of all pending requests
	watches  map[uint64]*serverWatch // nil until there is one
	watching int                     // watches of the service, including canceled ones that have not ended
	waiting  []*serverWatch          // watches that are waiting for space in the output
	draining bool                    // no more requests are read
	closed   bool                    // no more frames are queued
}

// reservation is what pending requests hold of a connection's limits.
type reservation struct {
	requests int
	bytes    int // of the requests
	space    int // bytes for their answers
}

var (
	errDraining = errors.New("draining") // reading has ended because the server is shutting down
	errStopping = parley.Errorf(parley.CodeShuttingDown, "this node is shutting down")
)

func (s *serverConn) run(ctx context.Context) error {
	// Pending requests continue after ctx. They are canceled when the connection closes.
	work, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	s.serving = ctx
	if s.cfg.Leadership != nil {
		s.redirector.add(s)
		defer s.redirector.remove(s)
	}
	stop := context.AfterFunc(ctx, s.drain)
	err := s.read(work)
	stop()
	return s.close(err, cancel)
}

// close closes the connection after reading has ended with err. It sends the last frames,
// waits for all goroutines, and returns the result of Serve.
func (s *serverConn) close(err error, cancel context.CancelCauseFunc) error {
	s.closeSending(err)
	cancel(err)
	s.out.mu.Lock()
	s.out.waitWritten()
	writeErr := s.out.err
	s.out.mu.Unlock()
	wire.HangUp(s.nc)
	s.wg.Wait()
	switch {
	case err == errDraining && writeErr != nil:
		err = fmt.Errorf("writing to the client: %w", writeErr)
	case err == errDraining, err == io.EOF:
		err = nil
	}
	s.cfg.Logger.Debug("framed connection ended", "client", s.nc.RemoteAddr(), "error", err)
	return err
}

// drain starts a graceful shutdown of the connection: it stops the reading of new requests.
func (s *serverConn) drain() {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	s.draining = true
	s.nc.SetReadDeadline(time.Unix(1, 0))
	s.out.changed.Broadcast()
}

// renewDeadline sets the read deadline for the next frame. If the connection drains, it
// keeps the deadline that drain has set.
func (s *serverConn) renewDeadline(now time.Time) error {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	if s.draining {
		return errDraining
	}
	return s.nc.SetReadDeadline(now.Add(s.cfg.IdleTimeout))
}

// read handles frames until there is an error. It blocks here rather than in handleAll, so that an
// idle connection's goroutine needs only a small stack.
func (s *serverConn) read(ctx context.Context) error {
	var renewed time.Time
	for {
		now := time.Now()
		if now.Sub(renewed) >= min(renewEvery, s.cfg.IdleTimeout/4) {
			renewed = now
			if err := s.renewDeadline(now); err != nil {
				return err
			}
		}
		err := s.in.Wait()
		if err == nil {
			err = s.handleAll(ctx)
		}
		if err != nil {
			return s.closeReason(err)
		}
	}
}

// handleAll handles the next frame, and those after it that have already arrived.
func (s *serverConn) handleAll(ctx context.Context) error {
	var f wire.Frame
	for more := true; more; more = s.in.Ready() {
		pause.For(s.serving, s.refusals.Delay())
		err := s.in.Read(&f)
		switch {
		case err == nil:
			err = s.handle(ctx, &f)
		case errors.Is(err, wire.ErrUnsupported) && f.ID != 0:
			err = s.refuse(f.ID, parley.Errorf(parley.CodeUnsupported, "%v", err))
		}
		if s.large > 0 {
			s.cfg.Memory.Release(s.address, s.large)
			s.large = 0
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// beginLarge reserves memory for a large frame before it is read, because the client may send it
// slowly, or never finish. It blocks until the budget allows that.
func (s *serverConn) beginLarge(n int) error {
	err := s.cfg.Memory.Acquire(s.serving, s.address, int64(n))
	if err == nil {
		s.large = int64(n)
	}
	return err
}

// closeReason returns the root cause of the read error err, which is often only a side effect of
// a failed write or a drain.
func (s *serverConn) closeReason(err error) error {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	var timeout net.Error
	switch {
	case s.out.err != nil:
		return fmt.Errorf("writing to the client: %w", s.out.err)
	case s.draining:
		return errDraining
	case errors.Is(err, wire.ErrMalformed), errors.Is(err, wire.ErrTooLarge), errors.Is(err, wire.ErrUnsupported):
		return parley.Errorf(parley.CodeBadRequest, "%v", err)
	case errors.As(err, &timeout) && timeout.Timeout():
		return parley.Errorf(parley.CodeInterrupted, "no whole frame within %v", s.cfg.IdleTimeout)
	}
	return err
}

// closeSending queues the last frames. After it, no frame is queued.
func (s *serverConn) closeSending(err error) {
	var reason *parley.Error
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	switch {
	case err == errDraining:
		reason = errStopping
		s.send(wire.AppendError(s.out.tail(), 0, reason))
		s.endWatches(reason)
		s.waitPending()
	case err == io.EOF:
		s.endWatches(nil)
		s.waitPending()
	case errors.As(err, &reason):
		s.send(wire.AppendError(s.out.tail(), 0, reason))
		s.endWatches(reason)
	default:
		s.endWatches(nil)
		s.out.close(err)
	}
	s.closed = true
	s.out.deadline = time.Now().Add(s.cfg.WriteTimeout)
	s.out.changed.Broadcast()
}

// waitPending waits until no request is pending, but not longer than WriteTimeout. The
// caller holds out.mu, which is released while it waits.
func (s *serverConn) waitPending() {
	s.draining = true
	late := false
	timer := time.AfterFunc(s.cfg.WriteTimeout, func() {
		s.out.mu.Lock()
		late = true
		s.out.changed.Broadcast()
		s.out.mu.Unlock()
	})
	defer timer.Stop()
	for s.reserved.requests > 0 && !late && s.out.err == nil {
		s.out.changed.Wait()
	}
}
