package health

import (
	"slices"
	"time"
)

// Update compares this node with the others, and returns what it should do. Call it several times a second.
func (m *Monitor) Update(s Situation) Verdict {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.situation = s
	if s.Leader != "" && (s.Leader != m.leader || s.Term != m.term) {
		m.beginTerm(now)
	}
	m.trackCatchingUp(now)

	samples := m.samples(now)
	switch {
	case !exceeds(delaysOf(samples), m.limit()):
		m.slowSince = time.Time{}
	case m.slowSince.IsZero():
		m.slowSince = now
	}
	slow := !m.slowSince.IsZero() && m.isStillLate(samples)

	switch {
	case slow && m.othersAreMuchFaster(samples, now):
		m.stepAside(mainCause(samples, m.limit()), now)
	case now.After(m.sickUntil) || m.nobodyElseServes(now):
		m.stepBack()
	}

	m.verdict.Blamed, m.verdict.Successors = "", m.successors(now)
	if slow && m.blamesLeader(samples, now) {
		m.verdict.Blamed = s.Leader
	}
	switch {
	case m.verdict.Blamed != "" || len(m.verdict.Successors) > 0:
		m.unwanted = s.Leader
	case s.Leader != "":
		m.unwanted = ""
	}
	return m.verdict
}

// beginTerm starts over under a new leader, because an election makes the probes of all nodes late.
func (m *Monitor) beginTerm(now time.Time) {
	leader := m.situation.Leader
	replaced := m.unwanted != "" && m.unwanted != leader
	if replaced {
		m.replacedAt = now
	}
	// The old leader may have been the real cause. But a sick node that has won by chance should hand over.
	if cause := m.verdict.Sick; (cause == Network || cause == Backlog) && (leader != m.self || replaced) {
		m.stepBack()
	}
	m.leader, m.term, m.leaderSince = leader, m.situation.Term, now
	m.probes, m.history = nil, nil
}

// trackCatchingUp lets a node that has started, or was cut off, serve as soon as it has caught up. It was
// late for a good reason, and needs no convalescence.
func (m *Monitor) trackCatchingUp(now time.Time) {
	if m.verdict.Sick == "" && len(m.peers) > 0 && len(m.unreachable(now)) == len(m.peers) {
		m.catchingUp = true
	}
	if !m.catchingUp {
		return
	}
	for i, s := range m.samples(now) {
		if s.ended && s.delay < m.limit() && m.isRecent(m.probes[i].begun, now) {
			m.catchingUp, m.probes, m.history = false, m.probes[i:], nil
			m.stepBack()
			return
		}
	}
}

// isStillLate reports whether one of the newest probes is late, so that the trouble is not over yet.
func (m *Monitor) isStillLate(samples []sample) bool {
	return summarize(delaysOf(samples[max(len(samples)-2, 0):])).Worst >= m.limit()
}

// isWitness reports whether a node's report is newer than this node's trouble. An older one could look good
// although the same trouble has hit all nodes.
func (m *Monitor) isWitness(p *peer) bool { return p.heard.After(m.slowSince) }

// othersAreMuchFaster reports whether this slow node is the exception. Under a slow leader, or under a load
// that is too much for any node, it is not. So at most a minority is found sick at a time.
func (m *Monitor) othersAreMuchFaster(samples []sample, now time.Time) bool {
	mean := summarize(delaysOf(samples)).Mean
	faster := m.answeringVoters(now, func(p *peer) bool {
		return m.isWitness(p) && p.report.muchBetterThan(mean)
	})
	if m.situation.Leader == m.self {
		return len(faster) >= m.majority() // otherwise every command needs this node anyway
	}
	return 2*len(faster) > len(m.answeringVoters(now, func(*peer) bool { return true }))
}

// nobodyElseServes reports whether all voters that answer are sick or about to stop. Then a sick node is
// better than none.
func (m *Monitor) nobodyElseServes(now time.Time) bool {
	aside := m.answeringVoters(now, func(p *peer) bool { return !p.report.Serving })
	serving := m.answeringVoters(now, func(p *peer) bool { return p.report.Serving })
	return len(aside) > 0 && len(serving) == 0
}

func (m *Monitor) stepAside(cause Cause, now time.Time) {
	m.sickUntil = now.Add(Convalescence)
	switch {
	case m.verdict.Sick == "":
		m.verdict.Sick, m.verdict.Since = cause, now
	case m.situation.Leader != "": // without a leader, all causes look like the network
		m.verdict.Sick = cause
	}
}

func (m *Monitor) stepBack() { m.verdict.Sick, m.verdict.Since = "", time.Time{} }

// isSettling reports whether this node or another has changed the leader too recently to do it again.
func (m *Monitor) isSettling(now time.Time) bool {
	others := m.answeringVoters(now, func(p *peer) bool { return p.report.Settling })
	return now.Sub(m.replacedAt) < settleTime || len(others) > 0
}

// blamesLeader reports whether this slow follower waits for the leader, although its links to enough
// other followers for a majority are good.
func (m *Monitor) blamesLeader(samples []sample, now time.Time) bool {
	leader := m.situation.Leader
	if leader == "" || leader == m.self || mainCause(samples, m.limit()) == Disk || m.isSettling(now) {
		return false
	}
	waits := make([]time.Duration, len(samples))
	for i, s := range samples {
		waits[i] = s.network
	}
	if !exceeds(waits, m.limit()) {
		return false
	}
	mean := summarize(waits).Mean
	near := m.answeringVoters(now, func(p *peer) bool {
		return p != m.peers[leader] && m.isWitness(p) && len(p.pings) >= minProbes && summarize(p.pings).muchBetterThan(mean)
	})
	return 1+len(near) >= m.majority()
}

// successors returns the voters to which this node should hand over, if it leads.
func (m *Monitor) successors(now time.Time) []string {
	if m.situation.Leader != m.self {
		m.bridgeSince = time.Time{}
		return nil
	}
	candidates := m.answeringVoters(now, func(p *peer) bool { return p.report.Fit && p.report.Serving })
	if m.verdict.Sick != "" {
		// Other causes may come from the leader's load, and would then follow the leadership from node to node.
		mayMove := m.verdict.Sick == Disk || m.verdict.Since.Before(m.leaderSince) || !m.isSettling(now)
		well := m.answeringVoters(now, func(p *peer) bool {
			return p.report.Fit && (p.report.Serving || p.report.Delays.Mean < m.limit())
		})
		if len(well) >= m.majority() && mayMove {
			return candidates
		}
		return nil
	}

	bridges := slices.DeleteFunc(candidates, func(name string) bool { return !m.reachesMore(m.peers[name], now) })
	switch {
	case len(bridges) == 0:
		m.bridgeSince = time.Time{}
	case m.bridgeSince.IsZero():
		m.bridgeSince = now
	case now.Sub(m.bridgeSince) >= bridgeAfter && !m.isSettling(now):
		return bridges
	}
	return nil
}

// reachesMore reports whether another node reaches all voters that this one reaches, and at least one more.
func (m *Monitor) reachesMore(p *peer, now time.Time) (more bool) {
	mine := m.unreachable(now)
	for _, voter := range m.situation.Voters {
		missedHere, missedThere := slices.Contains(mine, voter), slices.Contains(p.report.Unreachable, voter)
		if missedThere && !missedHere {
			return false
		}
		more = more || missedHere && !missedThere
	}
	return more
}
