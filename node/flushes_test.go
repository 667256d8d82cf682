package node

import (
	"testing"
	"testing/synctest"
	"time"
)

// setAverage overwrites the moving average of the flush latency.
func (f *flushStats) setAverage(average time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.average = average
}

func TestProbesSeeEndedAndRunningFlushes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := flushStats{memory: 10 * time.Second}
		want := func(what string, latency time.Duration) {
			t.Helper()
			if got := f.takeLatest(); got != latency {
				t.Errorf("%s: %v, want %v", what, got, latency)
			}
		}
		flush := func(took time.Duration) {
			f.begin()
			time.Sleep(took)
			f.end()
		}
		flush(time.Second)
		flush(3 * time.Second)
		want("two flushes", 2*time.Second)
		want("an idle disk after two slow flushes", 0)
		flush(2 * time.Second)
		want("a third flush", 2*time.Second)
		want("an idle disk that is always slow", time.Second)
		time.Sleep(f.memory + time.Second)
		want("a disk that has long been idle", 0)
		if last := f.getLast(); last != 2*time.Second {
			t.Errorf("the other nodes are told of a last flush of %v", last)
		}
		time.Sleep(f.memory)
		f.forgetPast()
		if average := f.get(); average != 0 {
			t.Errorf("after a recovery without a flush, the average is %v", average)
		}
		f.begin()
		time.Sleep(time.Minute)
		want("a disk that hangs", time.Minute)
	})
}
