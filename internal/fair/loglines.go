package fair

import (
	"sync"
	"time"
)

// LogLines is a rate limit for log lines that clients can trigger, so that an attacker cannot fill
// the disk. It allows PerMinute lines in each fixed window of a minute, and counts the ones that it
// drops. It is safe for concurrent use.
type LogLines struct {
	PerMinute int

	mu      sync.Mutex
	since   time.Time
	lines   int
	dropped int
}

// Allow reports whether a line can be written, and how many were dropped since the previous one.
func (l *LogLines) Allow(now time.Time) (ok bool, dropped int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.since) > time.Minute {
		l.since, l.lines = now, 0
	}
	if l.lines >= l.PerMinute {
		l.dropped++
		return false, 0
	}
	l.lines++
	dropped, l.dropped = l.dropped, 0
	return true, dropped
}
