package fair

import (
	"container/heap"
	"context"
	"fmt"
	"slices"
	"sync"
)

// Semaphore is a weighted semaphore that is fair among client addresses. It limits what clients use
// at the same time, such as slots for pending work or bytes of memory.
//
// Fairness matters only under contention: of the waiting addresses, the one that would then hold
// the least is served first. Addresses are as in [Quota].
//
// A nil Semaphore has no limit. It has no goroutine. It is safe for concurrent use.
type Semaphore struct {
	size      int64
	what      string // name of the unit, for errors
	hasQuotas bool   // no address may exceed its Quota

	mu        sync.Mutex
	held      int64
	holders   map[string]*holder
	sweepAt   int    // number of holders at which the idle ones are deleted
	waiting   queue  // holders that have waiters, except noAddress
	noAddress holder // all clients without an address
	arrivals  uint64 // number of waiters so far, for first-come-first-served ties
}

// holder is the state of one address: what it holds and what it waits for.
type holder struct {
	who     string
	held    int64
	waiters []*waiter // oldest first
	queued  bool
	index   int // position in the heap
}

// waiter is a blocked call of Acquire for n units.
type waiter struct {
	holder *holder
	n      int64
	number uint64
	ready  func() // called with mu held; must not lock anything
}

// NewSemaphore returns a semaphore for work that the node finishes on its own. One address may take
// all of it while nobody else wants any. what names the unit in errors, such as "pending commands".
func NewSemaphore(size int64, what string) *Semaphore {
	return &Semaphore{size: size, what: what, holders: make(map[string]*holder)}
}

// NewBudget returns a semaphore for resources that a client can hold indefinitely, such as the memory
// of answers that it does not read. Each address is limited to its [Quota], so that something is
// left for the others.
func NewBudget(size int64, what string) *Semaphore {
	s := NewSemaphore(size, what)
	s.hasQuotas = true
	return s
}

// Size returns the total capacity.
func (s *Semaphore) Size() int64 { return s.size }

// Acquire blocks until it can take n units for the address who. If ctx is done first, it returns
// an error that names the limit.
func (s *Semaphore) Acquire(ctx context.Context, who string, n int64) error {
	if s.TryAcquire(who, n) {
		return nil
	}
	ready := make(chan struct{})
	c := s.enqueue(who, n, func() { close(ready) })
	select {
	case <-ready:
		return nil
	case <-ctx.Done():
	}
	if !s.cancel(c) { // it was served at the same moment, too late for the caller
		s.Release(who, n)
	}
	return fmt.Errorf("%w: %w", s.Refusal(who, n), context.Cause(ctx))
}

// TryAcquire takes n units if that is possible without waiting, and reports whether it did.
func (s *Semaphore) TryAcquire(who string, n int64) bool {
	if s == nil {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.holder(who)
	// Waiters go first, except in a budget, where other addresses wait because they exceed their quota.
	othersFirst := !s.hasQuotas && len(s.waiting)+len(s.noAddress.waiters) > 0
	if len(h.waiters) > 0 || othersFirst || !s.fits(h, n) {
		return false
	}
	s.take(h, n)
	return true
}

// Release gives back n units that the address who has acquired.
func (s *Semaphore) Release(who string, n int64) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.holder(who)
	s.take(h, -n)
	if h.held < 0 {
		panic("fair: released more than acquired")
	}
	s.reorder(h)
	s.serve()
}

// Refusal returns the error that explains why an address cannot have n more units.
func (s *Semaphore) Refusal(who string, n int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.holder(who)
	if !s.hasQuotas || who == "" {
		return fmt.Errorf("the clients of this node have %d %s: limit %d", s.held, s.what, s.size)
	}
	return fmt.Errorf("%s has %d %s and wants %d more: limit %d at the moment", who, h.held, s.what, n, s.quota(who))
}

