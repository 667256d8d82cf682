package node

import (
	"time"

	"github.com/hashicorp/raft"
)

// maxElectionBackoff covers the slowest election. The candidate and then a voter each store the term and a
// vote, and each of these four writes may take almost 5 s before its node exits.
const maxElectionBackoff = 20 * time.Second

// electionBackoff is the state of the exponential backoff of elections. Only trackLeader uses it. See ADR 130.
type electionBackoff struct {
	term  uint64        // the term at the last update
	delay time.Duration // grows with each term that begins without a leader
	led   time.Time     // when this node last led; zero once it has followed another
}

// updateElectionBackoff returns how much longer than electionTimeout Raft should now wait for a leader or for votes.
//
// The part of the timeout that allows for disks doubles with each new term, until there is a leader. It does not
// grow without a majority, because a candidate that loses the pre-vote begins no term.
func (n *Node) updateElectionBackoff() time.Duration {
	b := &n.backoff
	term := n.raft.CurrentTerm()
	leader, _ := n.raft.LeaderWithID()
	switch {
	case n.raft.State() == raft.Leader:
		*b = electionBackoff{led: time.Now()}
	case leader != "" && time.Since(n.raft.LastContact()) < n.electionTimeout():
		// Raft applies a shorter timeout at once, so it would give up a leader whose last contact is older.
		*b = electionBackoff{}
	case term > b.term && b.term > 0:
		b.delay = min(2*b.delay+n.cfg.HeartbeatTimeout, maxElectionBackoff)
	}
	b.term = term

	// A sick node leaves the others the time for one election. So does a leader that has lost its place,
	// because it may be sick without knowing it yet.
	if headStart := n.roundTimeout(); n.raft.State() != raft.Leader && (n.isSick() || time.Since(b.led) < headStart) {
		return max(b.delay, headStart)
	}
	return b.delay
}

// slowVoteTime returns how long the votes of a majority will take if that needs a disk that has just been slow,
// up to a limit, and otherwise 0. It spares the elections in which the backoff would grow to that time. It must
// be known beforehand, because Raft does not extend the timeout of an election that has begun
// (findings/raft-candidate-ignores-reloaded-timeout.sh).
func (n *Node) slowVoteTime() time.Duration {
	const (
		syncsPerVote = 4 // two for the term, and two for the vote
		// The flush may have been a single stall, and a lost pre-vote waits for the whole timeout, too.
		longest = 4 * time.Second
	)
	votes := syncsPerVote * n.health.ElectionFlush()
	if votes < n.cfg.HeartbeatTimeout/2 {
		return 0
	}
	return min(votes, longest)
}
