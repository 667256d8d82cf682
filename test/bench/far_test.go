package main

import (
	"errors"
	"io"
	"math"
	"strings"
	"testing"
	"time"
)

const ms = time.Millisecond

var worldTrips = roundTrips{80 * ms, 150 * ms, 230 * ms}

func TestFloorsFollowThePathThroughTheLeader(t *testing.T) {
	want := [3][3]time.Duration{{80, 120, 155}, {120, 160, 195}, {155, 195, 230}}
	for from := range want {
		for to, floor := range want[from] {
			if got := worldTrips.deliveryFloor(from, to); got != floor*ms {
				t.Errorf("%s to %s: %v, want %v", farHosts[from], farHosts[to], got, floor*ms)
			}
		}
	}
}

func TestSendRowHasTheWorstPathAndNoticesWhatIsMissing(t *testing.T) {
	load, deliveries := new(chatLoad), new([3][3]samples)
	for _, from := range initialNodes {
		load.sends[from].add(worldTrips.deliveryFloor(from, from), nil)
		for _, to := range initialNodes {
			delay := worldTrips.deliveryFloor(from, to)
			if from == n1 && to == n2 {
				delay = 180 * ms // not the longest time, but the greatest ratio
			}
			deliveries[from][to].add(delay, nil)
		}
	}
	if m := judgeSends(load, deliveries, worldTrips); m.text != "180 ms (n1 to n2)" || m.flaw != "" {
		t.Errorf("%q, flaw %q", m.text, m.flaw)
	}
	load.sends[n3].add(230*ms, errors.New("refused"))
	if m := judgeSends(load, deliveries, worldTrips); !strings.Contains(m.flaw, "failed") {
		t.Errorf("after a failed send: flaw %q", m.flaw)
	}
	load.sends[n3].add(230*ms, nil)
	if m := judgeSends(load, deliveries, worldTrips); !strings.Contains(m.flaw, "delivered") {
		t.Errorf("after a lost message: flaw %q", m.flaw)
	}
}

func TestTargetIsMetOnlyByAFlawlessReadingWithinItsLimit(t *testing.T) {
	etcd := reading{parts: []part{{"at n2", 200 * ms}, {"at n3", 400 * ms}}}
	reads := reading{parts: []part{{"at n2", 120 * ms}, {"at n3", 150 * ms}}}
	for name, c := range map[string]struct {
		row  farRow
		m    reading
		want string
	}{
		"no election":     {farRow{isCount: true}, reading{}, "yes"},
		"an election":     {farRow{isCount: true}, reading{value: 1}, "NO"},
		"fast enough":     {farRow{limit: 1.1}, reading{value: 84, reference: 80}, "yes"},
		"with a flaw":     {farRow{limit: 1.1}, reading{value: 84, reference: 80, flaw: "lost"}, "NO: lost"},
		"never ready":     {farRow{limit: 1.4}, reading{value: math.Inf(1), reference: 20}, "NO"},
		"too few":         {farRow{limit: 0.85, atLeast: true}, reading{value: 375, reference: 800}, "NO"},
		"one slow reader": {farRow{limit: 0.5}, reads.comparedWith(etcd), "NO"},
		"without etcd":    {farRow{limit: 0.5}, reads.comparedWith(reading{}), "–"},
	} {
		if _, got := c.row.judge(c.m); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestExplicitFarFlagsWinOverShort(t *testing.T) {
	s, err := parseFarFlags(strings.Fields("-failovers 7 -short -rtt 20,80,100"), io.Discard)
	if err != nil || s.failovers != 7 || s.lossyFor >= time.Minute || s.trips.between(n2, n4) != 100*ms {
		t.Errorf("%+v, %v", s, err)
	}
}
