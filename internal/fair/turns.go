package fair

import (
	"context"
	"sync"
)

// Turns gives client addresses round-robin access to a [CPULimiter]. Only one job of each address is
// at the limiter at a time, so an address with a thousand jobs delays another address by just one.
//
// A nil Turns has no limit. It has no goroutine. It is safe for concurrent use.
type Turns struct {
	limiter *CPULimiter
	mu      sync.Mutex
	lanes   map[string]*lane
}

// lane is the queue of one address.
type lane struct {
	first chan struct{} // full while one of its jobs is at the limiter
	jobs  int           // number of jobs, waiting or running
}

// NewTurns returns a Turns that runs its jobs through limiter.
func NewTurns(limiter *CPULimiter) *Turns {
	return &Turns{limiter: limiter, lanes: make(map[string]*lane)}
}

// Acquire waits until it is the turn of the address who. The turn lasts until release is called.
// If ctx is done first, Acquire returns its cause.
func (t *Turns) Acquire(ctx context.Context, who string) (release func(), err error) {
	if t == nil {
		return func() {}, nil
	}
	l := t.count(who, 1)
	select {
	case l.first <- struct{}{}:
	case <-ctx.Done():
		t.count(who, -1)
		return nil, context.Cause(ctx)
	}
	leaveLane := func() {
		<-l.first
		t.count(who, -1)
	}
	releaseSlot, err := t.limiter.acquire(ctx)
	if err != nil {
		leaveLane()
		return nil, err
	}
	return func() {
		releaseSlot()
		leaveLane()
	}, nil
}

// count adds n to the number of jobs of an address, and returns its lane. Empty lanes are deleted.
func (t *Turns) count(who string, n int) *lane {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.lanes[who]
	if l == nil {
		l = &lane{first: make(chan struct{}, 1)}
		t.lanes[who] = l
	}
	if l.jobs += n; l.jobs == 0 {
		delete(t.lanes, who)
	}
	return l
}
