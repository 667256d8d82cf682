package fair

import (
	"container/heap"
	"context"
	"fmt"
	"slices"
	"sync"
)

// Semaphore limits what clients use up at the same time: places for their work, or bytes of memory.
// Everybody has a share. It counts only while there is too little for all.
//
// Clients are told apart by their address, as in [Most]. Whoever will hold least is served first.
//
// A nil Semaphore has no limit. It has no goroutine. It is safe for concurrent use.
type Semaphore struct {
	size   int64
	what   string // of which there are size, for refusals
	leaves bool   // see NewBudget

	mu      sync.Mutex
	held    int64
	holders map[string]*holder
	sweep   int    // number of holders at which the idle ones are deleted
	waiting queue  // the holders with claims, but for those without an address
	nobody  holder // clients without an address
	claims  uint64 // so far
}

// holder is what one address holds.
type holder struct {
	who    string
	held   int64
	claims []*claim // the oldest one first
	queued bool
	place  int // in the queue
}

// claim waits for n.
type claim struct {
	holder *holder
	n      int64
	number uint64
	ready  func() // is called with mu held, and must not lock anything
}

// NewSemaphore returns a semaphore for work that the node finishes by itself. While nobody else wants
// any, one address can have all of it. what is in the refusals, such as "pending commands".
func NewSemaphore(size int64, what string) *Semaphore {
	return &Semaphore{size: size, what: what, holders: make(map[string]*holder)}
}

// NewBudget returns a semaphore for what clients can hold as long as they like, such as answers that they
// do not read. [Most] is the limit for an address, so that something is left for the others.
func NewBudget(size int64, what string) *Semaphore {
	s := NewSemaphore(size, what)
	s.leaves = true
	return s
}

// Size returns how much there is for all together.
func (s *Semaphore) Size() int64 { return s.size }

// Acquire waits for n. If ctx ends first, the error names the limit.
func (s *Semaphore) Acquire(ctx context.Context, who string, n int64) error {
	if s.TryAcquire(who, n) {
		return nil
	}
	ready := make(chan struct{})
	c := s.claim(who, n, func() { close(ready) })
	select {
	case <-ready:
		return nil
	case <-ctx.Done():
	}
	if !s.cancel(c) { // it was ready at the same moment, which is too late for the caller
		s.Release(who, n)
	}
	return fmt.Errorf("%w: %w", s.Refusal(who, n), context.Cause(ctx))
}

// TryAcquire takes n if that is possible at once.
func (s *Semaphore) TryAcquire(who string, n int64) bool {
	if s == nil {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.holder(who)
	// In a budget, those who wait want more than there is for them. Otherwise, they come first.
	if len(h.claims) > 0 || !s.leaves && len(s.waiting)+len(s.nobody.claims) > 0 || !s.fits(h, n) {
		return false
	}
	s.take(h, n)
	return true
}

// Release returns n.
func (s *Semaphore) Release(who string, n int64) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.holder(who)
	if s.take(h, -n); h.held < 0 {
		panic("fair: released more than acquired")
	}
	s.order(h)
	s.serve()
}

// Refusal returns the error for an address that cannot have n more.
func (s *Semaphore) Refusal(who string, n int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.holder(who)
	if !s.leaves || who == "" {
		return fmt.Errorf("the clients of this node have %d %s: limit %d", s.held, s.what, s.size)
	}
	return fmt.Errorf("%s has %d %s and wants %d more: limit %d at the moment", who, h.held, s.what, n, s.most(who))
}

// most returns the limit for an address. mu is held.
func (s *Semaphore) most(who string) int64 { return int64(Quota(who, int(s.size), int(s.held))) }

// holder returns what an address holds. mu is held.
func (s *Semaphore) holder(who string) *holder {
	if who == "" {
		return &s.nobody
	}
	h := s.holders[who]
	if h == nil {
		if len(s.holders) >= s.sweep {
			for who, h := range s.holders {
				if h.held == 0 && len(h.claims) == 0 {
					delete(s.holders, who)
				}
			}
			s.sweep = 2*len(s.holders) + 64
		}
		h = &holder{who: who}
		s.holders[who] = h
	}
	return h
}

// fits returns whether an address can have n more. mu is held.
func (s *Semaphore) fits(h *holder, n int64) bool {
	return n <= s.size-s.held && (!s.leaves || h.held+n <= s.most(h.who))
}

// take adds n to what an address holds. mu is held.
func (s *Semaphore) take(h *holder, n int64) {
	h.held += n
	s.held += n
}

// claim adds a claim.
func (s *Semaphore) claim(who string, n int64, ready func()) *claim {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.claims++
	c := &claim{s.holder(who), n, s.claims, ready}
	c.holder.claims = append(c.holder.claims, c)
	s.order(c.holder)
	s.serve()
	return c
}

// order puts an address into its place in the queue. mu is held.
func (s *Semaphore) order(h *holder) {
	switch {
	case h == &s.nobody:
	case !h.queued && len(h.claims) > 0:
		heap.Push(&s.waiting, h)
	case h.queued && len(h.claims) > 0:
		heap.Fix(&s.waiting, h.place)
	case h.queued:
		heap.Remove(&s.waiting, h.place)
	}
}

// cancel removes a claim. It returns false if the claim was served before.
func (s *Semaphore) cancel(c *claim) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(c.holder.claims, c)
	if i < 0 {
		return false
	}
	c.holder.claims = slices.Delete(c.holder.claims, i, i+1)
	s.order(c.holder)
	s.serve()
	return true
}

// serve serves the claims for which there is enough. mu is held.
func (s *Semaphore) serve() {
	for h := s.next(); h != nil; h = s.next() {
		c := h.claims[0]
		h.claims = slices.Delete(h.claims, 0, 1)
		s.take(h, c.n)
		s.order(h)
		c.ready()
	}
}

// next returns whose claim is served now, or nil. mu is held.
func (s *Semaphore) next() *holder {
	if h := &s.nobody; len(h.claims) > 0 && s.fits(h, h.claims[0].n) {
		return h
	}
	// If there is not enough for the first address, there is none for the others, or they must wait for it.
	if len(s.waiting) > 0 && s.fits(s.waiting[0], s.waiting[0].claims[0].n) {
		return s.waiting[0]
	}
	return nil
}

// queue has the addresses that wait. The first one will hold least.
type queue []*holder

// wants returns what an address will hold after its first claim.
func (h *holder) wants() int64 { return h.held + h.claims[0].n }

func (q queue) Len() int { return len(q) }

func (q queue) Less(i, j int) bool {
	a, b := q[i].wants(), q[j].wants()
	return a < b || a == b && q[i].claims[0].number < q[j].claims[0].number
}

func (q queue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].place, q[j].place = i, j
}

// Push implements [heap.Interface].
func (q *queue) Push(x any) {
	h := x.(*holder)
	h.place, h.queued = len(*q), true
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
