package node

import (
	"testing"
	"time"
)

// The estimate ignores stalls and lost packets, but follows a lasting change of the route.
func TestRoundTripIsTheRecentMinimum(t *testing.T) {
	const ms = time.Millisecond
	var r roundTrips
	r.track("n2")
	for _, step := range []struct {
		what           string
		sample         time.Duration
		times          int
		want, distance time.Duration
	}{
		{"too few samples, which include the handshake", 900 * ms, minSamples - 1, 0, 0},
		{"a LAN", ms, 1, ms, 0},
		{"a busy process", 300 * ms, maxSamples - 1, ms, 0},
		{"a longer route", 80 * ms, 1, 80 * ms, 80 * ms},
		{"a shorter route", 20 * ms, 1, 20 * ms, 20 * ms},
	} {
		for range step.times {
			r.record("n2", step.sample)
		}
		if r.to("n2") != step.want || r.distance("n2") != step.distance || r.farthest() != step.distance {
			t.Errorf("%s: round trip %v, distance %v, farthest %v", step.what, r.to("n2"), r.distance("n2"), r.farthest())
		}
	}
	r.forget("n2")
	if r.farthest() != 0 || len(r.all()) != 0 {
		t.Errorf("a node that has left still counts: %v", r.all())
	}
}
