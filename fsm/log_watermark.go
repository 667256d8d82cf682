package fsm

import (
	"context"
	"slices"
	"sync"
)

// watermark is a monotonically increasing number, such as a log index. Goroutines can wait until
// it reaches a value.
type watermark struct {
	mu      sync.Mutex
	value   uint64
	err     error // once set, waits for a value that has not been reached fail with it
	waiting []waiter
}

type waiter struct {
	value uint64
	done  chan struct{}
}

func (w *watermark) get() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.value
}

// advance raises the watermark to value, unless it is higher already, and wakes the waiters whose
// value has been reached.
func (w *watermark) advance(value uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.value = max(w.value, value)
	w.wake(func(v uint64) bool { return v <= w.value })
}

// fail makes all current and future waits return err, unless their value has been reached.
func (w *watermark) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = err
	}
	w.wake(func(uint64) bool { return true })
}

func (w *watermark) wake(which func(uint64) bool) {
	w.waiting = slices.DeleteFunc(w.waiting, func(x waiter) bool {
		if !which(x.value) {
			return false
		}
		close(x.done)
		return true
	})
}

// wait blocks until the watermark reaches value. It returns an error if the watermark fails or ctx
// is done first.
func (w *watermark) wait(ctx context.Context, value uint64) error {
	w.mu.Lock()
	if w.value >= value || w.err != nil {
		defer w.mu.Unlock()
		return w.outcome(value)
	}
	x := waiter{value, make(chan struct{})}
	w.waiting = append(w.waiting, x)
	w.mu.Unlock()
	select {
	case <-x.done:
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.outcome(value)
	case <-ctx.Done():
		w.mu.Lock()
		defer w.mu.Unlock()
		w.waiting = slices.DeleteFunc(w.waiting, func(y waiter) bool { return y.done == x.done })
		return context.Cause(ctx)
	}
}

func (w *watermark) outcome(value uint64) error {
	if w.value >= value {
		return nil
	}
	return w.err
}
