package node

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
)

// leaderCheck confirms that this node is still the leader, as a linearizable read requires. It sends
// a heartbeat to all voters. If a majority answers in the same term, no other leader was elected
// before the check began, so this leader knows every entry that was committed by then.
//
// Raft's VerifyLeader does not prove that. It accepts the response to a heartbeat that was sent
// before the check, and this process may have been paused since, while another leader was elected.
//
// There is at most one goroutine for each voter.
type leaderCheck struct {
	n *Node

	mu     sync.Mutex
	voters map[raft.ServerID]*voter
	active *check // the check in progress, or nil
}

// check is one round of heartbeats that asks all voters to confirm the leader.
type check struct {
	term      uint64
	needed    int                    // how many other voters must confirm
	answers   map[raft.ServerID]bool // for each voter that has answered, whether it confirmed
	confirmed chan struct{}          // closed when enough voters have confirmed
}

type voter struct {
	raft.Server
	busy bool // a goroutine is sending heartbeats to this voter
}

// confirm returns nil once a majority of the voters has confirmed, after the call began, that term
// is still the current term. It must not be called concurrently.
func (lc *leaderCheck) confirm(ctx context.Context, term uint64) error {
	servers := lc.n.servers()
	c := &check{term: term, answers: make(map[raft.ServerID]bool), confirmed: make(chan struct{})}
	var others []raft.Server
	voters := 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID != lc.n.server {
			others = append(others, s)
		}
	}
	c.needed = voters/2 + 1 - (voters - len(others)) // this node counts toward the majority, if it is a voter
	if c.needed <= 0 {
		return nil
	}
	l := lc.n.leader.Load()
	if !l.Self {
		return lc.n.notLeader()
	}
	lc.start(c, others)
	defer lc.start(nil, nil)
	select {
	case <-c.confirmed:
		return nil
	case <-l.changed:
		return lc.n.notLeader()
	case <-lc.n.quit:
		return errStopping
	case <-ctx.Done():
		return parley.Errorf(parley.CodeNoQuorum, "a majority did not confirm the leader in time")
	}
}

// start makes c the active check, and has it sent to the other voters. A nil c ends the active check.
func (lc *leaderCheck) start(c *check, others []raft.Server) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	if lc.voters == nil {
		lc.voters = make(map[raft.ServerID]*voter)
	}
	lc.active = c
	for _, s := range others {
		v := lc.voters[s.ID]
		if v == nil {
			v = &voter{}
			lc.voters[s.ID] = v
		}
		v.Server = s
		if !v.busy { // otherwise the running goroutine picks up the new check when it is done with the old one
			v.busy = lc.n.background(func() { lc.askVoter(v) })
		}
	}
}

// askVoter sends heartbeats to one voter for as long as the active check needs its answer.
func (lc *leaderCheck) askVoter(v *voter) {
	for {
		c, s := lc.current(v)
		if c == nil {
			return
		}
		req := raft.AppendEntriesRequest{
			RPCHeader: lc.n.rpcHeader(),
			Term:      c.term,
		}
		var resp raft.AppendEntriesResponse
		err := lc.n.link.Heartbeat(s.ID, s.Address, &req, &resp)
		if err == nil && resp.Term == c.term {
			lc.recordYes(c, s.ID)
		} else if err == nil || !lc.waitToRetry() {
			lc.recordNo(c, s.ID)
		}
	}
}

// current returns the active check if it still needs v's answer. Otherwise it marks v as idle and
// returns nil, and v's goroutine must exit.
func (lc *leaderCheck) current(v *voter) (*check, raft.Server) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	c := lc.active
	if c == nil || c.done() || lc.n.stopped() {
		v.busy = false
		return nil, raft.Server{}
	}
	if _, asked := c.answers[v.ID]; asked {
		v.busy = false
		return nil, raft.Server{}
	}
	return c, v.Server
}

func (c *check) done() bool {
	select {
	case <-c.confirmed:
		return true
	default:
		return false
	}
}

func (lc *leaderCheck) recordYes(c *check, id raft.ServerID) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	c.answers[id] = true
	count := 0
	for _, yes := range c.answers {
		if yes {
			count++
		}
	}
	if count == c.needed {
		close(c.confirmed)
	}
}

// recordNo records that a voter has not confirmed this leader.
func (lc *leaderCheck) recordNo(c *check, id raft.ServerID) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	c.answers[id] = false
}

// waitToRetry waits before the next attempt to reach a voter. It returns false if the node is stopping.
func (lc *leaderCheck) waitToRetry() bool {
	t := time.NewTimer(lc.n.cfg.HeartbeatTimeout / 10)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-lc.n.quit:
		return false
	}
}
