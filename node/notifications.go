package node

import (
	"context"
	"slices"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/node/internal/push"
)

func (n *Node) newPushSender() *push.Sender {
	return push.New(push.Config{
		State:   n.fsm,
		Now:     n.Now,
		WebURL:  n.cfg.WebURL,
		Logger:  n.log,
		Metrics: n.metrics.reg,
		Peers: func() []string {
			return slices.DeleteFunc(n.peerNames(), func(peer string) bool { return !n.connected(peer) })
		},
		Call: func(ctx context.Context, peer string, body []byte) ([]byte, error) {
			return n.cfg.Network.Peer(peer).Call(ctx, callPush, body)
		},
	})
}

// sendNotifications runs the sender of push notifications whenever this node is the leader. Even if the
// policy allows no push service, it must escalate and end urgent messages.
func (n *Node) sendNotifications(ctx context.Context) {
	for pause.For(ctx, tick) {
		l, term := n.leader.Load(), n.raft.CurrentTerm()
		if !l.Self {
			continue
		}
		err := n.sendNotificationsInTerm(ctx, l, term)
		if ctx.Err() == nil {
			n.log.Debug("stopped sending notifications", "error", err)
		}
	}
}

// sendNotificationsInTerm runs the sender of push notifications until leadership changes.
func (n *Node) sendNotificationsInTerm(ctx context.Context, l *leadership, term uint64) error {
	ctx, cancel := l.whileCurrent(ctx)
	defer cancel()
	// Commit an empty entry as a barrier. After it, the state has all progress that was proposed
	// earlier, even by commands whose result never arrived.
	if err := n.proposer.admin(ctx, func(*fsm.Batch) {}); err != nil {
		return err
	}
	return n.push.Run(ctx, func(p fsm.NotificationProgress) error {
		if n.raft.CurrentTerm() != term { // another node may have been the leader meanwhile
			return parley.Errorf(parley.CodeNotLeader, "term %d is over", term)
		}
		return n.proposer.admin(ctx, func(b *fsm.Batch) { b.AddProgress(p) })
	})
}

// pushContact says whether this node should warn that it cannot page. With a relay, it knows that a leader
// does that. After its removal, paging is no longer its task.
func (n *Node) pushContact() push.Contact {
	leader := n.leader.Load()
	contact := push.Contact{HasLeader: leader.ID != ""}
	if n.CutOff() && !n.removed() {
		contact.CutOffFor = leader.Missing
	}
	return contact
}

// NoteRefusedPost records that a gateway has refused or redirected the post of an authenticated webhook, because
// no majority has answered. If the post would have paged, and this node stays cut off, it warns whoever is on call.
func (n *Node) NoteRefusedPost(room string, webhook parley.TokenID, post parley.Post) {
	n.push.NoteRefusedPost(fsm.Webhook{Room: name.Key(room), Token: webhook}, post)
}