// quota returns how much an address may hold at the moment. mu is held.
func (s *Semaphore) quota(who string) int64 { return int64(Quota(who, int(s.size), int(s.held))) }

// holder returns the state of an address, and creates it if needed. mu is held.
func (s *Semaphore) holder(who string) *holder {
	if who == "" {
		return &s.noAddress
	}
	h := s.holders[who]
	if h == nil {
		if len(s.holders) >= s.sweepAt {
			for who, h := range s.holders {
				if h.held == 0 && len(h.waiters) == 0 {
					delete(s.holders, who)
				}
			}
			s.sweepAt = 2*len(s.holders) + 64
		}
		h = &holder{who: who}
		s.holders[who] = h
	}
	return h
}

// fits reports whether an address can have n more units. mu is held.
func (s *Semaphore) fits(h *holder, n int64) bool {
	return n <= s.size-s.held && (!s.hasQuotas || h.held+n <= s.quota(h.who))
}

// take adds n to what an address holds. mu is held.
func (s *Semaphore) take(h *holder, n int64) {
	h.held += n
	s.held += n
}

// enqueue adds a waiter, which may be served at once.
func (s *Semaphore) enqueue(who string, n int64, ready func()) *waiter {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.arrivals++
	c := &waiter{s.holder(who), n, s.arrivals, ready}
	c.holder.waiters = append(c.holder.waiters, c)
	s.reorder(c.holder)
	s.serve()
	return c
}

// reorder restores the heap after what an address holds or waits for has changed. mu is held.
func (s *Semaphore) reorder(h *holder) {
	switch {
	case h == &s.noAddress:
	case !h.queued && len(h.waiters) > 0:
		heap.Push(&s.waiting, h)
	case h.queued && len(h.waiters) > 0:
		heap.Fix(&s.waiting, h.index)
	case h.queued:
		heap.Remove(&s.waiting, h.index)
	}
}

// cancel removes a waiter. It reports false if the waiter has already been served.
func (s *Semaphore) cancel(c *waiter) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(c.holder.waiters, c)
	if i < 0 {
		return false
	}
	c.holder.waiters = slices.Delete(c.holder.waiters, i, i+1)
	s.reorder(c.holder)
	s.serve()
	return true
}

// serve wakes waiters in fair order for as long as there is capacity. mu is held.
func (s *Semaphore) serve() {
	for h := s.next(); h != nil; h = s.next() {
		c := h.waiters[0]
		h.waiters = slices.Delete(h.waiters, 0, 1)
		s.take(h, c.n)
		s.reorder(h)
		c.ready()
	}
}

// next returns the holder whose oldest waiter can be served now, or nil. mu is held.
func (s *Semaphore) next() *holder {
	if h := &s.noAddress; len(h.waiters) > 0 && s.fits(h, h.waiters[0].n) {
		return h
	}
	// Only the head of the heap is considered, so that later waiters cannot starve it.
	if len(s.waiting) > 0 && s.fits(s.waiting[0], s.waiting[0].waiters[0].n) {
		return s.waiting[0]
	}
	return nil
}

// queue is a min-heap of the waiting addresses, ordered by what they would hold once served.
type queue []*holder

// wants returns what an address will hold after its oldest waiter is served.
func (h *holder) wants() int64 { return h.held + h.waiters[0].n }

func (q queue) Len() int { return len(q) }

func (q queue) Less(i, j int) bool {
	a, b := q[i].wants(), q[j].wants()
	return a < b || a == b && q[i].waiters[0].number < q[j].waiters[0].number
}

func (q queue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index, q[j].index = i, j
}

// Push implements [heap.Interface].
func (q *queue) Push(x any) {
	h := x.(*holder)
	h.index, h.queued = len(*q), true
	*q = append(*q, h)
}

// Pop implements [heap.Interface].
func (q *queue) Pop() any {
	last := len(*q) - 1
	h := (*q)[last]
	h.queued, (*q)[last] = false, nil
	*q = (*q)[:last]
	return h
}
