package node

import (
	"context"
	"sync"
	"time"
)

// flushStats measures how long this node's disk needs to store log entries. It is safe for
// concurrent use.
type flushStats struct {
	mu                sync.Mutex
	average           time.Duration // of the last ones
	excess            time.Duration // see maxExcess
	lastTransfer      time.Time     // when this node last transferred leadership because of its disk
	averageAtTransfer time.Duration // the average at that time
}

const (
	// slowFlush is the average time of a flush from which a disk is too slow. While a node leads,
	// each command waits for at least one flush.
	slowFlush = 100 * time.Millisecond
	// A disk is too slow for a leader when the last flushes have lost maxExcess. Each flush loses what
	// it needs beyond goodFlush, and a faster flush gains. So a short stall of the disk is not enough.
	maxExcess = time.Second
	goodFlush = 50 * time.Millisecond
	// muchFaster is how many times faster the disk of the successor must be.
	muchFaster = 4
	// slowMemory is how long a node expects that its disk gets slow again.
	slowMemory = 10 * time.Minute
	// transferCooldown is the shortest time between two transfers by one node. If one fails, commands have waited.
	transferCooldown = 10 * time.Second
)

func (f *flushStats) observe(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.average += (d - f.average) / 16
	f.excess = min(max(f.excess+d-goodFlush, 0), 2*maxExcess)
}

// get returns the average.
func (f *flushStats) get() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.average
}

// tooSlow reports whether a leader with this disk should transfer leadership.
func (f *flushStats) tooSlow(now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.excess >= maxExcess && now.Sub(f.lastTransfer) >= transferCooldown
}

// recordTransfer is called when this node transfers leadership because of its disk.
func (f *flushStats) recordTransfer(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastTransfer, f.averageAtTransfer = now, f.average
}

// expected returns the time of a flush that other nodes must expect if this node leads. A follower's
// disk has less to do, so it can look fast. Leadership would go back and forth.
func (f *flushStats) expected(now time.Time) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.Sub(f.lastTransfer) < slowMemory {
		return max(f.average, f.averageAtTransfer)
	}
	return f.average
}

// observeFlush records how long a flush of the log took.
func (n *Node) observeFlush(d time.Duration) {
	n.metrics.flushes.Observe(d.Seconds())
	n.flushes.observe(d)
}

// transferIfDiskSlow transfers leadership if the disk of this leader is slow, and another voter has a much
// faster one. Every command waits for the leader's disk, see docs/adr/0016.
func (n *Node) transferIfDiskSlow(ctx context.Context) {
	now := time.Now()
	if !n.flushes.tooSlow(now) {
		return
	}
	flush := n.flushes.get()
	successors, _ := n.successors(ctx, func(id identity) bool {
		return id.Flush > 0 && id.Flush*muchFaster <= flush && !id.Draining
	})
	if len(successors) == 0 {
		return
	}
	n.flushes.recordTransfer(now)
	n.log.Warn("the disk of this leader is slow, transferring leadership to a node with a faster one", "flush", flush.Round(time.Millisecond))
	if err := n.transferToOne(ctx, successors); err != nil && ctx.Err() == nil {
		n.log.Warn("cannot transfer leadership away from a slow disk, retrying", "error", err)
	}
}
