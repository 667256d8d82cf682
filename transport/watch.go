package transport

import (
	"context"
	"iter"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// Retry calls f with exponential backoff until it succeeds, its error is not retryable, or ctx ends.
// It returns the last error. If ctx allows stale reads, it makes only one attempt: such a client wants to
// hear at once why this node has no answer.
func Retry(ctx context.Context, f func() error) error {
	if parley.StaleReadsOf(ctx) != nil {
		return f()
	}
	for n := 0; ; n++ {
		err := f()
		if err == nil || !parley.CodeOf(err).Retryable() || !pause.For(ctx, backoff(n)) {
			return err
		}
	}
}

// backoff returns the delay before retry n+1.
func backoff(n int) time.Duration { return pause.Backoff(n, 5*time.Millisecond, 320*time.Millisecond) }

// Watch is like [parley.Service.Watch], but resumes after the last message when the watch is
// interrupted, for example by a change of leader.
func Watch(ctx context.Context, svc parley.Service, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		watchCtx := ctx
		for r := (Resumption{After: after}); ; {
			var end error = parley.Errorf(parley.CodeInterrupted, "the watch ended without a reason")
			for m, err := range svc.Watch(watchCtx, user, r.After) {
				if err != nil {
					end = err
					break
				}
				if !yield(m, nil) {
					return
				}
				r.After = max(r.After, m.ID)
			}
			if !r.Resume(ctx, end) {
				yield(parley.Message{}, end)
				return
			}
			watchCtx = parley.WithResumed(ctx)
		}
	}
}

// Watches is a worker pool for the watches of a gateway. Its few goroutines exist only while there are
// messages. Starting a goroutine for each member of a room would cost more than the delivery itself.
type Watches struct {
	Log *slog.Logger

	mu          sync.Mutex
	first, last *watchTask // intrusive FIFO list, so that a message to a large room allocates nothing
	standby     bool       // a worker has been started, and has not taken a task yet
}

// watchTask is a watch that has messages ready. It is in the queue at most once.
type watchTask struct {
	run  func()
	next *watchTask
}

func (w *Watches) add(t *watchTask) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.first == nil {
		w.first = t
	} else {
		w.last.next = t
	}
	w.last = t
	w.ensureStandby()
}

// ensureStandby starts another worker if tasks are queued and none is on standby, so that a blocked
// watch cannot stall the queue. The new worker runs only when a processor is free, which keeps the pool
// small. The caller holds mu.
func (w *Watches) ensureStandby() {
	if w.first != nil && !w.standby {
		w.standby = true
		go w.run()
	}
}

func (w *Watches) run() {
	w.mu.Lock()
	w.standby = false
	for w.first != nil {
		t := w.first
		w.first, t.next = t.next, nil
		w.ensureStandby()
		w.mu.Unlock()
		t.run()
		w.mu.Lock()
	}
	w.mu.Unlock()
}

// Subscribe is like [parley.Service.Watch] with a callback, and returns at once. show is called with
// everything that Watch would yield. It may block, and its calls never overlap. flush, if not nil, is
// called when no further message is ready. It may block too, but later calls do not wait for it.
//
// The watch ends when show returns false, or has been called with an error. If show panics, the panic
// is logged and show is called with an error, so that one message cannot crash the node.
func (w *Watches) Subscribe(
	ctx context.Context, svc parley.Service, user string, after parley.MessageID,
	show func(parley.Message, error) bool, flush func(),
) {
	ctx, cancel := context.WithCancel(ctx)
	var next parley.Next
	showAll := func() {
		defer func() {
			if p := recover(); p != nil {
				w.Log.Error("panic while showing a message", "user", user, "panic", p, "stack", string(debug.Stack()))
				show(parley.Message{}, parley.Errorf(parley.CodeUnsupported, "a bug in the node: it cannot show a message"))
				cancel()
			}
		}()
		for {
			m, ok, err := next()
			if !ok && err == nil {
				break
			}
			if !show(m, err) || err != nil {
				cancel()
				break
			}
		}
		if flush != nil {
			flush()
		}
	}
	t := &watchTask{run: showAll}
	go func() {
		next = parley.Subscribe(ctx, svc, user, after, func() { w.add(t) })
		showAll()
	}()
}

// Resumption tracks the progress of a watch, so that it can be resumed after an interruption. Only
// gateways that use [Watches] need it, together with [parley.WithResumed]; [Watch] resumes by itself.
type Resumption struct {
	After parley.MessageID // the last message received

	resumed  parley.MessageID // the value of After when the watch was last resumed
	failures int              // resumptions in a row that brought no message
}

// Resume reports whether a watch that ended with err can be resumed. Before it returns true, it waits
// with exponential backoff.
func (r *Resumption) Resume(ctx context.Context, err error) bool {
	if r.After != r.resumed {
		r.resumed, r.failures = r.After, 0
	}
	r.failures++
	return ctx.Err() == nil && parley.CodeOf(err).Retryable() && pause.For(ctx, backoff(r.failures-1))
}
