// Package fair has the quotas, rate limits and fair queues that keep one client from using up a
// node's memory, CPU or slots for pending work.
package fair

import (
	"context"
	"sync/atomic"
	"time"
)

// CPULimiter limits expensive work to a part of the processors. It has a fixed number of slots, each
// of which runs one job at a time, in the order of arrival.
//
// Under overload it also lowers the duty cycle. While more than maxWaiting jobs wait, a slot rests
// after each job for as long as the job took. If twice as many wait, it rests twice as long, and so
// on up to a factor of longestRest.
//
// Safe for concurrent use. It has no goroutine.
type CPULimiter struct {
	slots      chan struct{}
	maxWaiting int64
	waiting    atomic.Int64
}

const longestRest = 16

// NewCPULimiter returns a limiter with this number of slots. Arguments below 1 count as 1.
func NewCPULimiter(slots, maxWaiting int) *CPULimiter {
	return &CPULimiter{slots: make(chan struct{}, max(1, slots)), maxWaiting: int64(max(1, maxWaiting))}
}

// Do waits for a slot and runs work. If ctx is done first, Do returns its cause.
func (s *CPULimiter) Do(ctx context.Context, work func()) error {
	release, err := s.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	work()
	return nil
}

// acquire waits for a slot. The time until release counts as work.
func (s *CPULimiter) acquire(ctx context.Context) (release func(), err error) {
	s.waiting.Add(1)
	defer s.waiting.Add(-1)
	select {
	case s.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	began := time.Now()
	return func() {
		rest := s.rest(time.Since(began))
		if rest == 0 {
			<-s.slots
			return
		}
		time.AfterFunc(rest, func() { <-s.slots })
	}, nil
}

// rest returns how long a slot stays idle after a job of this duration.
func (s *CPULimiter) rest(worked time.Duration) time.Duration {
	n := s.waiting.Load()
	if n <= s.maxWaiting {
		return 0
	}
	return worked * time.Duration(min(n/s.maxWaiting, longestRest))
}

// Waiting returns the number of jobs that wait for a slot.
func (s *CPULimiter) Waiting() int { return int(s.waiting.Load()) }
