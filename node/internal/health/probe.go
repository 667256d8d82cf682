package health

import (
	"slices"
	"sync"
	"time"
)

// Cause is the part of a request's way that takes longest on a sick node.
type Cause string

// The causes. They only explain a sickness to people: the delay alone decides whether a node is sick.
const (
	Processor Cause = "processor" // the process does not get to run
	Network   Cause = "network"   // the leader's answer comes late, or there is no leader
	Disk      Cause = "disk"      // storing an entry takes long
	Backlog   Cause = "backlog"   // committed entries arrive late, or are applied late
)

// Causes lists all causes.
var Causes = []Cause{Processor, Network, Disk, Backlog}

// Probe is one linearizable read that a node times. It counts while it is still running, so a read that
// never ends is noticed as soon as a slow one. It is safe for concurrent use.
type Probe struct {
	due, begun time.Time
	flush      time.Duration

	mu        sync.Mutex
	confirmed time.Time // zero until the read index is known
	applied   time.Time // zero until the state has reached it
}

// Confirmed records that the read index is known.
func (p *Probe) Confirmed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.confirmed = time.Now()
}

// Applied records that the state has reached the read index, which ends the probe.
func (p *Probe) Applied() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.applied = time.Now()
}

// sample is how long a probe has taken so far.
type sample struct {
	delay     time.Duration // in all
	processor time.Duration // until it began
	network   time.Duration // for the read index
	cause     Cause
	ended     bool
}

// sample returns the state of the probe. Its wait for the read index counts only beyond allowance.
func (p *Probe) sample(now time.Time, allowance time.Duration) sample {
	p.mu.Lock()
	defer p.mu.Unlock()
	confirmed, applied := p.confirmed, p.applied
	if confirmed.IsZero() {
		confirmed = now
	}
	if applied.IsZero() {
		applied = now
	}
	processor := p.begun.Sub(p.due)
	network := max(confirmed.Sub(p.begun)-allowance, 0)
	backlog := applied.Sub(confirmed)

	// A read writes nothing, so it feels a slow disk only by chance. A command waits for a whole flush.
	delay := max(processor+network+backlog, p.flush)
	s := sample{delay: delay, processor: processor, network: network, ended: !p.applied.IsZero()}
	switch max(processor, network, backlog) {
	case processor:
		s.cause = Processor
	case network:
		s.cause = Network
	default:
		s.cause = Backlog
	}
	if diskShare*p.flush >= s.delay {
		s.cause = Disk
	}
	return s
}

// diskShare says that the disk is the cause if a flush takes at least this fraction of a probe's delay. A
// slow disk also builds up a backlog, so that a read waits for several flushes.
const diskShare = 8

// Delays summarizes a window of delays.
type Delays struct {
	Mean  time.Duration `json:"mean,omitempty"`
	Worst time.Duration `json:"worst,omitempty"`
}

// summarize returns the summary of a window. In one that is not full yet, the missing delays count as 0.
func summarize(window []time.Duration) (d Delays) {
	for _, delay := range window {
		d.Mean += delay / Window
		d.Worst = max(d.Worst, delay)
	}
	return d
}

// muchBetterThan reports whether d is clearly better than the mean delay of something else. The means
// alone would not do: if all links lose packets, one of them is often lucky for a while.
func (d Delays) muchBetterThan(mean time.Duration) bool {
	return muchFaster*d.Mean <= mean && d.Worst <= mean
}

// usualDelay returns the delay that a tenth of a full history reaches. It sorts the delays.
func usualDelay(delays []time.Duration) time.Duration {
	const tenth = historyLength / 10
	if len(delays) < tenth {
		return 0
	}
	slices.Sort(delays)
	return delays[len(delays)-tenth]
}

// exceeds reports whether the delays in a window are above the limit on average. One long delay is not
// enough: it takes at least minProbes.
func exceeds(window []time.Duration, limit time.Duration) bool {
	var sum time.Duration
	for _, delay := range window {
		sum += min(delay, limit*Window/minProbes)
	}
	return sum >= limit*Window
}

// mainCause returns the cause that accounts for most of the delay. limit is the delay from which a probe is late.
func mainCause(samples []sample, limit time.Duration) (main Cause) {
	sums := make(map[Cause]time.Duration)
	lateStarts, lateAnswers := 0, 0
	for _, s := range samples {
		sums[s.cause] += s.delay
		if sums[s.cause] >= sums[main] {
			main = s.cause
		}
		if s.processor >= limit {
			lateStarts++
		}
		if s.network >= limit {
			lateAnswers++
		}
	}
	switch {
	case lateStarts > 1: // a process that does not get to run is late in all parts
		return Processor
	case main == Backlog && lateAnswers > 1: // a link that loses packets delays the entries most of all
		return Network
	}
	return main
}
