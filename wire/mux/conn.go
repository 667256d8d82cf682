package mux

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/wire"
)

// ConnConfig configures the client's end.
type ConnConfig struct {
	// MaxFrame is the maximum number of bytes in a frame after its length, as in the
	// server's welcome; default 128 KiB.
	MaxFrame int
	// PingEvery is the time between two pings. It must be well below the server's idle
	// timeout; default 30 s.
	PingEvery time.Duration
	// IdleTimeout closes the connection if the server sends nothing for this time, not even
	// a pong; default 90 s.
	IdleTimeout time.Duration
	// WriteTimeout closes the connection if the server takes no data for this time; default
	// 10 s.
	WriteTimeout time.Duration
	// MaxBuffered is how many bytes can wait to be written. Beyond it, Do, Get, Call and
	// Watch fail with CodeOverloaded; default 4 MiB.
	MaxBuffered int
	// OnRedirect is called when another node becomes the leader. The reading goroutine calls
	// it, so it must not block; nil: redirects are ignored.
	OnRedirect func(node, addr string)
}

func (c *ConnConfig) setDefaults() {
	c.MaxFrame = cmp.Or(c.MaxFrame, wire.DefaultMaxFrame)
	c.PingEvery = cmp.Or(c.PingEvery, 30*time.Second)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 90*time.Second)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, 10*time.Second)
	c.MaxBuffered = cmp.Or(c.MaxBuffered, 4<<20)
}

// Conn is the client's end of a framed connection. It is safe for concurrent use.
//
// It has a goroutine that reads and calls the callbacks, and another one that writes while
// there is something to write. Both end with the connection, and Close waits for them. No
// lock is held during a callback.
//
// If the server is slow, calls fail with CodeOverloaded. If the consumer of a watch is slow,
// the server pauses that watch.
type Conn struct {
	cfg  ConnConfig
	nc   net.Conn
	in   *wire.FrameReader
	done chan struct{}

	out outbox

	// Guarded by out.mu.
	hashing   int // pending requests with a password; see expectHashing
	lastID    uint64
	pending   map[uint64]pending
	watches   map[uint64]*clientWatch
	sendErr   error // why no more requests can be sent; nil while they can
	serverErr error // what the server sent before it closed the connection
	closed    bool  // by Close
	err       error // the first reason why the connection has closed
	ping      *time.Timer
}

// pending has the callback for an answer. One of the two is set.
type pending struct {
	result func(parley.Result, error)
	reply  func([]byte, error)
}

func (p pending) fail(err error) {
	if p.reply != nil {
		p.reply(nil, err)
		return
	}
	p.result(parley.Result{}, err)
}

var errClosed = errors.New("connection closed")

// NewConn returns the client's end of nc, after its hello was accepted. br is the reader of
// nc that has read the welcome. The caller must call Close.
func NewConn(nc net.Conn, br wire.Buffer, cfg ConnConfig) *Conn {
	cfg.setDefaults()
	c := &Conn{
		cfg: cfg, nc: nc,
		done:    make(chan struct{}),
		pending: make(map[uint64]pending),
		watches: make(map[uint64]*clientWatch),
	}
	c.in = wire.NewFrameReader(renewingBuffer{br, c}, cfg.MaxFrame)
	c.out.init(nc, cfg.WriteTimeout, nil)
	c.out.mu.Lock()
	c.ping = time.AfterFunc(cfg.PingEvery, c.sendPing)
	c.out.mu.Unlock()
	go c.run()
	return c
}

// Do sends a command and returns at once. Commands of one goroutine arrive in their order.
//
// done is called once, and must not block. The reading goroutine calls it with the answer, or
// with CodeInterrupted if the connection is lost. If the command cannot be sent, done is
// called before Do returns, with CodeOverloaded, CodeShuttingDown or CodeBadRequest.
func (c *Conn) Do(r parley.Request, done func(parley.Result, error)) {
	if hasPassword(r.Command) {
		end, answered := c.expectHashing(), done
		done = func(result parley.Result, err error) {
			end()
			answered(result, err)
		}
	}
	c.out.mu.Lock()
	err := c.checkSend()
	if err == nil {
		start := len(c.out.buf)
		c.lastID++
		c.out.buf, err = wire.AppendDo(c.out.tail(), c.lastID, &r)
		if err = c.finishFrame(start, err); err == nil {
			c.pending[c.lastID] = pending{result: done}
		}
	}
	c.out.mu.Unlock()
	if err != nil {
		done(parley.Result{}, err)
	}
}

