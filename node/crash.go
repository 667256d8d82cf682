package node

import (
	"context"
	"maps"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/pause"
)

// rankTimeout is how long a node spends comparing logs with the others after the leader's crash.
const rankTimeout = 50 * time.Millisecond

// watchCrashes starts an election as soon as the network reports that the leader's process has
// crashed, without waiting for the heartbeat timeout. A false report only costs an election.
func (n *Node) watchCrashes(ctx context.Context) {
	for {
		select {
		case name := <-n.cfg.Network.Crashed():
			n.activity.recordCrash(name, time.Now())
			n.onCrash(ctx, name)
		case <-ctx.Done():
			return
		}
	}
}

// onCrash makes this node a candidate, when its turn comes, if the crashed node was its leader.
func (n *Node) onCrash(ctx context.Context, name string) {
	addr, leader := n.raft.LeaderWithID()
	term := n.raft.CurrentTerm()
	if string(addr) != name || n.raft.State() != raft.Follower {
		return
	}
	select {
	case <-n.voteRefusals: // drop a stale signal from an earlier election
	default:
	}
	rank, ok := n.electionRank(ctx, leader)
	if !ok {
		return
	}
	// Only the best-ranked node campaigns at once: a split vote would cost another election timeout,
	// and a disk may need 200 ms to store a vote. The others wait for one heartbeat timeout per rank,
	// or until they have refused a candidate their vote. That happens if the crashed leader's last
	// entries arrived here after the ranking.
	if rank > 0 {
		select {
		case <-n.voteRefusals:
		case <-time.After(time.Duration(rank) * n.cfg.HeartbeatTimeout):
		case <-ctx.Done():
		}
	}
	if ctx.Err() != nil || !n.leaderless(leader, term) {
		return
	}
	n.log.Debug("the leader has crashed, starting an election", "leader", name, "term", term, "rank", rank)
	n.metrics.crash()
	n.campaign()
}

// electionRank returns this node's place, from 0, in the order in which the surviving voters should
// campaign. The longest log comes first, because no node votes for a log shorter than its own. Ties
// go by the order of Raft's configuration. ok is false if this node is not a voter.
func (n *Node) electionRank(ctx context.Context, leader raft.ServerID) (electionRank int, ok bool) {
	var names []string
	before := make(map[string]bool) // the voters that precede this node in the configuration
	for _, s := range n.servers() {
		switch {
		case s.Suffrage != raft.Voter || s.ID == leader:
		case s.ID == n.server:
			ok = true
		default:
			names = append(names, string(s.Address))
			before[string(s.Address)] = !ok
		}
	}
	if !ok {
		return 0, false
	}
	last := n.lastIndexes(ctx, names)
	mine := last[n.cfg.Name]
	for _, name := range names {
		theirs, ok := last[name]
		if !ok {
			theirs = mine
		}
		if theirs > mine || theirs == mine && before[name] {
			electionRank++
		}
	}
	return electionRank, true
}

// lastIndexes returns the last log index of the named nodes and of this one. It polls until the
// answers are stable, because nodes may still be storing the crashed leader's last entries.
func (n *Node) lastIndexes(ctx context.Context, names []string) (last map[string]uint64) {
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

// leaderless reports whether a crashed leader still has no successor, so that this node should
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
