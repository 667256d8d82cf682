package netns

import (
	"testing"
	"time"
)

func TestLineDelaysWithinItsJitterAndKeepsTheOrder(t *testing.T) {
	s := shaper{Line: Line{RoundTrip: 200 * time.Millisecond, Jitter: 0.1}}
	var now, last time.Time
	var longest time.Duration
	for range 1000 {
		now = now.Add(time.Millisecond)
		arrival, ok := s.schedule(now, mtu)
		delay := arrival.Sub(now)
		if !ok || delay < 100*time.Millisecond || delay > 110*time.Millisecond || arrival.Before(last) {
			t.Fatalf("delivered %t after %v, %v after the previous packet", ok, delay, arrival.Sub(last))
		}
		last, longest = arrival, max(longest, delay)
	}
	if longest < 105*time.Millisecond {
		t.Errorf("the longest delay is %v: no jitter", longest)
	}
}

func TestLineSpacesABurstAndDropsWhatItsQueueCannotHold(t *testing.T) {
	s := shaper{Line: Line{Mbit: 12}} // a packet takes 1 ms
	var now time.Time
	for i := range 200 {
		arrival, ok := s.schedule(now, mtu)
		wait := time.Duration(i) * time.Millisecond
		if ok != (wait <= maxQueueDelay) || ok && arrival.Sub(now) != wait+time.Millisecond {
			t.Fatalf("packet %d: delivered %t after %v", i, ok, arrival.Sub(now))
		}
	}
}

func TestLineLosesItsFractionOfPackets(t *testing.T) {
	s := shaper{Line: Line{Loss: 0.01}}
	lost := 0
	for range 100_000 {
		if _, ok := s.schedule(time.Time{}, mtu); !ok {
			lost++
		}
	}
	if lost < 700 || lost > 1300 { // more than nine standard deviations
		t.Errorf("%d of 100,000 packets were lost, want about 1,000", lost)
	}
}
