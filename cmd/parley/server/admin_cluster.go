package server

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

func (v *server) getStatus(ctx context.Context, _ adminapi.None) (adminapi.NodeStatus, error) {
	status, err := GetStatus(ctx, v.node)
	return adminapi.NodeStatus{
		Node: v.settings.Node.Name, Version: BuildVersion().Version, Drained: v.ops.drained.Load(), ClusterStatus: status,
	}, err
}

func (v *server) transferLeadership(ctx context.Context, req adminapi.NodeName) (adminapi.Leader, error) {
	err := v.node.HandOver(ctx, req.Node)
	leader, _ := v.node.Leadership()
	// A far follower may not have heard of the new leader yet.
	return adminapi.Leader{Leader: cmp.Or(req.Node, leader.ID)}, err
}

func (v *server) addMember(ctx context.Context, req adminapi.NodeName) (adminapi.JoinToken, error) {
	token, err := v.node.AddToken(ctx, req.Node)
	return adminapi.JoinToken{Node: req.Node, Token: token.Text(), Expires: token.Expires}, err
}

func (v *server) removeMember(ctx context.Context, req adminapi.NodeName) (adminapi.Removal, error) {
	removal, err := v.node.Remove(ctx, req.Node)
	unaware := append([]string{}, removal.Unaware...) // [] in JSON if there is none
	return adminapi.Removal{Removed: req.Node, Remaining: removal.Remaining, Unaware: unaware}, err
}

func (v *server) listUnapplied(ctx context.Context, _ adminapi.None) (adminapi.Unapplied, error) {
	nodes, err := v.node.Unapplied(ctx)
	return adminapi.Unapplied{Nodes: nodes}, err
}

func (v *server) upgradeState(ctx context.Context, _ adminapi.None) (adminapi.StateVersion, error) {
	version, err := v.node.Upgrade(ctx)
	return adminapi.StateVersion{Version: version}, err
}

func (v *server) drainNode(ctx context.Context, req adminapi.DrainRequest) (adminapi.Drained, error) {
	if err := v.node.PrepareStop(ctx, req.Force); err != nil {
		return adminapi.Drained{}, err
	}
	return adminapi.Drained{Drained: v.settings.Node.Name}, v.drain(ctx)
}

// drain closes all client connections and transfers leadership. Until its process ends,
// the node accepts no clients and does not lead. It still replicates and votes, so no
// client notices when it stops.
func (v *server) drain(ctx context.Context) error {
	if v.ops.drained.Swap(true) {
		return nil
	}
	_ = v.node.Transfer(ctx) // keepTransferring tries again, and logs an error
	go v.keepTransferring()
	v.drainClients()
	select {
	case <-v.clientsClosed:
		return nil
	case <-ctx.Done():
		return errors.New("some clients still have pending commands; the node continues to drain")
	}
}

// keepTransferring transfers leadership whenever this node becomes the leader. It ends
// when the node does.
func (v *server) keepTransferring() {
	for {
		leader, changed := v.node.Leadership()
		var retry <-chan time.Time
		if leader.Self {
			retry = time.After(time.Second)
			ctx, cancel := context.WithTimeout(context.Background(), adminapi.Timeout)
			if err := v.node.Transfer(ctx); err != nil {
				v.log.Warn("cannot transfer leadership away from this drained node, retrying", "error", err)
			}
			cancel()
		}
		select {
		case <-changed:
		case <-retry:
		case <-v.node.Done():
			return
		}
	}
}
