package classic

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/wire"
)

// conn serves one classic connection.
//
// The handler's goroutine reads frames and runs their commands, one after the other. At its
// end it waits for the other goroutines, which run only while they have something to do:
//   - mailWatcher.deliver queues new messages. It runs on the gateway's shared goroutines.
//   - outbox.run writes to the client.
//   - acks.run acknowledges the mail that the client has received.
type conn struct {
	g       *Gateway
	nc      net.Conn
	in      *reader
	out     *outbox
	acks    *acks
	svc     parley.Service  // for an anonymous client
	session *parley.Session // for commands without a login
	mail    *mailWatcher    // of the last connected user, or nil; it may have ended, so use connected
	// queued holds the last message queued for each user who was connected earlier. If that user
	// connects again, these messages are not repeated, even if their acknowledgement is still pending.
	queued map[parley.Incarnation]parley.MessageID

	answers   atomic.Uint64 // number of answers so far, including one that is being queued
	refusals  fair.Refusals // slows down a client that keeps trying forbidden things
	deadlines *deadlines
	cancel    context.CancelFunc // ends all work
	stopDrain func() bool        // unregisters the callback for the server's drain
}

const (
	// closeTimeout is how long a closing connection waits for the client to receive its
	// last frames.
	closeTimeout = time.Second
	// maxQueued is the maximum number of users in conn.queued.
	maxQueued = 64
)

func newConn(g *Gateway, nc net.Conn) *conn {
	who := transport.SourceOf(nc.RemoteAddr()).QuotaKey()
	svc := g.cfg.Service(who)
	c := &conn{
		g: g, nc: nc, svc: svc, session: parley.NewSession(svc),
		deadlines: &deadlines{nc: nc, rest: g.cfg.FrameTimeout},
	}
	c.in = newReader(wire.NewInput(nc, &g.buffers), c.deadlines.waiting)
	c.acks = &acks{
		log: g.log, metrics: &g.metrics, probe: newProbe(nc),
		timeout: g.cfg.CommandTimeout, stall: g.cfg.IdleTimeout, stalled: func() { nc.Close() },
	}
	_, c.acks.exact = nc.(syscall.Conn) // without TLS
	if transport.SourceOf(nc.RemoteAddr()).Proxied() {
		c.acks.proxied = &g.passive
	}
	c.out = &outbox{
		nc:      nc,
		timeout: g.cfg.WriteTimeout,
		limit:   g.cfg.Buffered,
		memory:  fair.Account{Budget: g.cfg.Memory, Who: who},
	}
	return c
}

// serve serves the connection until the client closes it, a limit is reached, or drain
// ends. Its stack frame is small, because idle connections keep it.
func (c *conn) serve(drain context.Context) {
	ctx := c.begin(drain)
	defer c.release()
	err := c.runCommands(ctx, drain)
	c.end(drain, err)
}

// begin wires up the parts of c, and returns the context for commands and mail. That context outlives
// drain, so that a pending command can finish.
func (c *conn) begin(drain context.Context) context.Context {
	ctx, cancel := context.WithCancel(context.WithoutCancel(drain))
	c.cancel = cancel
	c.stopDrain = context.AfterFunc(drain, c.deadlines.drain)
	c.out.written = func(marks []mark, offset int) { c.acks.written(ctx, marks, offset) }
	c.out.failed = func(err error) {
		c.g.log.Debug("cannot write to the client", "client", transport.SourceOf(c.nc.RemoteAddr()), "error", err)
		if errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
			// The client has closed the connection, but its last commands may still be unread. Give them one
			// command timeout in total: creating a user can wait a long time for the password hash.
			time.AfterFunc(c.g.cfg.CommandTimeout, cancel)
			return
		}
		c.nc.Close() // reading ends too
		cancel()
	}
	return ctx
}

