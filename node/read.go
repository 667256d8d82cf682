package node

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

// waitReadIndex waits until this node's own state has every command that any node
// acknowledged before the call.
func (n *Node) waitReadIndex(ctx context.Context, forward bool) error {
	if n.stopping.Load() {
		return errStopping
	}
	from := n.leaderReads
	if l := n.leader.Load(); !l.Self {
		if !forward || l.ID == "" {
			return noQuorum(n.notLeader())
		}
		from = n.followerReads
	}
	index, err := from.get(ctx)
	if err == nil {
		err = n.waitApplied(ctx, index)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fsm.ErrClosed):
		return errStopping
	case errors.Is(err, context.DeadlineExceeded):
		return parley.Errorf(parley.CodeNoQuorum, "the read was not confirmed within the deadline")
	}
	return err
}

// waitApplied waits until the state has the entry at index. A node that is removed before never
// gets the entry, so its reads must go to another node.
func (n *Node) waitApplied(ctx context.Context, index uint64) error {
	for {
		round, cancel := context.WithTimeout(ctx, n.roundTimeout())
		err := n.fsm.WaitApplied(round, index)
		cancel()
		switch {
		case err == nil || ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded):
			return err
		case n.removed():
			return noQuorum(n.notLeader())
		}
	}
}

// noQuorum returns CodeNoQuorum if there is no leader.
func noQuorum(err *parley.Error) *parley.Error {
	if err.Leader == "" {
		return &parley.Error{Code: parley.CodeNoQuorum, Detail: err.Detail}
	}
	return err
}

// readRounds finds read indexes. There is one round at a time, and all reads that came before it
// began share it. The goroutine ends when no reads wait.
type readRounds struct {
	n    *Node
	find func() (uint64, error) // bounded in time

	mu      sync.Mutex
	next    *round // of the reads that wait for the next round
	running bool
}

type round struct {
	done  chan struct{}
	index uint64
	err   error
}

func (r *readRounds) get(ctx context.Context) (uint64, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &round{done: make(chan struct{})}
	}
	mine := r.next
	if !r.running {
		r.running = r.n.background(r.run)
	}
	running := r.running
	r.mu.Unlock()
	if !running {
		return 0, errStopping
	}
	select {
	case <-mine.done:
		return mine.index, mine.err
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

func (r *readRounds) run() {
	for {
		r.mu.Lock()
		now := r.next
		r.next = nil
		r.running = now != nil
		r.mu.Unlock()
		if now == nil {
			return
		}
		now.index, now.err = r.find()
		close(now.done)
	}
}

// leaderReadIndex returns the read index: the log index that a read on any node must wait for.
//
// It is Raft's commit index, after this leader has applied an entry in its own term
// (proposer.committedInTerm). Before that, the commit index may be that of the no-op at the
// beginning of the term, which the state machine never sees. It may also be too low for what
// previous leaders have acknowledged.
func (n *Node) leaderReadIndex(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, n.roundTimeout())
	defer cancel()
	term := n.raft.CurrentTerm()
	if n.raft.State() != raft.Leader {
		return 0, n.notLeader()
	}
	if err := n.commitInTerm(ctx); err != nil {
		return 0, err
	}
	if n.proposer.committedInTerm.Load() != term {
		return 0, n.notLeader()
	}
	index := n.raft.CommitIndex()
	if err := n.leaderCheck.confirm(ctx, term); err != nil {
		return 0, err
	}
	return index, nil
}

// askReadIndex asks the leader for the read index.
func (n *Node) askReadIndex(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, n.roundTimeout())
	defer cancel()
	l := n.leader.Load()
	if l.ID == "" || l.Self {
		return 0, noQuorum(n.notLeader())
	}
	b, err := n.cfg.Network.Peer(l.ID).Call(ctx, callReadIndex, nil)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, parley.Errorf(parley.CodeUnsupported, "%s answered %s with %d bytes", l.ID, callReadIndex, len(b))
	}
	return binary.BigEndian.Uint64(b), nil
}

// handleReadIndex is the other end of askReadIndex.
func (n *Node) handleReadIndex(ctx context.Context) ([]byte, error) {
	if !n.leader.Load().Self {
		return nil, n.notLeader()
	}
	index, err := n.leaderReads.get(ctx)
	if err != nil {
		return nil, err
	}
	return binary.BigEndian.AppendUint64(nil, index), nil
}
