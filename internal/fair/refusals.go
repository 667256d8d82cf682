package fair

import (
	"sync/atomic"
	"time"
)

// Refusals slows down a connection whose requests keep being refused for lack of rights. Otherwise
// an attacker could keep a node so busy with refusals that it answers nobody else. The zero value
// is ready to use. It is safe for concurrent use.
type Refusals struct{ inRow atomic.Int32 }

const (
	freeRefusals = 16 // consecutive refusals before the delay starts
	refusalPause = 100 * time.Millisecond
)

// Count records whether a command or query was refused because the client may not do it.
func (r *Refusals) Count(refused bool) {
	if refused {
		r.inRow.Add(1)
	} else if r.inRow.Load() != 0 {
		r.inRow.Store(0)
	}
}

// Delay returns how long the connection waits before its next command or query.
func (r *Refusals) Delay() time.Duration {
	if r.inRow.Load() > freeRefusals {
		return refusalPause
	}
	return 0
}
