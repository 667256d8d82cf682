// Package pause has helpers for waiting: a cancelable sleep, exponential backoff with jitter, and a
// non-blocking wake-up.
package pause

import (
	"context"
	"math/rand/v2"
	"time"
)

// For sleeps for d, or until ctx is done. It reports whether ctx is still live.
func For(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// Notify wakes the goroutine that receives from ch, which must have a buffer of one. It never blocks.
func Notify(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default: // notified before
	}
}

// Backoff returns the exponential backoff after failure n, counted from 0. The delay doubles with
// each failure, from shortest up to longest, and then gets [Jitter].
func Backoff(n int, shortest, longest time.Duration) time.Duration {
	d := shortest
	for ; n > 0 && d < longest; n-- {
		d *= 2
	}
	return Jitter(min(d, longest))
}

// Jitter returns a random time between half of d and d, so that many clients do not retry at
// the same moment.
func Jitter(d time.Duration) time.Duration {
	if d < 2 {
		return max(d, 0)
	}
	return d/2 + rand.N(d/2)
}