// Ask sends a query and returns at once. done is called as by Do.
func (c *Conn) Ask(q parley.Query, done func(parley.Result, error)) {
	if _, err := c.request(&wire.Frame{Kind: wire.KindGet, Query: q}, pending{result: done}); err != nil {
		done(parley.Result{}, err)
	}
}

// Get sends a query and waits for the answer, or until ctx ends.
func (c *Conn) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	return c.ask(ctx, &wire.Frame{Kind: wire.KindGet, Query: q})
}

// ask sends a frame and waits for its result, or until ctx ends. If ctx allows stale reads, so does the frame.
func (c *Conn) ask(ctx context.Context, f *wire.Frame) (parley.Result, error) {
	reads := parley.StaleReadsOf(ctx)
	f.Stale = reads != nil
	type outcome struct {
		result parley.Result
		err    error
	}
	ch := make(chan outcome, 1)
	id, err := c.request(f, pending{
		result: func(r parley.Result, err error) { ch <- outcome{r, err} },
	})
	if err != nil {
		return parley.Result{}, err
	}
	select {
	case o := <-ch:
		if f.Stale && o.result.AsOf != nil {
			reads.Record(*o.result.AsOf)
		}
		return o.result, o.err
	case <-ctx.Done():
		c.forget(id)
		return parley.Result{}, context.Cause(ctx)
	}
}

// Call sends a call between nodes and waits for the reply, or until ctx ends.
func (c *Conn) Call(ctx context.Context, method string, body []byte) ([]byte, error) {
	type outcome struct {
		body []byte
		err  error
	}
	ch := make(chan outcome, 1)
	id, err := c.request(&wire.Frame{Kind: wire.KindCall, Method: method, Body: body}, pending{
		reply: func(body []byte, err error) { ch <- outcome{body, err} },
	})
	if err != nil {
		return nil, err
	}
	select {
	case o := <-ch:
		return o.body, o.err
	case <-ctx.Done():
		c.forget(id)
		return nil, context.Cause(ctx)
	}
}

// Interrupt fails the pending commands and queries with err, in their order, and discards their answers if
// these still arrive. The connection stays open, and calls and watches go on.
func (c *Conn) Interrupt(err error) {
	interrupted := make(map[uint64]pending)
	c.out.mu.Lock()
	for id, p := range c.pending {
		if p.result != nil {
			interrupted[id] = p
			delete(c.pending, id)
		}
	}
	c.out.mu.Unlock()
	failInOrder(interrupted, err)
}

// Done is closed when the connection has closed and all callbacks have returned.
func (c *Conn) Done() <-chan struct{} { return c.done }

// Err returns why the connection has closed. It returns nil before that, and after Close.
func (c *Conn) Err() error {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if c.closed {
		return nil
	}
	return c.err
}

// Close closes the connection and waits for its goroutines. Pending requests fail with
// CodeInterrupted. A callback must not call Close.
func (c *Conn) Close() error {
	c.out.mu.Lock()
	c.closed = c.closed || c.err == nil
	c.out.mu.Unlock()
	c.closeWith(errClosed)
	<-c.done
	return nil
}

// closeWith closes the connection because of err. It does not wait.
func (c *Conn) closeWith(err error) {
	c.out.mu.Lock()
	c.setClosed(err)
	c.out.mu.Unlock()
	c.nc.Close()
}

// setClosed records why the connection closes. The caller holds out.mu.
func (c *Conn) setClosed(err error) {
	if c.err == nil {
		c.err = err
	}
	if c.sendErr == nil {
		c.sendErr = parley.Errorf(parley.CodeShuttingDown, "not sent: %v", c.err)
	}
	c.out.close(c.err)
	c.ping.Stop()
}

// checkSend returns an error if no request can be sent. The caller holds out.mu.
func (c *Conn) checkSend() error {
	if c.sendErr != nil {
		return c.sendErr
	}
	if n := c.out.size(); n >= c.cfg.MaxBuffered {
		return parley.Errorf(parley.CodeOverloaded, "%d bytes wait for the server, limit %d", n, c.cfg.MaxBuffered)
	}
	return nil
}

