// Package stopwatch measures the delays after which a leader must act, such as the time until an urgent
// message escalates.
//
// The cluster's time is not fit for that. It jumps when most clocks do, and it stands still after clocks
// that were ahead have been corrected. So the leader keeps a [Stopwatch] for each delay, which uses the
// monotonic clock, and commits that the delay has passed. The state machine never concludes that from
// timestamps. The next leader continues with [Resume]. See ADR 133.
package stopwatch

import "time"

// Stopwatch measures the time since an event. It is valid only in the process that has started it. The
// zero value has been running for longer than any delay.
type Stopwatch struct{ started time.Time }

// Start returns a stopwatch for an event that happens now.
func Start() Stopwatch { return Stopwatch{time.Now()} }

// Resume returns a stopwatch for an earlier event, which another leader may have been timing.
//
// estimate is the event's age by the cluster's time. It is usually right, so that an election delays
// nothing, but it is believed only within two bounds: atLeast is the age that a leader has committed,
// and atMost is the age at which the next action is due. So a wrong clock can repeat or shorten one
// delay, but cannot skip what follows it.
func Resume(estimate, atLeast, atMost time.Duration) Stopwatch {
	return Stopwatch{time.Now().Add(-min(max(estimate, atLeast), atMost))}
}

// Elapsed returns the time since the event.
func (s Stopwatch) Elapsed() time.Duration { return time.Since(s.started) }
