// Package health decides whether a node is sick, and whether another node should lead.
//
// Each node regularly times a linearizable read of its own, a probe. That read crosses all that a user's
// request crosses: the node's processor, the way to the leader, the way of the log back, and the disk.
// So no cause needs a detector of its own. The nodes exchange their results, and act only on a
// difference. If all nodes are equally slow, nothing changes.
//
//   - A slow node is sick if most of the others are much faster. It steps aside: it sends its clients away,
//     and hands over its leadership. It still votes, stores and answers.
//   - A follower blames the leader if its probes wait for the leader, while it has good links to a majority.
//     If a majority does so, one of them starts an election. The leader need not help.
//   - A leader that cannot reach a voter hands over to one that reaches more.
//
// The package only decides. Package node runs the probes and acts on the [Verdict]. See docs/adr/0134.
package health

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// Window is how many of the latest probes, and of the latest pings on each link, are considered.
	Window = 12
	// historyLength is how many probes show whether a node is often late, the Window included.
	historyLength = 5 * Window
	// minProbes is how many probes it takes to find a node slow, and to trust one that is not.
	minProbes = 3
	// muchFaster is the factor by which other nodes must be faster before a slow one counts as sick.
	muchFaster = 4

	// Convalescence is how long a node stays aside after the last sign of sickness. Without its clients, or
	// while nobody writes, a sick node can look well.
	Convalescence = 30 * time.Second
	// settleTime is the least time between two changes of the leader that this package asks for.
	settleTime = time.Minute
	// unreachableAfter is how long a near node may leave pings unanswered before it counts as unreachable.
	unreachableAfter = 3 * time.Second
	// bridgeAfter is how long another node must have reached more voters than the leader, before it takes
	// over. When a node stops or comes back, the others do not all notice at the same moment.
	bridgeAfter = 2 * unreachableAfter
)

// Report is what a node tells the others about its health, in the answer to a ping.
type Report struct {
	Delays Delays `json:"delays,omitzero"` // of its probes
	// Usual is a delay that a tenth of its probes have reached in a longer time, the history.
	Usual time.Duration `json:"usual,omitempty"`
	Flush time.Duration `json:"flush,omitempty"` // of the last entry that it has stored; 0 if that was long ago

	// Serving says that it is neither sick nor about to stop.
	Serving bool `json:"serving,omitempty"`
	// Fit says that it is not about to stop, and has made enough probes under its leader for Delays to mean
	// something. A sick node can be fit, so that its convalescence does not hide the sickness of another.
	Fit bool `json:"fit,omitempty"`
	// Settling says that it has recently helped to change the leader.
	Settling bool `json:"settling,omitempty"`

	Unreachable []string `json:"unreachable,omitempty"` // the nodes that do not answer its pings, sorted
}

// muchBetterThan reports whether the node is clearly better off than one whose probes have the given mean delay.
// A good window is not enough, because a node that is often late, or whose disk is idle, has one now and then.
func (r Report) muchBetterThan(mean time.Duration) bool {
	return r.Fit && r.Delays.muchBetterThan(mean) && muchFaster*max(r.Usual, r.Flush) <= mean
}

// Situation is what a node currently knows about itself and its cluster.
type Situation struct {
	Leader    string // the leader's name; "" if none is known
	Term      uint64
	Voters    []string      // their names; they may include this node
	Draining  bool          // this node is about to stop
	Flush     time.Duration // how long the disk took for the last entry; 0 if that was long ago
	RoundTrip time.Duration // to the farthest node; 0 on a LAN
}

// Verdict says what a node should do. The zero value means that it should go on as it is.
type Verdict struct {
	Sick  Cause     // why the node should step aside; "" if it should not
	Since time.Time // when it stepped aside

	// Blamed is the name of the leader if this follower wants another one, and otherwise "".
	Blamed string
	// Successors are the voters to which this leader should hand over. It should stay if there are none.
	Successors []string
}

// Monitor has the probes of one node and the reports of the others. It is safe for concurrent use.
type Monitor struct {
	self      string
	baseLimit time.Duration

	mu        sync.Mutex
	situation Situation
	probes    []*Probe        // the oldest first; all began under the current or the last known leader
	history   []time.Duration // the delays of the probes before those, while the node was well
	peers     map[string]*peer
	verdict   Verdict

	leader      string    // the last known leader
	term        uint64    // its term
	leaderSince time.Time // when it became known

	slowSince  time.Time // since when the probes have exceeded the limit; zero if they do not
	sickUntil  time.Time
	catchingUp bool // the node has started or was cut off, and no probe has been prompt since

	unwanted    string    // the leader that this node is trying to replace, or ""
	replacedAt  time.Time // when that last succeeded
	bridgeSince time.Time // since when another node has reached more voters than this leader; zero if none does
}

// peer is what a node knows about another one.
type peer struct {
	report  Report
	heard   time.Time       // when the report arrived; zero if none has
	tracked time.Time       // when the first ping was sent
	pings   []time.Duration // by how much the latest pings have exceeded the usual round trip
}

// NewMonitor returns the Monitor of the node with the name self. limit is the mean delay from which a node
// on a LAN counts as slow.
func NewMonitor(self string, limit time.Duration) *Monitor {
	return &Monitor{self: self, baseLimit: limit, peers: make(map[string]*peer), catchingUp: true}
}

