package node

import (
	"context"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
)

// Erase erases one batch of a user's messages, beginning at the position from. The first call passes
// 0, and the result says where the next call begins. Erase retries across a change of leader.
func (n *Node) Erase(ctx context.Context, user string, from parley.MessageID) (e fsm.Erasure, err error) {
	if err := n.retry(ctx, func() error { return n.checkpointAcknowledged(ctx) }); err != nil {
		return e, err
	}
	if e, err = n.fsm.FindErasure(user, from); err != nil || e.Messages == 0 {
		return e, err
	}
	return e, n.retry(ctx, func() error { return n.tryOnLeader(ctx, callErase, adminRequest{Erasure: e}) })
}

// retry calls f until it succeeds or fails for good, but for no longer than an election may take.
func (n *Node) retry(ctx context.Context, f func() error) error {
	election, cancel := context.WithTimeout(ctx, leaveStep)
	defer cancel()
	for {
		err := f()
		if err == nil || n.stopping.Load() || !parley.CodeOf(err).Retryable() || !pause.For(election, tick) {
			return err
		}
	}
}
