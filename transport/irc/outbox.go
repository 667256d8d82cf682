package irc

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/transport"
)

const (
	// holdLimit is how many bytes may wait for a flush.
	holdLimit = 8 << 10
	// softLimit is how many bytes may wait for a client before its commands and messages
	// pause. Messages wait in the mailbox.
	softLimit = 64 << 10
	// hardLimit is how many bytes may wait at all, if the node has memory for them. What others do in the
	// rooms of the client does not pause. So a client that does not read loses its connection.
	hardLimit = 1 << 20
	// writeTimeout is how long a client may take no byte.
	writeTimeout = 30 * time.Second
)

// outbox queues lines for a client. Its goroutine, run, writes them and ends when the queue is
// empty.
type outbox struct {
	nc     net.Conn
	writer transport.TimedWriter // only run uses it

	mu      sync.Mutex
	memory  fair.Account // for the queue, while the client does not read
	buf     []byte
	cut     int           // where in buf a write begins; 0: anywhere
	writing int           // bytes that run has taken from buf and not yet written
	running bool          // run is running
	closed  bool          // add discards lines
	changed chan struct{} // closed when run has written something; nil: nobody waits
}

func newOutbox(nc net.Conn, memory fair.Account) *outbox {
	return &outbox{nc: nc, writer: transport.TimedWriter{Conn: nc, Timeout: writeTimeout}, memory: memory}
}

// add queues lines. It never waits.
func (o *outbox) add(lines []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.queue(lines)
	o.start()
}

// addAlone is add for a line that is not written together with the previous ones.
func (o *outbox) addAlone(line []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.cut = len(o.buf)
	o.queue(line)
	o.start()
}

// hold is add for a caller that calls flush soon. Many messages are one write then, and need no other goroutine.
func (o *outbox) hold(lines []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.queue(lines); len(o.buf) >= holdLimit {
		o.start()
	}
}

// flush writes the queue, unless another goroutine does.
func (o *outbox) flush() {
	o.mu.Lock()
	idle := !o.running
	o.running = true
	o.mu.Unlock()
	if idle {
		o.run()
	}
}

// queue keeps lines, and does not change them. mu is held.
func (o *outbox) queue(lines []byte) {
	if o.closed || len(lines) == 0 {
		return
	}
	if size := len(o.buf) + o.writing + len(lines); size > hardLimit || !o.memory.Cover(size) {
		o.closed = true
		o.nc.Close()
		return
	}
	if o.buf == nil {
		o.buf = slices.Clip(lines)
	} else {
		o.buf = append(o.buf, lines...)
	}
}

// start makes sure that the queue is written. mu is held.
func (o *outbox) start() {
	if !o.running && len(o.buf) > 0 {
		o.running = true
		go o.run()
	}
}

// full returns whether the client has to read before it gets more.
func (o *outbox) full() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.buf)+o.writing >= softLimit
}

// waitingSpace is about how much memory a connection has beside the queue while it waits: a page of
// messages, and lines.
const waitingSpace = 192 << 10

// wait waits until less than softLimit is queued, or until ctx ends. If there is no memory for what waits, the
// connection ends.
func (o *outbox) wait(ctx context.Context) error {
	o.mu.Lock()
	if size := len(o.buf) + o.writing; size >= softLimit && !o.memory.Cover(size+waitingSpace) {
		o.closed = true
		o.nc.Close()
	}
	closed := o.closed
	o.mu.Unlock()
	if closed {
		return net.ErrClosed
	}
	return o.waitFor(ctx, softLimit)
}

func (o *outbox) waitFor(ctx context.Context, limit int) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.buf)+o.writing >= limit && !o.closed {
		if o.changed == nil {
			o.changed = make(chan struct{})
		}
		changed := o.changed
		o.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		o.mu.Lock()
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return ctx.Err()
}

// run writes until the queue is empty or writing fails.
func (o *outbox) run() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for {
		b := o.buf
		if o.buf = nil; o.cut > 0 {
			b, o.buf, o.cut = b[:o.cut], b[o.cut:], 0
		}
		o.writing = len(b)
		for len(b) > 0 && !o.closed {
			o.mu.Unlock()
			n, err := o.writer.Write(b[:min(len(b), softLimit)])
			o.mu.Lock()
			b = b[n:]
			if o.writing = len(b); n == 0 && err != nil {
				o.closed = true
				o.nc.Close()
			}
			o.notify()
		}
		if len(o.buf) == 0 || o.closed {
			o.buf, o.cut, o.writing, o.running = nil, 0, 0, false
			o.memory.Settle(0)
			o.notify()
			return
		}
	}
}

// notify wakes all goroutines in wait. mu is held.
func (o *outbox) notify() {
	if o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
}

// close waits until the queue is written, or until ctx ends.
func (o *outbox) close(ctx context.Context) {
	o.waitFor(ctx, 1) //nolint:errcheck // then the rest is lost
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
}
