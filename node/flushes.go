package node

import (
	"slices"
	"sync"
	"time"
)

// slowFlush is the average flush latency above which operators are warned, even if all disks are that slow.
// While a node leads, every command waits for at least one of its flushes.
const slowFlush = 100 * time.Millisecond

// flushStats tracks the latency of this node's log flushes (fsync), of which one runs at a time. It is safe
// for concurrent use.
type flushStats struct {
	memory time.Duration // how long the last flushes say something about a disk that has had nothing to do since

	mu      sync.Mutex
	average time.Duration    // exponentially weighted moving average
	last    [3]time.Duration // of the last flushes that have ended, the newest first
	ended   time.Time        // when the newest of them did
	running time.Time        // when the running flush began; zero if there is none

	// These cover the flushes that have ended since the last call of takeLatest.
	count int64
	sum   time.Duration
}

// begin records the start of a flush.
func (f *flushStats) begin() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running = time.Now()
}

// end records the end of the running flush, and returns how long it took.
func (f *flushStats) end() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	took := time.Since(f.running)
	f.last = [...]time.Duration{took, f.last[0], f.last[1]}
	f.ended, f.running = time.Now(), time.Time{}
	f.average += (took - f.average) / 16
	f.count++
	f.sum += took
	return took
}

// get returns the moving average of the flush latency.
func (f *flushStats) get() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.average
}

// getLast returns the latency of the last flush that has ended, or 0 if that was long ago. It remembers
// twice as long as takeLatest. So if all disks are slow, the other nodes still say so while this one's probes do.
func (f *flushStats) getLast() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.ended) > 2*f.memory {
		return 0
	}
	return f.last[0]
}

// forgetPast lowers the average to the result of getLast. After a repair, it would fall only slowly while few
// people write.
func (f *flushStats) forgetPast() {
	last := f.getLast()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.average = min(f.average, last)
}

// takeLatest returns the mean latency since the previous call, or the age of the running flush if that is
// more. A disk that had nothing to do is as slow as the fastest of its last flushes. Otherwise, the slow disk
// of a quiet chat would look fast between two messages.
func (f *flushStats) takeLatest() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	var latency time.Duration
	switch {
	case f.count > 0:
		latency = f.sum / time.Duration(f.count)
	case time.Since(f.ended) <= f.memory:
		latency = slices.Min(f.last[:])
	}
	f.count, f.sum = 0, 0
	if f.running.IsZero() {
		return latency
	}
	return max(latency, time.Since(f.running))
}

// timeFlush is called when a flush of the log begins. The returned function is called when it has ended.
func (n *Node) timeFlush() (ended func()) {
	n.flushes.begin()
	return func() { n.metrics.flushes.Observe(n.flushes.end().Seconds()) }
}
