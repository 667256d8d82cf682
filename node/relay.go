package node

import (
	"context"
	"slices"
	"sync"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/pause"
)

// Most clients leave a node that cannot reach the leader, but the sender of a webhook knows only one URL.
// So such a node forwards the commands of webhooks to a relay: a peer that still follows a leader.
// See docs/adr/0132.

// isFromWebhook reports whether a webhook has issued the command. Only webhooks act in the name of a room.
func isFromWebhook(r parley.Request) bool { return r.As != nil && name.IsRoom(r.As.User) }

// reachesLeader reports whether this node leads, or has a connection to the leader.
func (n *Node) reachesLeader() bool {
	leader := n.leader.Load().ID
	return leader != "" && n.connected(leader)
}

// currentRelay returns the name of the relay, or "" if this node needs none or has found none.
func (n *Node) currentRelay() string {
	relay := n.relay.Load()
	if relay == nil || n.reachesLeader() {
		return ""
	}
	return *relay
}

// trackRelay keeps n.relay up to date. It sends nothing while this node reaches the leader.
func (n *Node) trackRelay(ctx context.Context) {
	for pause.For(ctx, tick) {
		if n.reachesLeader() {
			continue
		}
		if relay := n.findRelay(ctx); relay != "" {
			n.useRelay(ctx, relay)
		}
	}
}

// findRelay asks all connected peers, and returns the first one that can relay, or "".
func (n *Node) findRelay(ctx context.Context) (relay string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var calls sync.WaitGroup
	var first sync.Once
	for _, peer := range n.peerNames() {
		calls.Go(func() {
			if n.canRelay(ctx, peer) {
				first.Do(func() { relay = peer })
				cancel() // do not wait for a silent peer
			}
		})
	}
	calls.Wait()
	return relay
}

// canRelay reports whether a peer answers, and reaches a leader other than this node.
func (n *Node) canRelay(ctx context.Context, peer string) bool {
	if !n.connected(peer) {
		return false
	}
	id, err := n.identify(ctx, peer)
	return err == nil && id.ReachesLeader && id.Leader != n.cfg.Name
}

// useRelay makes a peer the relay, and returns when it is no longer needed or no longer works.
func (n *Node) useRelay(ctx context.Context, relay string) {
	n.log.Debug("cannot reach the leader, relaying the posts of webhooks", "peer", relay)
	n.relay.Store(&relay)
	n.interruptUnlessLeader(n.activity.lastLeader())
	for pause.For(ctx, tick) {
		if n.reachesLeader() || !n.canRelay(ctx, relay) {
			break
		}
	}
	n.relay.Store(nil)
	n.interruptUnlessLeader(relay)
}

// interruptUnlessLeader stops waiting for the commands that were forwarded to a peer, which may be silent,
// so that their sessions retry them on the new route.
func (n *Node) interruptUnlessLeader(peer string) {
	if peer != "" && peer != n.cfg.Name && peer != n.leader.Load().ID {
		n.cfg.Network.Peer(peer).Interrupt()
	}
}

// HasRelay reports whether a peer relays the commands of webhooks, because this node cannot reach the leader.
func (n *Node) HasRelay() bool { return n.currentRelay() != "" }

// CutOff reports whether this node has had no leader for longer than an election takes, and has no relay either.
func (n *Node) CutOff() bool { return n.leader.Load().Missing > 0 && !n.HasRelay() }

// RedirectTargets returns the client addresses of the other members, to which a client may take its token.
// Without a majority, that list is a stale read. So it is empty if this node refuses those, for example
// because it was removed, or because its data is so old that the addresses may have new owners.
func (n *Node) RedirectTargets() (addresses []string) {
	if n.checkStaleRead(n.upToDate()) != nil {
		return nil
	}
	members := n.peerNames() // the node table may still list a node that was just removed
	for _, m := range n.fsm.Nodes() {
		if m.Client != "" && slices.Contains(members, m.ID) {
			addresses = append(addresses, m.Client)
		}
	}
	return addresses
}
