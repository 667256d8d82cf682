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
	// holdLimit is how many bytes hold collects before it starts writing without a flush.
	holdLimit = 8 << 10
	// softLimit is the number of queued bytes at which backpressure begins: the client's commands
	// and its watch pause, and new messages stay in the mailbox.
	softLimit = 64 << 10
	// hardLimit is the number of queued bytes above which the connection is closed. Lines caused by
	// other users, such as JOINs, cannot be paused, so a client that does not read gets there.
	hardLimit = 1 << 20
	// writeTimeout is how long a write may make no progress before the connection is closed.
	writeTimeout = 30 * time.Second
)

// outbox queues lines for a client. Its goroutine, run, writes them and ends when the queue is
// empty.
type outbox struct {
	nc     net.Conn
	writer transport.TimedWriter // only run uses it

	mu      sync.Mutex
	memory  fair.Account // pays for the queued bytes
	buf     []byte
	cut     int           // offset in buf at which a new write must begin; 0 if there is none
	writing int           // bytes that run has taken from buf and not yet written
	running bool          // run is running
	closed  bool          // add discards lines
	changed chan struct{} // closed when run has made progress; nil if nobody waits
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

// addAlone is like add, but the line is not combined with earlier ones in a single write.
func (o *outbox) addAlone(line []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.cut = len(o.buf)
	o.queue(line)
	o.start()
}

// hold is like add, but leaves the writing to a flush, which the caller must call soon. This batches
// many messages into one write, without starting a goroutine.
func (o *outbox) hold(lines []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.queue(lines)
	if len(o.buf) >= holdLimit {
		o.start()
	}
}

// flush writes the queue on the calling goroutine, unless another goroutine is writing already.
func (o *outbox) flush() {
	o.mu.Lock()
	idle := !o.running
	o.running = true
	o.mu.Unlock()
	if idle {
		o.run()
	}
}

// queue appends lines to the buffer, or closes the connection if they do not fit. It may retain the
// slice, which other clients share, but never modifies it. The caller holds mu.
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

// start starts the writing goroutine if it is needed. The caller holds mu.
func (o *outbox) start() {
	if !o.running && len(o.buf) > 0 {
		o.running = true
		go o.run()
	}
}

// full reports whether the queue has reached softLimit.
func (o *outbox) full() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.buf)+o.writing >= softLimit
}

// waitingSpace estimates the memory that a connection holds besides its queue while it is blocked in
// wait: a page of messages, and their lines.
const waitingSpace = 192 << 10

// wait blocks until less than softLimit is queued, or until ctx ends. It closes the connection if the
// client's memory quota cannot cover the wait.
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
		o.buf = nil
		if o.cut > 0 {
			b, o.buf = b[:o.cut], b[o.cut:]
			o.cut = 0
		}
		o.writing = len(b)
		for len(b) > 0 && !o.closed {
			o.mu.Unlock()
			n, err := o.writer.Write(b[:min(len(b), softLimit)])
			o.mu.Lock()
			b = b[n:]
			o.writing = len(b)
			if n == 0 && err != nil {
				o.closed = true
				o.nc.Close()
			}
			o.notify()
		}
		if len(o.buf) == 0 || o.closed {
			o.buf, o.cut = nil, 0
			o.writing, o.running = 0, false
			o.memory.Settle(0)
			o.notify()
			return
		}
	}
}

// notify wakes all goroutines in waitFor. The caller holds mu.
func (o *outbox) notify() {
	if o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
}

// close waits until the queue is written, or until ctx ends.
func (o *outbox) close(ctx context.Context) {
	_ = o.waitFor(ctx, 1) // then the rest is lost
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
}
