package fsm

import (
	"math"
	"time"
)

// alertClock measures the delays of alerts. The cluster's time cannot, because it may jump or stand still. So the
// leader advances this clock by its own monotonic one, and a delay has passed only once such a command says so.
//
// Between two of these commands, the beginning of a delay is estimated from the cluster's time. The leader
// corrects the clock whenever that estimate is wrong, which takes one command a minute if all is well.
type alertClock struct {
	Time  time.Duration // never decreases
	Stamp int64         // the cluster's time when it had that reading, in Unix nanoseconds
}

// maxClockEstimate is how far an estimate can be ahead of the clock, and so the most that a jump of the cluster's
// time or a period without a leader can count.
const maxClockEstimate = time.Minute

// never is later than any time.
const never = math.MaxInt64

// estimate returns the reading of the clock at a time of the cluster.
func (c alertClock) estimate(stamp int64) time.Duration {
	return c.Time + min(max(time.Duration(stamp-c.Stamp), 0), maxClockEstimate)
}

// alertTime returns the time at which a delay begins that the current command causes.
func (st *state) alertTime() time.Duration { return st.alerts.clock.estimate(st.now) }

func (st *state) setAlertClock(to time.Duration) {
	st.alerts.clock = alertClock{Time: max(st.alerts.clock.Time, to), Stamp: st.now}
	st.setRecord(keyAlertClock, encodeRecord(st.alerts.clock))
}

func (c *contents) alertClockRecord(payload string) bool {
	return decodeRecord(payload, &c.alerts.clock)
}

// advanceAlerts sets the clock, and settles the series that are due and the rooms whose webhooks have expired.
func (st *state) advanceAlerts(to time.Duration, pos uint64) {
	st.setAlertClock(to)
	x := &st.alerts
	x.due, x.nextExpiry = never, never
	for _, t := range x.tables {
		if t.due <= x.clock.Time {
			t.due = never
			for _, s := range t.series {
				if s.Due <= x.clock.Time {
					st.settleSeries(s, pos)
				}
				t.due = min(t.due, s.Due)
			}
		}
		if t.awaitsExpiry() && expired(t.Expires, st.now) {
			st.unsettle(t.Room)
		}
		x.schedule(t)
	}
}

// AlertClock tells the leader when to commit [AlertProgress].Time.
type AlertClock struct {
	Running        bool          // there are alerts; without any, the clock needs no attention
	Estimate       time.Duration // the reading that a command would assume now
	Due            time.Duration // the reading at which the next delay may end
	WebhookExpired bool          // a room may have to be told that a webhook has expired
}

// AlertClock returns the state of the clock by which alerts escalate, lapse and are forgotten.
func (f *FSM) AlertClock() AlertClock {
	now := f.cfg.Now().UnixNano()
	f.mu.RLock()
	defer f.mu.RUnlock()
	x := &f.st.alerts
	now = max(now, f.st.now)
	return AlertClock{Running: x.series > 0, Estimate: x.clock.estimate(now), Due: x.due, WebhookExpired: x.nextExpiry <= now}
}
