package node

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/pause"
)

// rankTimeout is how long a node spends comparing logs with the others after the leader's crash.
const rankTimeout = 50 * time.Millisecond

// watchLeader starts an election as soon as the network reports that the leader's process has crashed, or
// when the followers agree that the leader is silent. A false alarm only costs an election.
func (n *Node) watchLeader(ctx context.Context) {
	for {
		l := n.leader.Load()
		var check <-chan time.Time
		if l.ID != "" && !l.Self {
			check = time.After(n.checkSilence(ctx, l))
		}
		select {
		case name := <-n.cfg.Network.Crashed():
			n.activity.recordCrash(name, time.Now())
			n.onCrash(ctx, name)
		case <-check:
		case <-l.changed():
		case <-ctx.Done():
			return
		}
	}
}

// onCrash makes this node a candidate, when its turn comes, if the crashed node was its leader. A sick node
// leaves that to the others, because a lossy link can look like a crash.
func (n *Node) onCrash(ctx context.Context, name string) {
	addr, leader := n.raft.LeaderWithID()
	term := n.raft.CurrentTerm()
	rivals, ok := n.rivals(leader)
	if !ok || string(addr) != name || n.raft.State() != raft.Follower || n.isSick() {
		return
	}
	rank := n.electionRank(rivals, n.lastIndexes(ctx, serverNames(rivals)))
	if n.waitForTurn(ctx, rank, leader, term) {
		n.log.Debug("the leader has crashed, starting an election", "leader", name, "term", term, "rank", rank)
		n.metrics.crash()
		n.campaign()
	}
}

// rivals returns the voters other than this node and the lost leader. ok is false if this node is not a voter.
func (n *Node) rivals(leader raft.ServerID) (rivals []raft.Server, ok bool) {
	for _, s := range n.voters() {
		switch s.ID {
		case n.server:
			ok = true
		case leader:
		default:
			rivals = append(rivals, s)
		}
	}
	return rivals, ok
}

// electionRank returns this node's place, from 0, in the order in which it and its rivals should campaign.
// Sick nodes come last. Otherwise the longest log comes first, because no node votes for a log shorter than
// its own. Ties go by the order of Raft's configuration.
//
// last has the last log indexes by node name. A missing one counts as equal to this node's, unless there is no
// connection to that rival. Then it is probably down, and nobody should wait for its turn.
func (n *Node) electionRank(rivals []raft.Server, last map[string]uint64) (rank int) {
	order := serverNames(n.servers())
	mine := last[n.cfg.Name]
	for _, name := range serverNames(rivals) {
		theirs, ok := last[name]
		if !ok {
			if !n.connected(name) {
				continue
			}
			theirs = mine
		}
		ahead := theirs > mine || theirs == mine && slices.Index(order, name) < slices.Index(order, n.cfg.Name)
		if aside := n.health.StandsAside(n.cfg.Name); aside != n.health.StandsAside(name) {
			ahead = aside
		}
		if ahead {
			rank++
		}
	}
	return rank
}

// waitForTurn waits until this node should campaign to succeed the leader of term. It returns false if
// that is no longer needed.
//
// Only the best-ranked node campaigns at once: a split vote would cost another election timeout, and a
// disk may need 200 ms to store a vote. The others wait for one election timeout per rank, or until they have
// refused a candidate their vote. That happens if the lost leader's last entries arrived here after the ranking.
func (n *Node) waitForTurn(ctx context.Context, rank int, leader raft.ServerID, term uint64) bool {
	turn := time.After(time.Duration(rank) * (n.electionTimeout() + n.slowVoteTime()))
	for waiting := rank > 0; waiting; {
		select {
		case <-n.voteRefusals:
			waiting = n.raft.CurrentTerm() == term // then the signal is from an earlier election
		case <-turn:
			waiting = false
		case <-ctx.Done():
			return false
		}
	}
	return n.leaderless(leader, term)
}

// lastIndexes returns the last log index of the named nodes and of this one. It polls until the
// answers are stable, because nodes may still be storing the crashed leader's last entries. It returns nil if
// a node is too far away for that: a refused vote shows a longer log just as soon.
func (n *Node) lastIndexes(ctx context.Context, names []string) (last map[string]uint64) {
	if slices.ContainsFunc(names, func(name string) bool { return 2*n.roundTrips.distance(name) > rankTimeout }) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, rankTimeout)
	defer cancel()
	for {
		now := make(map[string]uint64)
		for name, id := range n.identifyAll(ctx, names) {
			now[name] = id.Last
		}
		now[n.cfg.Name] = n.raft.LastIndex()
		if len(now) > len(names) && maps.Equal(now, last) || ctx.Err() != nil {
			return now
		}
		last = now
		pause.For(ctx, rankTimeout/16)
	}
}

// leaderless reports whether a lost leader still has no successor, so that this node should
// campaign. That includes a later term in which this node has not voted, because it refused a
// candidate with a shorter log.
func (n *Node) leaderless(leader raft.ServerID, term uint64) bool {
	_, now := n.raft.LeaderWithID()
	if n.raft.State() != raft.Follower {
		return false
	}
	current := n.raft.CurrentTerm()
	return now == leader && current == term || now == "" && current > term && n.store.Voted() < current
}
