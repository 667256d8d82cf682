package node

import (
	"context"

	"github.com/parley-chat/parley/fsm"
)

// Certificates returns this node's copy of the certificate for clients and of the state of its orders.
// It needs no majority, and may be out of date.
func (n *Node) Certificates() fsm.Certificates { return n.fsm.Certificates() }

// SecretsExposedAt returns [fsm.FSM.SecretsExposedAt] of this node's state.
func (n *Node) SecretsExposedAt() uint64 { return n.fsm.SecretsExposedAt() }

// MemberNames returns the names of the voters and learners in Raft's latest configuration.
func (n *Node) MemberNames() []string { return serverNames(n.servers()) }

// CatchUp waits until this node has applied all that was committed before the call. It needs a majority.
func (n *Node) CatchUp(ctx context.Context) error { return n.waitReadIndex(ctx, true) }

// Propose commits the command that add appends, and returns its refusal as an error. It is for work of
// the leader that runs outside this package, and fails with CodeNotLeader on other nodes.
func (n *Node) Propose(ctx context.Context, add func(*fsm.Batch)) error {
	if !n.leader.Load().Self {
		return n.notLeader()
	}
	return n.proposer.admin(ctx, add)
}
