package fair

import (
	"runtime"
	"time"
)

// Yielder lets long work give way between its steps. Otherwise, a thread that wakes on its processor waits for
// the end of a time slice. These are milliseconds, several times for each message.
//
// On a busy machine, the work would hardly go on. So it gives away at most half of its time.
type Yielder struct {
	began time.Time
	given time.Duration
}

// Yield lets goroutines and threads run that wait for this processor.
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
