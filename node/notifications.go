package node

import (
	"context"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
)

// sendNotifications sends the alerts of the cluster whenever this node leads.
func (n *Node) sendNotifications(ctx context.Context) {
	for pause.For(ctx, tick) {
		l, term := n.leader.Load(), n.raft.CurrentTerm()
		if !l.Self || n.fsm.Policy().PushHosts == "" {
			continue
		}
		if err := n.sendNotificationsInTerm(ctx, l, term); ctx.Err() == nil {
			n.log.Debug("stopped sending alerts", "error", err)
		}
	}
}

func (n *Node) sendNotificationsInTerm(ctx context.Context, l *leadership, term uint64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	n.background(func() {
		select {
		case <-l.changed:
			cancel()
		case <-ctx.Done():
		}
	})
	// After this entry, the state has all that was stored before, also by commands that got no answer.
	if err := n.proposer.admin(ctx, func(*fsm.Batch) {}); err != nil {
		return err
	}
	return n.push.Run(ctx, func(p fsm.NotificationProgress) error {
		if n.raft.CurrentTerm() != term { // another node may have led in between
			return parley.Errorf(parley.CodeNotLeader, "term %d is over", term)
		}
		return n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddProgress(p) })
	})
}
