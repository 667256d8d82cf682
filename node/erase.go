package node

import (
	"context"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
)

// Erase makes one step of erasing what a user has written. The first step begins at 0, and each returns
// where the next one begins. A step goes on when the leader changes.
func (n *Node) Erase(ctx context.Context, user string, from parley.MessageID) (e fsm.Erasure, err error) {
	retry := func(f func() error) error {
		election, cancel := context.WithTimeout(ctx, leaderlessStep)
		defer cancel()
		for {
			if err := f(); err == nil || n.stopping.Load() || !parley.CodeOf(err).Retryable() || !pause.For(election, tick) {
				return err
			}
		}
	}
	if err := retry(func() error { return n.checkpointAcknowledged(ctx) }); err != nil {
		return e, err
	}
	if e, err = n.fsm.FindErasure(user, from); err != nil || e.Messages == 0 {
		return e, err
	}
	return e, retry(func() error { return n.tryOnLeader(ctx, callErase, adminRequest{Erasure: e}) })
}
