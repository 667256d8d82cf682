package node

import (
	"sync"
	"time"
)

// slowFlush is the average flush latency above which operators are warned, even if all disks are that slow.
// While a node leads, every command waits for at least one of its flushes.
const slowFlush = 100 * time.Millisecond

// flushStats tracks the latency of this node's log flushes (fsync), of which one runs at a time. It is safe
// for concurrent use.
type flushStats struct {
	mu      sync.Mutex
	average time.Duration // exponentially weighted moving average
	last    time.Duration // of the last flush that has ended
	running time.Time     // when the running flush began; zero if there is none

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
	f.last, f.running = took, time.Time{}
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

// getLast returns the latency of the last flush that has ended, however long ago that was.
func (f *flushStats) getLast() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.last
}

// forgetPast restarts the average from the last flush. After a repair, it would fall only slowly while few people write.
func (f *flushStats) forgetPast() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.average = f.last
}

// takeLatest returns the mean latency since the previous call, or the age of the running flush if that is
// more. It returns 0 if the disk had nothing to do.
func (f *flushStats) takeLatest() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	latency := f.sum / time.Duration(max(f.count, 1))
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
