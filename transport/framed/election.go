package framed

import (
	"math/rand/v2"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

const (
	// electionTime is how long a hello waits for a leader. It is shorter than the clients' timeout.
	electionTime = 500 * time.Millisecond
	// jitter is the maximum random delay before waiting clients are sent to a new leader.
	jitter = 20 * time.Millisecond
)

// waitLeader returns the leader. If no leader is known, it waits for an election.
//
// When a leader dies, all its clients reconnect to the other nodes at once. Waiting keeps them from
// retrying in a loop, and the jitter keeps them from hitting the new leader as a thundering herd.
func (g *Gateway) waitLeader() parley.Leader {
	timeout := time.NewTimer(electionTime)
	defer timeout.Stop()
	for waited := false; ; waited = true {
		leader, changed := g.cfg.Leadership()
		if leader.ID != "" && !leader.Self && waited {
			time.Sleep(rand.N(jitter))
		}
		if leader.Self || leader.ID != "" {
			return leader
		}
		select {
		case <-changed:
		case <-timeout.C:
			return leader
		}
	}
}