// BeginProbe adds a probe that should have begun at the time due. flush is how long the disk has taken for
// an entry lately.
func (m *Monitor) BeginProbe(due time.Time, flush time.Duration) *Probe {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := &Probe{due: due, begun: time.Now(), flush: flush}
	switch {
	case m.verdict.Sick != "":
		m.history = nil
	case len(m.probes) == Window:
		m.history = appendAtMost(m.history, m.samples(p.begun)[0].delay, historyLength-Window)
	}
	m.probes = appendAtMost(m.probes, p, Window)
	return p
}

// appendAtMost appends to a list, and drops its oldest elements beyond the limit.
func appendAtMost[T any](list []T, newest T, limit int) []T {
	return append(list[max(len(list)+1-limit, 0):], newest)
}

// Track adds a node that this one pings. Call Forget when the node has left the cluster.
func (m *Monitor) Track(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.peers[name] = &peer{tracked: time.Now()}
}

// Forget removes a node that was added by Track.
func (m *Monitor) Forget(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.peers, name)
}

// Record stores the answer of a tracked node to a ping, which has taken delay longer than usual.
func (m *Monitor) Record(name string, report Report, delay time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.peers[name]
	p.report, p.heard, p.pings = report, time.Now(), appendAtMost(p.pings, delay, Window)
}

// Report returns this node's report for the others.
func (m *Monitor) Report() Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	delays := delaysOf(m.samples(now))
	return Report{
		Delays:      summarize(delays),
		Usual:       usualDelay(slices.Concat(m.history, delays)),
		Flush:       m.situation.Flush,
		Serving:     m.verdict.Sick == "" && !m.situation.Draining,
		Fit:         !m.situation.Draining && m.situation.Leader != "" && len(m.probes) >= minProbes,
		Settling:    now.Sub(m.replacedAt) < settleTime,
		Unreachable: m.unreachable(now),
	}
}

// Verdict returns the result of the last Update.
func (m *Monitor) Verdict() Verdict {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.verdict
}

// Suspicious reports whether one of the latest probes was late. The node should then ask the others more often.
func (m *Monitor) Suspicious() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return summarize(delaysOf(m.samples(time.Now()))).Worst >= m.limit()
}

// StandsAside reports whether a node, which may be this one, is known to be sick or about to stop.
func (m *Monitor) StandsAside(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if name == m.self {
		return m.verdict.Sick != "" || m.situation.Draining
	}
	p := m.peers[name]
	return p != nil && !p.heard.IsZero() && !p.report.Serving
}

// Unheard returns how long ago each tracked node last answered a ping. For one that never has, it is the time
// since the first ping.
func (m *Monitor) Unheard() map[string]time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make(map[string]time.Duration)
	for name, p := range m.peers {
		all[name] = min(time.Since(p.heard), time.Since(p.tracked))
	}
	return all
}

// ElectionFlush returns how long a flush takes on the slowest disk that an election needs, if the last
// leader does not take part. It returns 0 if too few voters answer.
func (m *Monitor) ElectionFlush() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	flushes := []time.Duration{m.situation.Flush}
	for _, name := range m.answeringVoters(time.Now(), func(p *peer) bool { return p != m.peers[m.leader] }) {
		flushes = append(flushes, m.peers[name].report.Flush)
	}
	if len(flushes) < m.majority() {
		return 0
	}
	slices.Sort(flushes)
	return flushes[m.majority()-1]
}

// limit is the mean delay from which this node is slow. Clients that leave it may have to go to a far node,
// which must be worth the longer way.
func (m *Monitor) limit() time.Duration { return m.baseLimit + m.situation.RoundTrip }

// samples returns the state of the probes, the oldest first.
func (m *Monitor) samples(now time.Time) []sample {
	samples := make([]sample, len(m.probes))
	for i, p := range m.probes {
		samples[i] = p.sample(now, 2*m.situation.RoundTrip) // to the leader, and from there to a majority
	}
	return samples
}

func delaysOf(samples []sample) []time.Duration {
	delays := make([]time.Duration, len(samples))
	for i, s := range samples {
		delays[i] = s.delay
	}
	return delays
}

// isRecent reports whether a node that was heard at the given time still counts as reachable.
func (m *Monitor) isRecent(heard, now time.Time) bool {
	return now.Sub(heard) < unreachableAfter+4*m.situation.RoundTrip
}

// unreachable returns the sorted names of the nodes that have not answered for some seconds.
func (m *Monitor) unreachable(now time.Time) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.peers)), func(name string) bool {
		return m.isRecent(m.peers[name].heard, now) || m.isRecent(m.peers[name].tracked, now)
	})
}

// answeringVoters returns the names of the other voters that have answered recently, and for which ok is true.
func (m *Monitor) answeringVoters(now time.Time, ok func(*peer) bool) (names []string) {
	for _, name := range m.situation.Voters {
		if p := m.peers[name]; p != nil && m.isRecent(p.heard, now) && ok(p) {
			names = append(names, name)
		}
	}
	return names
}

func (m *Monitor) majority() int { return len(m.situation.Voters)/2 + 1 }
