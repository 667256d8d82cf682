package classic

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"github.com/parley-chat/parley/wire"
)

// maxGarbage is the maximum number of bytes that are skipped in search of the next frame.
const maxGarbage = 64 << 10

// minBuffer is the minimum size of a reader's buffer.
const minBuffer = 2048

// errTooLong is an error for one bad frame. The next frame can be read.
var errTooLong = fmt.Errorf("%w: longer than %d bytes", wire.ErrClassic, wire.ClassicFrame)

// errGarbage ends a stream that has no frame in maxGarbage bytes.
var errGarbage = errors.New("no classic frame found")

// wait says what a [reader] waits for.
type wait int

const (
	// waitFrame waits for the first byte of a frame. It needs no limit.
	waitFrame wait = iota
	// waitRest waits for the rest of an incomplete frame. next calls waiting with it once for
	// each frame, and fails after a timeout.
	waitRest
	// waitMore waits for more bytes of a frame that may be complete. After a timeout, it is
	// complete. So the timeout should be as short as the gap between two segments.
	waitMore
	// waitLikely is like waitMore, but more bytes are likely. The command needs arguments, or
	// the text ends like half a header.
	waitLikely
)

// limit returns how long to wait; 0 means forever. frame is the limit for waitRest.
func (w wait) limit(frame time.Duration) time.Duration {
	switch w {
	case waitRest:
		return frame
	case waitMore:
		return 2 * time.Millisecond
	case waitLikely:
		return 200 * time.Millisecond
	}
	return 0
}

// reader reads classic frames from a stream. The frames can be padded or not, and
// arrive together or in parts.
type reader struct {
	br wire.Buffer
	// waiting is called before each read that can block, to set the read deadline (see
	// [wait.limit]).
	waiting func(wait)

	padding       int  // bytes of padding still expected after the previous frame
	pads          bool // the client pads its frames, so wait for whole ones
	padsSometimes bool // some frames had no padding, so do not rely on it
}

// newReader reads from br, which must have a buffer of at least 2,048 bytes.
func newReader(br wire.Buffer, waiting func(wait)) *reader {
	if br.Size() < minBuffer {
		panic("classic: buffer too small for classic frames")
	}
	return &reader{br: br, waiting: waiting}
}

// wait waits for the first byte of a frame. next does so too, but needs more stack.
func (r *reader) wait() error {
	if r.br.Buffered() > 0 {
		return nil
	}
	r.waiting(waitFrame)
	_, err := r.br.Peek(1)
	return err
}

// next returns the next frame. io.EOF means that the stream ended between two frames. After
// an error that matches [wire.ErrClassic], the next frame can be read.
func (r *reader) next() (wire.Classic, error) {
	if err := r.skipPadding(); err != nil {
		return wire.Classic{}, err
	}
	restAnnounced := false
	for {
		b, _ := r.br.Peek(min(r.br.Buffered(), window)) // cannot fail: the bytes are buffered
		c := scan(b, r.pads)
		if c.wait == waitFrame {
			return r.take(b, c)
		}
		if c.wait != waitRest || !restAnnounced {
			restAnnounced = restAnnounced || c.wait == waitRest
			r.waiting(c.wait)
		}
		n := len(b)
		_, err := r.br.Peek(n + 1)
		b, _ = r.br.Peek(n) // cannot fail, but the buffer may have moved
		switch {
		case err == nil:
		case !noMoreBytes(err):
			return wire.Classic{}, err
		case c.wait != waitRest:
			return r.take(b, c)
		case r.pads && !closedByClient(err) && len(b) >= wire.ClassicHeader:
			r.pads, r.padsSometimes = false, true // this frame has no padding
		default:
			if err == io.EOF {
				err = io.ErrUnexpectedEOF // within a frame
			}
			return wire.Classic{}, err
		}
	}
}

// noMoreBytes reports whether err means only that no more bytes arrive, now or at all.
func noMoreBytes(err error) bool {
	return closedByClient(err) || errors.Is(err, os.ErrDeadlineExceeded)
}

// closedByClient reports whether the client has closed the connection. If the client has not
// read all answers, its kernel sends a reset.
func closedByClient(err error) bool { return err == io.EOF || errors.Is(err, syscall.ECONNRESET) }

// skipPadding skips the padding before a frame, and waits for its first byte.
func (r *reader) skipPadding() error {
	for {
		if err := r.wait(); err != nil {
			return err
		}
		b, _ := r.br.Peek(r.br.Buffered())
		n := len(b) - len(bytes.TrimLeft(b, "\x00"))
		_, _ = r.br.Discard(n) // it has just been peeked
		r.countPadding(n)
		if n < len(b) {
			r.padding = 0
			return nil
		}
	}
}

// countPadding counts n more bytes of padding after the previous frame.
func (r *reader) countPadding(n int) {
	if r.padding > 0 && n >= r.padding {
		r.pads = !r.padsSometimes
	}
	r.padding = max(0, r.padding-n)
}

// take reads the frame that ends at c.
func (r *reader) take(b []byte, c frameEnd) (wire.Classic, error) {
	if c.tooLong {
		return wire.Classic{}, r.skipGarbage()
	}
	frame, err := wire.ParseClassic(b[:c.text])
	_, _ = r.br.Discard(c.next) // it has just been peeked
	if c.text < c.next {
		r.padding = wire.ClassicFrame - c.text
		r.countPadding(c.next - c.text)
	}
	return frame, err
}

// skipGarbage skips a frame that is too long. The next frame begins after a NUL, or with the
// header that the NUL belongs to.
func (r *reader) skipGarbage() error {
	_, _ = r.br.Discard(wire.ClassicHeader) // it is buffered
	for skipped := 0; skipped < maxGarbage; {
		b, _ := r.br.Peek(r.br.Buffered())
		if end := bytes.IndexByte(b, 0); end >= 0 {
			_, _ = r.br.Discard(end - commandAtEnd(b[:end])) // it has just been peeked
			return errTooLong
		}
		n := max(0, len(b)-wire.ClassicHeader) // the rest may be half a header
		_, _ = r.br.Discard(n)                 // it has just been peeked
		skipped += n
		r.waiting(waitMore)
		if _, err := r.br.Peek(len(b) - n + 1); err != nil {
			_, _ = r.br.Discard(r.br.Buffered()) // it is buffered
			if !noMoreBytes(err) {
				return err
			}
			return errTooLong
		}
	}
	return errGarbage
}
