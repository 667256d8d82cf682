package netns

import (
	"math/rand/v2"
	"time"
)

// Line describes the connection between two hosts of a [WAN]. Both directions are alike, and
// independent of each other. The zero Line delivers every packet at once.
type Line struct {
	// RoundTrip is the shortest time for a packet and its answer. Each direction takes half of it.
	RoundTrip time.Duration
	// Jitter delays each packet by a further random time, up to this fraction of the one-way delay.
	// Packets keep their order.
	Jitter float64
	// Loss is the fraction of packets that are lost at random, from 0 to 1.
	Loss float64
	// Mbit is the bandwidth in Mbit/s, IP headers included; 0: unlimited. A packet that would wait
	// for more than 100 ms is dropped, as by a router whose queue is full.
	Mbit float64
}

// maxQueueDelay is the longest time that a packet waits for the bandwidth of a line.
const maxQueueDelay = 100 * time.Millisecond

// shaper decides the fate of the packets in one direction of a line.
type shaper struct {
	Line
	busyUntil   time.Time // when the last packet has left the queue
	lastArrival time.Time
}

// schedule returns when a packet of size bytes that is sent now arrives, or false if it is lost.
func (s *shaper) schedule(now time.Time, size int) (arrival time.Time, ok bool) {
	if s.busyUntil.Before(now) {
		s.busyUntil = now
	}
	if rand.Float64() < s.Loss || s.busyUntil.Sub(now) > maxQueueDelay {
		return time.Time{}, false
	}
	if s.Mbit > 0 {
		s.busyUntil = s.busyUntil.Add(time.Duration(float64(8*size) / s.Mbit * float64(time.Microsecond)))
	}
	delay := s.RoundTrip / 2
	jitter := time.Duration(rand.Float64() * s.Jitter * float64(delay))
	arrival = s.busyUntil.Add(delay + jitter)
	if arrival.After(s.lastArrival) {
		s.lastArrival = arrival
	}
	return s.lastArrival, true
}
