package node

import (
	"testing"
	"time"
)

// TestSlowDisk: a single stall does not make a disk too slow for a leader.
func TestSlowDisk(t *testing.T) {
	for _, c := range []struct {
		name string
		took []time.Duration // the flush latencies, which are repeated in a loop
		want bool
	}{
		{"fast", []time.Duration{2 * time.Millisecond}, false},
		{"a stall of 300 ms in each 10 flushes", append(make([]time.Duration, 9), 300*time.Millisecond), false},
		{"125 ms", []time.Duration{125 * time.Millisecond}, true},
		{"a stall of 4 s in each 100 flushes", append(make([]time.Duration, 99), 4*time.Second), true},
	} {
		var f flushStats
		slow := false
		for i := range 1000 {
			f.observe(c.took[i%len(c.took)])
			slow = slow || f.tooSlow(time.Now())
		}
		if slow != c.want {
			t.Errorf("%s: too slow is %v", c.name, slow)
		}
	}
}

func (f *flushStats) set(average, lost time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.average, f.excess = average, lost
}

// Leadership moves away from each node whose disk becomes slow, and does not flap back to it.
func TestLeaderLeavesSlowDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	c.leader()
	c.announced()
	for _, n := range c.nodes {
		n.flushes.set(time.Millisecond, 0)
		n.flushes.recordTransfer(time.Time{}) // lift the cooldown that the test cluster sets to prevent transfers
	}
	led := make(map[*Node]bool)
	for range 2 {
		old := c.leader()
		led[old] = true
		eventually(t, "another leader", func() bool {
			old.flushes.set(4*time.Second, maxExcess)
			return c.leader() != old
		})
		old.flushes.set(time.Millisecond, 0) // as a follower it has less to do, so its disk looks fast
		if now := c.leader(); led[now] {
			t.Fatalf("%s leads again", now.cfg.Name)
		}
	}
	last := c.leader()
	last.flushes.set(4*time.Second, maxExcess)
	last.transferIfDiskSlow(t.Context())
	if now := c.leader(); now != last {
		t.Errorf("%s leads, although its disk was as slow as that of %s", now.cfg.Name, last.cfg.Name)
	}
}
