package fair

import (
	"context"
	"sync"
)

// Turns lets addresses take turns at a [Share]. Only one piece of work of each address waits there, so an
// address with a thousand pieces delays others by one.
//
// A nil Turns has no limit. It has no goroutine. It is safe for concurrent use.
type Turns struct {
	share *CPULimiter
	mu    sync.Mutex
	lanes map[string]*lane
}

// lane is where the work of one address waits.
type lane struct {
	first chan struct{} // full while a piece is at the share
	work  int
}

// NewTurns returns the turns for a share.
func NewTurns(share *CPULimiter) *Turns { return &Turns{share: share, lanes: make(map[string]*lane)} }

// Do runs work in the turn of an address. If ctx ends first, Do returns its cause.
func (t *Turns) Do(ctx context.Context, who string, work func()) error {
	if t == nil {
		work()
		return nil
	}
	l := t.count(who, 1)
	defer t.count(who, -1)
	select {
	case l.first <- struct{}{}:
		defer func() { <-l.first }()
		return t.share.Do(ctx, work)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// count adds to the work of an address, and returns its lane.
func (t *Turns) count(who string, n int) *lane {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.lanes[who]
	if l == nil {
		l = &lane{first: make(chan struct{}, 1)}
		t.lanes[who] = l
	}
	if l.work += n; l.work == 0 {
		delete(t.lanes, who)
	}
	return l
}