// finishFrame sends the frame at start of the buffer. If the frame is too large, it is
// removed. err is the error of encoding it. The caller holds out.mu.
func (c *Conn) finishFrame(start int, err error) error {
	const prefix = 4
	if size := len(c.out.buf) - start - prefix; err == nil && size > c.cfg.MaxFrame {
		c.out.buf = c.out.buf[:start]
		return parley.Errorf(parley.CodeBadRequest, "frame of %d bytes, the connection's limit is %d", size, c.cfg.MaxFrame)
	}
	if errors.Is(err, wire.ErrTooLarge) {
		return parley.Errorf(parley.CodeBadRequest, "%v", err)
	}
	if err != nil {
		return parley.Errorf(parley.CodeUnsupported, "%v", err)
	}
	c.out.writeSoon()
	return nil
}

// request sends a frame with a new id, which it returns. p gets the answer.
func (c *Conn) request(f *wire.Frame, p pending) (uint64, error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	err := c.checkSend()
	if err == nil {
		c.lastID++
		f.ID = c.lastID
		err = c.post(f)
	}
	if err != nil {
		return 0, err
	}
	c.pending[f.ID] = p
	return f.ID, nil
}

// post sends a frame. The caller holds out.mu.
func (c *Conn) post(f *wire.Frame) error {
	var err error
	start := len(c.out.buf)
	c.out.buf, err = wire.AppendFrame(c.out.tail(), f)
	return c.finishFrame(start, err)
}

// forget discards the answer to id.
func (c *Conn) forget(id uint64) {
	c.out.mu.Lock()
	delete(c.pending, id)
	c.out.mu.Unlock()
}

func (c *Conn) sendPing() {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if c.err != nil {
		return
	}
	c.lastID++
	_ = c.post(&wire.Frame{Kind: wire.KindPing, ID: c.lastID}) // encoding a ping cannot fail
	c.ping.Reset(c.cfg.PingEvery)
}

// renewDeadline restarts the idle timeout.
func (c *Conn) renewDeadline() error {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	silence := c.cfg.IdleTimeout
	if c.hashing > 0 {
		silence += loginTimeout
	}
	return c.nc.SetReadDeadline(time.Now().Add(silence))
}

// renewingBuffer extends the read deadline on each Read. A [wire.FrameReader] calls Read only for the
// parts of a large frame, and on a slow network each part shows that the server is alive.
type renewingBuffer struct {
	wire.Buffer
	c *Conn
}

func (r renewingBuffer) Read(p []byte) (int, error) {
	if err := r.c.renewDeadline(); err != nil {
		return 0, err
	}
	return r.Buffer.Read(p)
}

// run reads until the connection closes, and cleans up.
func (c *Conn) run() {
	defer close(c.done)
	err := c.read()
	c.out.mu.Lock()
	if c.out.err != nil {
		err = c.out.err // the write error is the root cause
	}
	c.setClosed(err)
	c.out.mu.Unlock()
	c.nc.Close()
	c.out.mu.Lock()
	c.out.waitWritten()
	c.out.mu.Unlock()
	c.failPending()
}

// failPending fails all pending requests and watches, because the connection is lost.
func (c *Conn) failPending() {
	c.out.mu.Lock()
	lost := parley.Errorf(parley.CodeInterrupted, "connection lost: %v", c.err)
	waiting := c.pending
	c.pending = nil
	for _, w := range c.watches {
		w.end(lost)
	}
	c.out.mu.Unlock()
	failInOrder(waiting, lost)
}

func failInOrder(requests map[uint64]pending, err error) {
	for _, id := range slices.Sorted(maps.Keys(requests)) {
		requests[id].fail(err)
	}
}

// read handles frames until reading fails.
func (c *Conn) read() error {
	var f wire.Frame
	var renewed time.Time
	for {
		if !c.in.Ready() {
			if now := time.Now(); now.Sub(renewed) >= min(renewEvery, c.cfg.IdleTimeout/4) {
				renewed = now
				if err := c.renewDeadline(); err != nil {
					return err
				}
			}
		}
		err := c.in.Read(&f)
		switch {
		case errors.Is(err, wire.ErrUnsupported): // an optional frame from a newer server
			continue
		case err == io.EOF:
			return c.closedByServer()
		case err != nil:
			return err
		}
		if err := c.handle(&f); err != nil {
			return err
		}
	}
}

// closedByServer returns why the server has closed the connection.
func (c *Conn) closedByServer() error {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if c.serverErr != nil {
		return c.serverErr
	}
	return errors.New("closed by the server")
}