// end stops all parts of c and closes the connection. err is why reading has ended.
func (c *conn) end(drain context.Context, err error) {
	if !errors.Is(err, io.EOF) && drain.Err() == nil {
		c.g.log.Debug("classic connection ended", "client", transport.SourceOf(c.nc.RemoteAddr()), "error", err)
	}
	c.disconnect()
	c.out.close()
	c.acks.close()
	c.close(drain)
}

// release is deferred by serve, so that it runs after a panic too.
func (c *conn) release() {
	c.cancel()
	c.stopDrain()
}

// runCommands runs commands until reading fails or drain ends, and returns the reason.
func (c *conn) runCommands(ctx, drain context.Context) error {
	for {
		err := c.in.wait()
		if err == nil {
			err = c.next(ctx, drain)
		}
		if err != nil {
			return err
		}
	}
}

// next reads a frame and runs its command.
func (c *conn) next(ctx, drain context.Context) error {
	pause.For(drain, c.refusals.Delay())
	frame, err := c.in.next()
	waited := c.deadlines.waited()
	switch {
	case drain.Err() != nil:
		// The drain interrupts the read with a deadline, which can make half a frame look complete.
		return drain.Err()
	case err == nil:
		if waited { // otherwise the client has sent the command without reading the last answer
			c.acks.commandReceived(ctx, c.answers.Load())
		}
		return c.command(ctx, frame)
	case errors.Is(err, wire.ErrClassic):
		return c.reply(ctx, answerNotOK)
	}
	return err
}

// close closes the connection when the client has received all frames, or after
// closeTimeout. Then it acknowledges the mail that was received.
func (c *conn) close(drain context.Context) {
	timeout := c.g.cfg.CommandTimeout
	if drain.Err() != nil {
		timeout = min(timeout, closeTimeout)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(drain), closeTimeout+timeout)
	defer cancel()
	c.acks.waitReceived(ctx, closeTimeout)
	wire.HangUp(c.nc)
	c.acks.acknowledge(ctx)
}

// withCommandTimeout returns a context with the timeout of one command.
func (c *conn) withCommandTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, c.g.cfg.CommandTimeout)
}

// get returns the answer to a query. It retries until CommandTimeout.
func (c *conn) get(ctx context.Context, q parley.Query) (r parley.Result, err error) {
	ctx, cancel := c.withCommandTimeout(ctx)
	defer cancel()
	err = transport.Retry(ctx, func() error {
		r, err = c.service().Get(ctx, q)
		return err
	})
	c.refusals.Count(err == nil && r.Code.Forbidden())
	return r, err
}

// service returns the service of the connected user, or the one for clients without a login.
func (c *conn) service() parley.Service {
	if m := c.connected(); m != nil {
		return m.svc
	}
	return c.svc
}

// reply queues an answer without arguments.
func (c *conn) reply(ctx context.Context, answer string) error {
	return c.addAnswer(ctx, wire.AppendClassic(nil, answer, ""))
}

// addAnswer queues the frames of an answer.
func (c *conn) addAnswer(ctx context.Context, frames []byte) error {
	c.answers.Add(1)
	return c.out.add(ctx, frames, nil)
}

// connected returns the mailWatcher of the connected user. It returns nil if no user is connected, the
// user was deleted, or the login has ended.
func (c *conn) connected() *mailWatcher {
	if c.mail != nil {
		select {
		case <-c.mail.ended:
			return nil
		default:
		}
	}
	return c.mail
}

// disconnect stops the mail of the connected user, if any. The network connection stays open.
func (c *conn) disconnect() {
	if c.mail != nil {
		c.mail.stop()
		<-c.mail.ended
		if len(c.queued) >= maxQueued {
			c.queued = nil
		}
		if c.queued == nil {
			c.queued = make(map[parley.Incarnation]parley.MessageID)
		}
		c.queued[c.mail.incarnation] = max(c.queued[c.mail.incarnation], c.mail.watched.After)
		c.mail = nil
	}
}
