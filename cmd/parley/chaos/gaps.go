package chaos

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Failure is the failure of one node.
type Failure struct {
	Number int // from 1
	Fault  Fault
	Node   string
	Leader bool          // the node was the leader
	At     time.Duration // since the run began
	// Gap is how long no message was acknowledged. It begins just before the failure,
	// and ends with the first acknowledgement of a message that was sent after the failure.
	//
	// A node keeps working for a while after Term, and while the command of a slow target runs.
	// Then Gap is the longest time without an acknowledgement in that period.
	Gap    time.Duration
	Closed bool // Gap has its final value
}

// gaps measures how long no message was acknowledged after each failure.
type gaps struct {
	open atomic.Int64 // number of gaps that are not closed; while it is 0, senders need no lock

	mu       sync.Mutex
	failures []timed
}

type timed struct {
	Failure
	began    time.Time // just before the failure
	complete time.Time // when the node had failed; zero: not yet
	last     time.Time // the latest acknowledgement
	pauses   bool      // Gap is the longest time without an acknowledgement
	longest  time.Duration
}

// begin records that a node is about to fail, and numbers the failure. With pauses,
// its gap is the longest time without an acknowledgement.
func (g *gaps) begin(f Failure, pauses bool, now time.Time) Failure {
	g.mu.Lock()
	defer g.mu.Unlock()
	f.Number = len(g.failures) + 1
	g.failures = append(g.failures, timed{Failure: f, pauses: pauses, began: now, last: now})
	g.open.Add(1)
	return f
}

// complete records that the node has failed.
func (g *gaps) complete(number int, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.failures[number-1].complete = now
}

// acknowledged records that a message was sent at sent and acknowledged at now. It
// returns the failures whose gaps end with that.
func (g *gaps) acknowledged(sent, now time.Time) (closed []Failure) {
	if g.open.Load() == 0 {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for i := range g.failures {
		f := &g.failures[i]
		if f.Closed {
			continue
		}
		if now.After(f.last) {
			f.longest = max(f.longest, now.Sub(f.last))
			f.last = now
		}
		if f.complete.IsZero() || !sent.After(f.complete) {
			continue
		}
		f.Gap, f.Closed = now.Sub(f.began), true
		if f.pauses {
			f.Gap = f.longest
		}
		g.open.Add(-1)
		closed = append(closed, f.Failure)
	}
	return closed
}

func (g *gaps) all() []Failure {
	g.mu.Lock()
	defer g.mu.Unlock()
	failures := make([]Failure, len(g.failures))
	for i, f := range g.failures {
		failures[i] = f.Failure
	}
	return failures
}

// Quantiles summarizes a set of durations.
type Quantiles struct{ P50, P99, Max time.Duration }

// LeaderGaps returns the quantiles of the gaps after failures of leaders. The failures of
// other nodes interrupt nothing, and would make the result look better. ok is false if no
// leader failed.
func LeaderGaps(failures []Failure) (q Quantiles, ok bool) {
	var gaps []time.Duration
	for _, f := range failures {
		if f.Leader && f.Closed {
			gaps = append(gaps, f.Gap)
		}
	}
	if len(gaps) == 0 {
		return q, false
	}
	slices.Sort(gaps)
	return Quantiles{P50: quantile(gaps, 50), P99: quantile(gaps, 99), Max: gaps[len(gaps)-1]}, true
}

// OfFault returns the failures of one kind.
func OfFault(failures []Failure, fault Fault) []Failure {
	var of []Failure
	for _, f := range failures {
		if f.Fault == fault {
			of = append(of, f)
		}
	}
	return of
}

// quantile returns the smallest of the sorted values that p percent of them do not exceed.
func quantile(sorted []time.Duration, p int) time.Duration {
	return sorted[(len(sorted)*p+99)/100-1]
}
