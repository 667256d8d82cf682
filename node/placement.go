package node

import (
	"fmt"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Distance returns the round trip to a node that is far away, and 0 for any other.
func (n *Node) Distance(name string) time.Duration { return n.roundTrips.distance(name) }

// FailoverTimeout returns how long a request should be retried in order to outlast the loss of the
// leader. It is 2 s on a LAN with default settings.
func (n *Node) FailoverTimeout() time.Duration { return 2 * n.roundTimeout() }

// roundTripBetween returns the round trip between two nodes, as the lower of their two estimates. It
// reports false unless both nodes have answered, and one of them has an estimate.
func roundTripBetween(a, b string, identities map[string]identity) (time.Duration, bool) {
	first, firstAnswered := identities[a]
	second, secondAnswered := identities[b]
	if !firstAnswered || !secondAnswered {
		return 0, false
	}
	there, thereKnown := first.RoundTrips[b]
	back, backKnown := second.RoundTrips[a]
	if thereKnown && backKnown {
		return min(there, back), true
	}
	return max(there, back), thereKnown || backKnown || a == b
}

// listRoundTrips returns the known round trip of each pair of the names, which are sorted.
func listRoundTrips(names []string, identities map[string]identity) (all []parley.RoundTrip) {
	for i, from := range names {
		for _, to := range names[i+1:] {
			if d, ok := roundTripBetween(from, to, identities); ok {
				all = append(all, parley.RoundTrip{From: from, To: to, Milliseconds: float64(d.Microseconds()) / 1000})
			}
		}
	}
	return all
}

// leaderCost returns how long a command would take under a leader, on average over the voters at which
// it can start: the round trip to the leader, and from there to the nearest majority. It reports false
// if a round trip is not known.
func leaderCost(leader string, voters []string, identities map[string]identity) (time.Duration, bool) {
	var roundTrips []time.Duration // 0 for the leader itself
	var sum time.Duration
	for _, voter := range voters {
		d, ok := roundTripBetween(leader, voter, identities)
		if !ok {
			return 0, false
		}
		roundTrips = append(roundTrips, d)
		sum += d
	}
	slices.Sort(roundTrips)
	return roundTrips[len(voters)/2] + sum/time.Duration(len(voters)), true
}

// Another leader is much better if it saves at least minSaving, and a third of the time of a command.
const minSaving = 20 * time.Millisecond

// adviseLeader returns a line for operators if another voter would be a much better leader, and otherwise
// "". It gives no advice while a voter is down, because that changes which majority is nearest.
func adviseLeader(voters []string, identities map[string]identity) string {
	leaders := slices.DeleteFunc(slices.Clone(voters), func(name string) bool {
		return identities[name].Role != parley.RoleLeader
	})
	if len(leaders) != 1 {
		return ""
	}
	leader := leaders[0]
	current, ok := leaderCost(leader, voters, identities)
	if !ok {
		return ""
	}
	best, lowest := leader, current
	for _, name := range sorted(voters) {
		id := identities[name]
		if id.Draining || id.DiskFull || id.Sick != "" || id.Flush > slowFlush || lags(id, identities) {
			continue
		}
		if cost, ok := leaderCost(name, voters, identities); ok && cost < lowest {
			best, lowest = name, cost
		}
	}
	if current-lowest < max(minSaving, current/3) {
		return ""
	}
	return fmt.Sprintf("%s would be a better leader than %s: a message would take about %d ms instead of %d ms; "+
		"run 'parley admin transfer %[1]s'", best, leader, lowest.Milliseconds(), current.Milliseconds())
}
