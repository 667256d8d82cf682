package node

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// waitReadIndex waits until this node's state includes every command that any node acknowledged
// before the call, which makes a following read linearizable. forward lets a follower ask the leader
// for the read index. Without it, a follower returns an error.
func (n *Node) waitReadIndex(ctx context.Context, forward bool) error {
	index, err := n.readIndex(ctx, forward)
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

// readIndex returns the log index that the state must reach for a linearizable read. forward is as for waitReadIndex.
func (n *Node) readIndex(ctx context.Context, forward bool) (uint64, error) {
	switch l := n.leader.Load(); {
	case n.stopping.Load():
		return 0, errStopping
	case l.Self:
		return n.leaderReads.get(ctx)
	case !forward || l.ID == "":
		return 0, noQuorum(n.notLeader())
	}
	return n.followerReads.get(ctx)
}

// waitApplied waits until the state has applied the entry at index. It gives up if this node is
// removed meanwhile, because the entry would never arrive, and the client must read elsewhere.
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

// noQuorum turns a "not the leader" error that names no leader to redirect to into CodeNoQuorum.
func noQuorum(err *parley.Error) *parley.Error {
	if err.Leader == "" {
		return &parley.Error{Code: parley.CodeNoQuorum, Detail: err.Detail}
	}
	return err
}

// readRounds batches requests for the read index. All reads that arrived before a round began share its
// result. On a LAN, one round runs at a time. Over long lines they overlap, so that a read takes one round
// trip and not up to two. Its goroutines exit when no read is waiting.
type readRounds struct {
	n        *Node
	find     func() (uint64, error) // finds the read index; must time out by itself
	distance func() time.Duration   // the round trip that find needs if that is long, or 0

	mu      sync.Mutex
	next    *round // the round that new reads join, or nil if none is waiting
	running bool
}

type round struct {
	done  chan struct{}
	index uint64
	err   error
}

// get returns a read index from a round that begins after the call.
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
		resolve := func() {
			now.index, now.err = r.find()
			close(now.done)
		}
		step := pipelineStep(r.distance())
		if step > 0 && r.n.background(resolve) {
			time.Sleep(step)
		} else {
			resolve()
		}
	}
}

// leaderReadIndex returns the read index: the log index that a node must have applied before it
// answers a linearizable query. reader is the report of the follower that asks, or nil.
//
// That is Raft's commit index, once this leader has applied an entry of its own in this term. Before
// that, the commit index may lag behind what earlier leaders have acknowledged. It may also point at
// the no-op that begins the term, which the state machine never sees.
//
// Entries that are not on the leader's disk yet do not count, because no node applies them (docs/adr/0016).
// So reads never wait for that disk, and the probes of followers show when only the leader is slow.
func (n *Node) leaderReadIndex(ctx context.Context, reader termReport) (uint64, error) {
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
	index := n.store.Durable(n.raft.CommitIndex())
	if err := n.confirmLeader(ctx, term, reader); err != nil {
		return 0, err
	}
	return index, nil
}

// askReadIndex asks the leader for the read index. If leadership changes meanwhile, it does not wait for the
// old leader, which may be silent, but starts over.
func (n *Node) askReadIndex(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, n.roundTimeout())
	defer cancel()
	for {
		l := n.leader.Load()
		switch {
		case l.Self:
			return n.leaderReadIndex(ctx, nil)
		case l.ID == "":
			return 0, noQuorum(n.notLeader())
		}
		call, stop := l.whileCurrent(ctx)
		b, err := n.cfg.Network.Peer(l.ID).Call(call, callReadIndex, n.reportTerm())
		stop()
		switch {
		case err != nil && ctx.Err() == nil && n.leader.Load() != l:
			continue
		case err != nil:
			return 0, err
		case len(b) != 8:
			return 0, parley.Errorf(parley.CodeUnsupported, "%s answered %s with %d bytes", l.ID, callReadIndex, len(b))
		}
		return binary.BigEndian.Uint64(b), nil
	}
}

// handleReadIndex serves a follower's request for the read index. The follower has batched its reads already.
func (n *Node) handleReadIndex(ctx context.Context, reader termReport) ([]byte, error) {
	if !n.leader.Load().Self {
		return nil, n.notLeader()
	}
	index, err := n.leaderReadIndex(ctx, reader)
	if err != nil {
		return nil, err
	}
	return binary.BigEndian.AppendUint64(nil, index), nil
}
