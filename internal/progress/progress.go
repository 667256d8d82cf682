// Package progress limits transfers by their progress instead of their duration, which depends on the
// size and on the network.
//
// The code that moves the bytes calls [Report]. Through the context, the report reaches all callers
// that wait for the transfer.
package progress

import (
	"context"
	"fmt"
	"io"
	"time"
)

type observerKey struct{}

// WithObserver returns a context for which [Report] calls observe, and also the observers of ctx.
// observe must not block. It can be called concurrently, and after the context is done.
func WithObserver(ctx context.Context, observe func()) context.Context {
	return context.WithValue(ctx, observerKey{}, func() {
		observe()
		Report(ctx)
	})
}

// Report says that the work of ctx has made progress.
func Report(ctx context.Context) {
	if observe, ok := ctx.Value(observerKey{}).(func()); ok {
		observe()
	}
}

// WithTimeout returns a context that is canceled once there has been no [Report] for timeout.
func WithTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(timeout, func() { cancel(fmt.Errorf("no progress for %v", timeout)) })
	return WithObserver(ctx, func() { timer.Reset(timeout) }), func() {
		timer.Stop()
		cancel(nil)
	}
}

// Step is how many bytes a [NewReader] must get within each timeout. If any byte counted as progress,
// a client could hold its resources forever at almost no cost.
const Step = 40 << 10

// NewReader returns a reader for a request body of any length, which must arrive at a minimum rate of
// [Step] bytes in each timeout. setDeadline sets the read deadline of r. The deadline is cleared at
// the end of the body, because the answer may take longer.
func NewReader(r io.Reader, setDeadline func(time.Time) error, timeout time.Duration) io.Reader {
	return &reader{r: r, setDeadline: setDeadline, timeout: timeout}
}

type reader struct {
	r           io.Reader
	setDeadline func(time.Time) error
	timeout     time.Duration
	due         int // bytes to read before the deadline is extended again
}

func (r *reader) Read(b []byte) (int, error) {
	if r.due <= 0 {
		r.due = Step
		_ = r.setDeadline(time.Now().Add(r.timeout)) // the connection is closed, so Read fails
	}
	n, err := r.r.Read(b)
	r.due -= n
	if err == io.EOF {
		_ = r.setDeadline(time.Time{}) // as above
	}
	return n, err
}
