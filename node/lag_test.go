package node

import (
	"strings"
	"testing"
	"time"
)

func TestFollowerLagsIfItLacksAnOldEntry(t *testing.T) {
	for name, tc := range map[string]struct {
		last, commit func(second uint64) uint64
		alarms       int
		lagsAtTheEnd bool
	}{
		"keeps up":        {func(s uint64) uint64 { return 100 * s }, func(s uint64) uint64 { return 100*s + 200 }, 0, false},
		"idle":            {func(uint64) uint64 { return 5 }, func(uint64) uint64 { return 5 }, 0, false},
		"stuck":           {func(uint64) uint64 { return 5 }, func(uint64) uint64 { return 8 }, 1, true},
		"falls behind":    {func(s uint64) uint64 { return s }, func(s uint64) uint64 { return 2*s + 1 }, 1, true},
		"catches up late": {func(s uint64) uint64 { return min(s, 100) }, func(uint64) uint64 { return 100 }, 1, false},
	} {
		var tracker lagTracker
		alarms, began := 0, time.Now()
		for s := range uint64(600) {
			if tracker.observe("n2", tc.last(s), tc.commit(s), began.Add(time.Duration(s)*time.Second)) {
				alarms++
			}
		}
		if lagging := tracker.laggards(); alarms != tc.alarms || (len(lagging) > 0) != tc.lagsAtTheEnd {
			t.Errorf("%s: %d alarms, want %d; at the end, these lag: %v", name, alarms, tc.alarms, lagging)
		}
	}
}

func TestStatusNamesANodeThatHasLaggedForLong(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 3, nil).leader()
	identities := triangle("n1", 0, 0, 0)
	leader, follower := identities["n1"], identities["n3"]
	leader.Laggards = []string{"n3"}
	follower.Last -= 7
	identities["n1"], identities["n3"] = leader, follower
	if got := n.formatWarnings(threeVoters, identities); !strings.Contains(got, "n3 is 7 log entries behind") {
		t.Errorf("the warnings are %q", got)
	}
}
