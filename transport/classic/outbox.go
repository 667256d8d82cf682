package classic

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/wire"
)

// chunkSize is how many bytes are written before the write deadline is renewed and progress is reported.
const chunkSize = 4 << 10

// mark records where a message ends in the outbox, and what is needed to acknowledge it.
type mark struct {
	end           int            // offset of the next byte in the outbox's buffer
	svc           parley.Service // with the user's rights
	user          string
	id            parley.MessageID
	incarnation   parley.Incarnation // of the user
	answersBefore uint64             // number of answers that were queued before the message
}

// outbox queues frames for a client. Its goroutine, run, writes them and ends when the queue
// is empty.
type outbox struct {
	nc      net.Conn
	timeout time.Duration // for writing one chunk
	limit   int           // maximum number of bytes in the queue
	memory  fair.Account  // pays for the queued bytes
	// written is called by run after a write, with the messages that are now written, and
	// the offset of the next byte.
	written func(marks []mark, offset int)
	// failed is called by run if writing fails.
	failed func(error)

	mu      sync.Mutex
	buf     []byte
	marks   []mark        // of the messages in buf
	writing int           // bytes that run has taken from buf and not yet written
	running bool          // run is running
	closed  bool          // add returns an error
	broken  bool          // writing has failed; add discards frames
	changed chan struct{} // closed when there is more space or run has ended; nil if nobody waits
}

var errOutboxClosed = errors.New("connection is closing")

// add queues frames, and blocks while the queue is full. If the frames are a message, m identifies it.
// The caller must not use the slice again.
func (o *outbox) add(ctx context.Context, frames []byte, m *mark) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for {
		switch size := len(o.buf) + o.writing; {
		case o.closed:
			return errOutboxClosed
		case ctx.Err() != nil:
			return ctx.Err()
		case o.broken:
			return nil
		case size == 0 || size+len(frames) <= o.limit && o.memory.Cover(size+len(frames)):
			if o.buf == nil {
				o.buf = frames
			} else {
				o.buf = append(o.buf, frames...)
			}
			if m != nil {
				m.end = len(o.buf)
				o.marks = append(o.marks, *m)
			}
			if !o.running {
				o.running = true
				go o.run()
			}
			return nil
		}
		o.wait(ctx.Done())
	}
}

// wait waits until there is more space, run has ended, or stop is closed. The caller holds
// mu, which is unlocked during the wait.
func (o *outbox) wait(stop <-chan struct{}) {
	if o.changed == nil {
		o.changed = make(chan struct{})
	}
	changed := o.changed
	o.mu.Unlock()
	select {
	case <-changed:
	case <-stop:
	}
	o.mu.Lock()
}

// notify wakes all goroutines in wait. The caller holds mu.
func (o *outbox) notify() {
	if o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
}

// close waits until the queue is written, or writing has failed. After it, add returns an error.
func (o *outbox) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
	for o.running {
		o.wait(nil)
	}
}

// run writes until the queue is empty or writing fails.
func (o *outbox) run() {
	for {
		b, marks, err := o.take()
		if err == nil {
			if b == nil {
				return
			}
			err = o.write(b, marks)
		}
		if err != nil {
			o.fail(err)
			return
		}
	}
}

// take returns the queue and empties it. If it is empty already, run must end.
func (o *outbox) take() ([]byte, []mark, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	b, marks := o.buf, o.marks
	o.memory.Settle(len(b))
	if !o.memory.Cover(len(b)) { // add accepts a single message without checking the quota
		return nil, nil, fmt.Errorf("no memory for mail that waits: %w", o.memory.Err(len(b)))
	}
	o.buf, o.marks, o.writing = nil, nil, len(b)
	if b == nil {
		o.running = false
		o.notify()
	}
	return b, marks, nil
}

// fail records that writing has failed. From now on, add discards frames and returns no
// error, because commands that the client sent earlier are still carried out.
func (o *outbox) fail(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.broken = true
	o.buf, o.marks, o.writing = nil, nil, 0
	o.memory.Settle(0)
	o.notify()
	o.mu.Unlock()
	o.failed(err)
	o.mu.Lock()
	o.running = false
	o.notify()
}

// write writes frames. marks are the messages in them.
func (o *outbox) write(b []byte, marks []mark) error {
	for offset := 0; offset < len(b); {
		o.nc.SetWriteDeadline(time.Now().Add(o.timeout))
		n, err := o.writeChunk(b, offset)
		offset += n
		done := 0
		for done < len(marks) && marks[done].end <= offset {
			done++
		}
		if done > 0 {
			o.written(marks[:done], offset)
			marks = marks[done:]
		}
		o.mu.Lock()
		o.writing -= n
		o.notify()
		o.mu.Unlock()
		if err != nil && (n == 0 || !errors.Is(err, os.ErrDeadlineExceeded)) {
			return err
		}
	}
	return nil
}

// writeChunk writes frames of b one by one, from offset on, until it has written a chunk.
func (o *outbox) writeChunk(b []byte, offset int) (n int, err error) {
	for err == nil && n < chunkSize && offset+n < len(b) {
		at := offset + n
		end := at - at%wire.ClassicFrame + wire.ClassicFrame // after a timeout, at can be inside a frame
		var written int
		written, err = writeFrame(o.nc, b[at:end])
		n += written
	}
	return n, err
}
