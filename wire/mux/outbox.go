package mux

import (
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/wire"
)

const (
	// writeChunk is how many bytes are written under one deadline, so that a slow peer is not
	// disconnected as long as it makes progress.
	writeChunk = 64 << 10
	// maxReusedBuffer is the largest buffer that a connection without a pool reuses.
	maxReusedBuffer = 64 << 10
	// renewEvery is how often a read deadline is extended. Doing it for every frame would be slow.
	renewEvery = time.Second
)

// outbox queues outgoing frames, and batches all that are waiting into one write. To send a frame,
// append it to tail and call writeSoon or writeNow, all with mu held. The queue itself is unbounded:
// callers apply backpressure by checking size first.
//
// A goroutine, run, exists only while there is something to write. waitWritten waits for it.
//
// The connection that owns the outbox guards its own state with mu too, so that each change takes
// only one lock.
type outbox struct {
	nc      net.Conn
	timeout time.Duration // for each chunk
	pool    *wire.Buffers // for buf; nil: the connection keeps its buffers
	start   func()        // the run method, stored so that it is allocated only once
	direct  *nonblocking  // nil: nc has no non-blocking writes

	mu       sync.Mutex
	changed  sync.Cond // signaled when space is freed or the owner's state changes
	buf      []byte    // frames that wait; nil: none
	spare    []byte    // for the next buf, if there is no pool
	current  []byte    // frames that are being written; used by whoever has set writing
	writing  bool      // run or writeNow is writing current
	deadline time.Time // set when closing: the remaining frames must be written by then
	blocked  bool      // the peer is not reading, so the queued bytes are charged to memory
	memory   fair.Account
	err      error // writing has failed, or the connection has closed
}

func (o *outbox) init(nc net.Conn, timeout time.Duration, pool *wire.Buffers) {
	o.nc, o.timeout, o.pool = nc, timeout, pool
	o.start, o.direct = o.run, newNonblocking(nc)
	o.changed.L = &o.mu
}

// size returns how many bytes wait to be written. The caller holds mu.
func (o *outbox) size() int { return len(o.buf) + len(o.current) }

// tail returns the buffer to which the next frame is appended. The caller holds mu.
func (o *outbox) tail() []byte {
	switch {
	case o.buf != nil:
	case o.pool != nil:
		o.buf = o.pool.Get()
	default:
		o.buf, o.spare = o.spare, nil
	}
	return o.buf
}

// writeSoon has run write the queued frames, and starts it if necessary. The caller holds mu.
func (o *outbox) writeSoon() {
	if !o.writing && o.err == nil {
		o.writing = true
		go o.start()
	}
}

// writeNow writes as much as the kernel accepts without blocking, and leaves the rest to run. That
// saves starting a goroutine when no other frame will follow soon. The caller holds mu, which is
// released during the write.
func (o *outbox) writeNow() {
	if o.writing || !o.next() {
		return
	}
	if o.direct != nil {
		b := o.current
		o.mu.Unlock()
		n := o.direct.write(b)
		o.mu.Lock()
		o.advance(n)
		if !o.next() {
			return
		}
	}
	go o.start()
}

// run writes until no frame is left.
func (o *outbox) run() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.next() {
		b, limit := o.current, o.deadline
		o.mu.Unlock()
		err := o.write(b, limit)
		o.mu.Lock()
		if err != nil {
			o.close(err)
			o.nc.Close()
		}
		o.advance(len(b))
		if o.blocked {
			o.blocked = false
			o.memory.Settle(o.size())
		}
	}
}

// block is called before a write that will block. It charges the queued bytes to the memory budget,
// and returns an error if they do not fit.
func (o *outbox) block() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.blocked = true
	if n := o.size(); !o.memory.Cover(n) {
		return fmt.Errorf("the client does not read: %w", o.memory.Err(n))
	}
	return nil
}

// next moves waiting frames to current, if that is empty. It returns false if there is
// nothing to write. The caller holds mu.
func (o *outbox) next() bool {
	switch {
	case o.err != nil:
		o.current = nil
	case len(o.current) == 0 && len(o.buf) > 0:
		o.current, o.buf = o.buf, nil
	}
	was := o.writing
	o.writing = len(o.current) > 0
	if was && !o.writing {
		o.changed.Broadcast()
	}
	return o.writing
}

// write writes b in chunks.
func (o *outbox) write(b []byte, limit time.Time) error {
	for len(b) > 0 {
		n := min(len(b), writeChunk)
		if o.direct != nil {
			if n := o.direct.write(b[:n]); n > 0 {
				b = b[n:]
				continue
			}
		}
		if err := o.block(); err != nil {
			return err
		}
		deadline := time.Now().Add(o.timeout)
		if !limit.IsZero() && limit.Before(deadline) {
			deadline = limit
		}
		if err := o.nc.SetWriteDeadline(deadline); err != nil {
			return err
		}
		if _, err := o.nc.Write(b[:n]); err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

// advance removes n written bytes from current. The caller holds mu.
func (o *outbox) advance(n int) {
	b := o.current
	if o.current = b[n:]; len(o.current) > 0 {
		return // the rest is no longer a whole buffer, so it is not reused
	}
	o.current = nil
	switch {
	case o.pool != nil:
		o.pool.Put(b)
	case cap(b) <= maxReusedBuffer:
		o.spare = b[:0]
	}
	o.changed.Broadcast()
}

// waitWritten waits until no write is in progress. The caller holds mu, which is released
// while it waits.
func (o *outbox) waitWritten() {
	for o.writing {
		o.changed.Wait()
	}
}

// close discards the waiting frames and ends run. It keeps the first err. The caller holds mu.
func (o *outbox) close(err error) {
	if o.err == nil {
		o.err = err
	}
	o.buf, o.spare = nil, nil
	o.changed.Broadcast()
}

// nonblocking writes to a TCP connection without waiting.
type nonblocking struct {
	raw syscall.RawConn
	try func(fd uintptr) bool // the tryWrite method, stored so that it is allocated only once
	b   []byte
	n   int
}

func newNonblocking(nc net.Conn) *nonblocking {
	tcp, ok := nc.(syscall.Conn)
	if !ok || !canTryWrite {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	w := &nonblocking{raw: raw}
	w.try = w.tryWrite
	return w
}

// write writes as much of b as the kernel accepts without blocking, and returns that count. It
// ignores errors, because the blocking write that follows will report them.
func (w *nonblocking) write(b []byte) int {
	w.b, w.n = b, 0
	err := w.raw.Write(w.try)
	w.b = nil
	if err != nil {
		return 0
	}
	return w.n
}
