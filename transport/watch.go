package transport

import (
	"context"
	"iter"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// Retry calls f until it succeeds. It gives up when waiting cannot help, or when ctx ends,
// and returns the last error.
func Retry(ctx context.Context, f func() error) error {
	for n := 0; ; n++ {
		err := f()
		if err == nil || !parley.CodeOf(err).Retryable() || !pause.For(ctx, backoff(n)) {
			return err
		}
	}
}

// backoff returns the delay before retry n+1.
func backoff(n int) time.Duration { return pause.Backoff(n, 5*time.Millisecond, 320*time.Millisecond) }

// Watch is [parley.Service.Watch], but it goes on after the last message when the watch is
// interrupted, for example because the leader has changed.
func Watch(ctx context.Context, svc parley.Service, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		for r := (Resumption{After: after}); ; {
			var end error = parley.Errorf(parley.CodeInterrupted, "the watch ended without a reason")
			for m, err := range svc.Watch(ctx, user, r.After) {
				if err != nil {
					end = err
					break
				}
				if !yield(m, nil) {
					return
				}
				r.After = m.ID
			}
			if !r.Resume(ctx, end) {
				yield(parley.Message{}, end)
				return
			}
		}
	}
}

// Watches runs the watches of a gateway. They take turns on a few goroutines, which exist only while there are
// messages. A new goroutine for each member of a room would cost more than the rest of the work.
type Watches struct {
	Log *slog.Logger

	mu          sync.Mutex
	first, last *watchTask // a queue that needs no allocations, so a large room causes no garbage
	standby     bool       // a goroutine has started, and has taken nothing from the queue yet
}

// watchTask is a watch in the queue. It is there at most once.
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

// ensureStandby makes sure that the queue does not wait for a watch that blocks. The spare goroutine runs only when
// a processor is free. mu is held.
func (w *Watches) ensureStandby() {
	if w.first != nil && !w.standby {
		w.standby = true
		go w.run()
	}
}

func (w *Watches) run() {
	w.mu.Lock()
	for w.standby = false; w.first != nil; w.mu.Lock() {
		t := w.first
		w.first, t.next = t.next, nil
		w.ensureStandby()
		w.mu.Unlock()
		t.run()
	}
	w.mu.Unlock()
}

// Subscribe is [parley.Service.Watch] with a callback, and returns at once. show is called with everything that
// Watch would yield. It may block, and calls never overlap. flush, unless it is nil, is called when no further
// message is ready. It may block, too, but the next calls do not wait for it.
//
// The watch ends when show returns false, or after the call of show with an error. If show panics, the
// panic is logged, and show is called with an error. So one message cannot end the node.
func (w *Watches) Subscribe(ctx context.Context, svc parley.Service, user string, after parley.MessageID, show func(parley.Message, error) bool, flush func()) {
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

// Resumption remembers how far a watch has come, to resume it after an interruption.
// [Watch] does all that is needed, unless a gateway uses [Watches].
type Resumption struct {
	After parley.MessageID // the last message

	resumed  parley.MessageID // After, when the watch was last resumed
	failures int              // resumptions in a row that brought no message
}

// Resume reports whether a watch that ended with err can be resumed. It waits before it
// returns true, longer after each failure.
func (r *Resumption) Resume(ctx context.Context, err error) bool {
	if r.After != r.resumed {
		r.resumed, r.failures = r.After, 0
	}
	r.failures++
	return ctx.Err() == nil && parley.CodeOf(err).Retryable() && pause.For(ctx, backoff(r.failures-1))
}
