package fair

import (
	"runtime"
	"time"
)

// Yielder lets long-running work give up the CPU between its steps. Without it, a thread that wakes
// on the same CPU waits for the end of the time slice, which adds milliseconds to a message's
// latency several times over.
//
// So that the work still makes progress on a busy machine, it yields at most half of its time.
type Yielder struct {
	began time.Time
	given time.Duration
}

// Yield lets other goroutines and threads run that are waiting for this CPU.
func (y *Yielder) Yield() {
	now := time.Now()
	if y.began.IsZero() {
		y.began = now
	}
	if 2*y.given <= now.Sub(y.began) {
		runtime.Gosched()
		yieldThread()
		y.given += time.Since(now)
	}
}
