package node

import (
	"context"
	"sync"
	"time"
)

// flushStats tracks the latency of this node's log flushes (fsync), to detect a disk that is too
// slow for a leader. It is safe for concurrent use.
type flushStats struct {
	mu                sync.Mutex
	average           time.Duration // exponentially weighted moving average
	excess            time.Duration // the accumulated time that flushes took beyond goodFlush
	lastTransfer      time.Time     // when this node last gave up leadership because of its disk
	averageAtTransfer time.Duration // the average latency when it did
}

const (
	// slowFlush is the average flush latency above which operators are warned. While a node leads,
	// every command waits for at least one of its flushes.
	slowFlush = 100 * time.Millisecond
	// A leader's disk is too slow once its flushes have accumulated maxExcess of latency beyond
	// goodFlush. Faster flushes drain that sum like a leaky bucket, so a short stall is not enough.
	maxExcess = time.Second
	goodFlush = 50 * time.Millisecond
	// muchFaster is the factor by which a successor's disk must be faster than the leader's.
	muchFaster = 4
	// slowMemory is how long a node that gave up leadership keeps reporting the latency that caused it.
	slowMemory = 10 * time.Minute
	// transferCooldown is the least time between two attempts to give up leadership. Each attempt
	// delays commands, even if it fails.
	transferCooldown = 10 * time.Second
)

func (f *flushStats) observe(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.average += (d - f.average) / 16
	f.excess = min(max(f.excess+d-goodFlush, 0), 2*maxExcess)
}

// get returns the moving average of the flush latency.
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

// recordTransfer notes that this node is giving up leadership because of its slow disk.
func (f *flushStats) recordTransfer(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastTransfer, f.averageAtTransfer = now, f.average
}

// expected returns the flush latency to expect if this node becomes the leader. A follower's disk
// has less to do, so a slow one can look fast. To keep leadership from flapping, a node that recently
// gave it up reports at least the latency that it had as the leader.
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
	n.log.Warn("the disk of this leader is slow, transferring leadership to a node with a faster one",
		"flush", flush.Round(time.Millisecond))
	if err := n.transferToOne(ctx, successors); err != nil && ctx.Err() == nil {
		n.log.Warn("cannot transfer leadership away from a slow disk, retrying", "error", err)
	}
}
