package node

import (
	"context"
	"encoding/json"
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// When the leader's host or network fails, no connection is closed, and only its silence shows that. Raft's
// randomized timers take up to three election timeouts to notice, and over long lines their candidates often
// split the vote. So the followers ask each other. If a majority hears nothing, they go on as after a
// crash. This only decides who campaigns and when: the election itself is Raft's. See docs/adr/0111.
//
// A leader whose answers keep coming late is treated in the same way. See docs/adr/0134.

// silenceReport is a follower's answer to the question whether its leader is silent.
type silenceReport struct {
	Term   uint64 `json:"term"`
	Silent bool   `json:"silent"`
	Last   uint64 `json:"last"` // the last index in its log
}

// untilSilent returns how long it takes until the named leader counts as silent here, if no message arrives.
// One that this node blames for its late probes counts as silent already.
func (n *Node) untilSilent(leader string) time.Duration {
	if n.health.Verdict().Blamed == leader {
		return 0
	}
	return n.silenceTimeout(leader) - time.Since(n.link.LastFromLeader())
}

// checkSilence starts an election, when this node's turn comes, if a majority of the voters hears nothing
// from the leader l. It returns when to check again.
func (n *Node) checkSilence(ctx context.Context, l *leadership) (next time.Duration) {
	if left := n.untilSilent(l.ID); left > 0 {
		return left
	}
	term := n.raft.CurrentTerm()
	rivals, ok := n.rivals(l.server)
	if !ok || !n.follows(term, l.server) {
		return tick
	}
	last, silent := n.pollSilence(ctx, l, term, rivals)
	if !silent || n.untilSilent(l.ID) > 0 { // a delayed message may have arrived meanwhile
		return tick
	}
	if n.waitForTurn(ctx, n.electionRank(rivals, last), l.server, term) && n.untilSilent(l.ID) <= 0 {
		if n.health.Verdict().Blamed == l.ID {
			n.log.Warn(l.ID + " answers a majority of the nodes too late, starting an election")
		} else {
			n.log.Debug("the leader is silent, starting an election", "leader", l.ID, "term", term)
		}
		n.campaign()
	}
	return tick
}

// pollSilence reports whether this node and enough of its rivals to form a majority hear nothing from the
// leader. It also returns the last log indexes of this node and of those that have agreed, by node name.
func (n *Node) pollSilence(
	ctx context.Context, l *leadership, term uint64, rivals []raft.Server,
) (last map[string]uint64, silent bool) {
	ctx, cancel := context.WithTimeout(ctx, n.electionTimeout()+n.silenceTimeout(l.ID))
	defer cancel()
	ctx, stop := l.whileCurrent(ctx)
	defer stop()

	var mu sync.Mutex
	agreed := map[string]uint64{n.cfg.Name: n.raft.LastIndex()}
	silent = enoughAgree(ctx, rivals, len(n.voters())/2, func(ctx context.Context, s raft.Server) bool {
		var report silenceReport
		body, err := n.cfg.Network.Peer(string(s.Address)).Call(ctx, callSilence, []byte(l.ID))
		if err != nil || json.Unmarshal(body, &report) != nil || report.Term != term || !report.Silent {
			return false
		}
		mu.Lock()
		defer mu.Unlock()
		agreed[string(s.Address)] = report.Last
		return true
	})
	mu.Lock()
	defer mu.Unlock()
	return maps.Clone(agreed), silent
}

// handleSilence answers whether the named leader is silent here. If its timeout has not passed yet, the answer
// waits for it, which saves the caller a round trip.
func (n *Node) handleSilence(ctx context.Context, leader string) ([]byte, error) {
	if !pause.For(ctx, n.untilSilent(leader)) {
		return nil, parley.Errorf(parley.CodeInterrupted, "%s: %v", callSilence, context.Cause(ctx))
	}
	return json.Marshal(silenceReport{Term: n.raft.CurrentTerm(), Silent: n.untilSilent(leader) <= 0, Last: n.raft.LastIndex()})
}
