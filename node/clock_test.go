package node

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// clocks simulates clock skew. It maps each node's name to how far its wall clock is ahead, in nanoseconds.
type clocks map[string]*atomic.Int64

func (c clocks) tune(cfg *Config) {
	ahead := c[cfg.Name]
	cfg.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
}

func (c clocks) set(name string, ahead time.Duration) { c[name].Store(int64(ahead)) }

func checkTime(t *testing.T, what string, at time.Time) {
	t.Helper()
	if d := time.Since(at); d.Abs() > time.Minute {
		t.Errorf("%s is %v behind", what, d)
	}
}

// One wrong clock, even the leader's, does not affect the cluster's time. The status names its node.
func TestWrongClock(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	clocks := clocks{"n1": {}, "n2": {}, "n3": {}}
	c := newCluster(t, 3, clocks.tune)
	must(t, c.leader(), parley.CreateUser{Name: "ann"})
	for _, name := range []string{c.leader().cfg.Name, c.follower().cfg.Name} {
		for _, ahead := range []time.Duration{year, -year} {
			clocks.set(name, ahead)
			eventually(t, "status names "+name+" and no other node", func() bool {
				c.forgetStalls(c.names...)
				r, err := c.leader().Get(deadline(t, patience), parley.Status{})
				return err == nil && strings.HasPrefix(r.Detail, name+": the clock of this node shows ") && !strings.Contains(r.Detail, "\n")
			})
			must(t, c.leader(), parley.Send{From: "ann", To: "ann", Body: "hello"})
			for _, n := range c.nodes {
				checkTime(t, "the time at "+n.cfg.Name, n.Now())
			}
		}
		clocks.set(name, 0)
	}
	for _, m := range inbox(t, c.leader(), "ann") {
		checkTime(t, "a message", m.Time)
	}
}

// A crashed voter's last known clock still counts toward the cluster's time, even for a leader that
// has never led before. Here it breaks the tie, because one of the two other clocks is wrong.
func TestClockOfCrashedVoter(t *testing.T) {
	t.Parallel()
	clocks := clocks{"n1": {}, "n2": {}, "n3": {}}
	c := newCluster(t, 3, func(cfg *Config) { clocks.tune(cfg); hasty(cfg) })
	crashed, wrong := c.leader().cfg.Name, c.follower().cfg.Name
	for _, n := range c.nodes {
		eventually(t, n.cfg.Name+" knows the clocks", func() bool { return !n.majorityTime().IsZero() })
	}
	c.kill(crashed)
	clocks.set(wrong, -time.Hour)
	checkTime(t, "the time of a majority", c.leader().majorityTime())
}
