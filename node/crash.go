package node

import (
	"context"
	"maps"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/pause"
)

// rankTimeout is the maximum time to ask the other nodes for the ends of their logs.
const rankTimeout = 50 * time.Millisecond

// watchCrashes starts an election when the network reports that the leader's process has
// crashed. It does not wait for the heartbeat timeout. A false report only costs an election.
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

func (n *Node) onCrash(ctx context.Context, name string) {
	addr, leader := n.raft.LeaderWithID()
	term := n.raft.CurrentTerm()
	if string(addr) != name || n.raft.State() != raft.Follower {
		return
	}
	select {
	case <-n.voteRefusals: // of another election
	default:
	}
	rank, ok := n.electionRank(ctx, leader)
	if !ok {
		return
	}
	// Only the first node campaigns at once. Two candidates in one term would cost another
	// election timeout, and a disk may take 200 ms to store a vote. The next node waits for
	// that time, or until it has refused its vote to the first one. That happens if the
	// crashed leader's last message arrived after rank.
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

// electionRank returns this node's position among the remaining voters, who all ask each other.
// The longest log is first, because a node does not vote for a shorter log than its own.
// Equal logs are in the order of the configuration. ok is false if this node has no vote.
func (n *Node) electionRank(ctx context.Context, leader raft.ServerID) (electionRank int, ok bool) {
	var names []string
	before := make(map[string]bool) // in the configuration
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

// lastIndexes returns the last log index of some nodes and of this one. It asks until the
// answers no longer change, because nodes may still store the crashed leader's last messages.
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

// leaderless reports whether a crashed leader has no successor yet. Another candidate may
// have asked this node for its vote and been refused because its log is shorter.
func (n *Node) leaderless(leader raft.ServerID, term uint64) bool {
	_, now := n.raft.LeaderWithID()
	if n.raft.State() != raft.Follower {
		return false
	}
	current := n.raft.CurrentTerm()
	return now == leader && current == term || now == "" && current > term && n.store.Voted() < current
}
