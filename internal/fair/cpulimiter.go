// Package fair keeps expensive work to a part of the processors.
package fair

import (
	"context"
	"sync/atomic"
	"time"
)

// CPULimiter limits expensive work to a part of the processors. Each place does one piece of
// work at a time, in the order of arrival.
//
// While more than maxWaiting pieces wait, a place rests after its work, for as long as it has
// worked. If twice as many wait, the rest is twice as long, and so on up to longestRest times.
//
// Safe for concurrent use. It has no goroutine.
type CPULimiter struct {
	places     chan struct{}
	maxWaiting int64
	waiting    atomic.Int64
}

const longestRest = 16

// NewCPULimiter returns a share with this number of places. Both values are at least 1.
func NewCPULimiter(places, maxWaiting int) *CPULimiter {
	return &CPULimiter{places: make(chan struct{}, max(1, places)), maxWaiting: int64(max(1, maxWaiting))}
}

// Do runs work in its turn. If ctx ends first, Do returns its cause.
func (s *CPULimiter) Do(ctx context.Context, work func()) error {
	s.waiting.Add(1)
	select {
	case s.places <- struct{}{}:
		s.waiting.Add(-1)
	case <-ctx.Done():
		s.waiting.Add(-1)
		return context.Cause(ctx)
	}
	began := time.Now()
	defer func() {
		rest := s.rest(time.Since(began))
		if rest == 0 {
			<-s.places
			return
		}
		time.AfterFunc(rest, func() { <-s.places })
	}()
	work()
	return nil
}

// rest returns how long a place rests after it has worked for this time.
func (s *CPULimiter) rest(worked time.Duration) time.Duration {
	n := s.waiting.Load()
	if n <= s.maxWaiting {
		return 0
	}
	return worked * time.Duration(min(n/s.maxWaiting, longestRest))
}

// Waiting returns how many pieces of work wait.
func (s *CPULimiter) Waiting() int { return int(s.waiting.Load()) }
