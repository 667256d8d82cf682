package framed

import (
	"math/rand/v2"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/wire"
	"github.com/parley-chat/parley/wire/mux"
)

// accept decides on a hello. It returns the encoded answer, and either the server for the connection
// or the reason why the client is refused or redirected.
func (g *Gateway) accept(frame wire.Classic) (server *mux.Server, answer []byte, reason error) {
	mode, refusal := wire.ParseHello(frame)
	if refusal != nil {
		return nil, wire.AppendHelloRefusal(nil, refusal), refusal
	}
	w := wire.Welcome{Node: g.nodeID, MaxFrame: g.cfg.MaxFrame, Idle: g.cfg.IdleTimeout}
	if g.Generation != nil {
		w.Generation = g.Generation()
	}
	welcome := wire.AppendWelcome(nil, w)
	if mode == wire.ModeAny {
		return g.stay, welcome, nil
	}
	leader := parley.Leader{Self: true}
	if g.cfg.Leadership != nil {
		leader = g.waitLeader()
	}
	switch {
	case leader.Self:
		return g.follow, welcome, nil
	case leader.ID == "":
		refusal = parley.Errorf(parley.CodeNoQuorum, "no leader is known at the moment")
		return nil, wire.AppendHelloRefusal(nil, refusal), refusal
	}
	redirect := &wire.Redirect{Node: leader.ID, Addr: leader.Client}
	if g.Distance != nil {
		redirect.RoundTrip = g.Distance(leader.ID)
	}
	return nil, wire.AppendRedirect(nil, *redirect), redirect
}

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
