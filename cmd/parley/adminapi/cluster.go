package adminapi

import (
	"time"

	"github.com/parley-chat/parley/api/parley"
)

var (
	// GetStatus describes the node and its cluster.
	GetStatus = newAction[None, NodeStatus]("status")

	// TransferLeadership makes a node the leader, or the best one if the name is empty.
	TransferLeadership = newAction[NodeName, Leader]("transfer")

	// AddMember creates the token with which a new node joins.
	AddMember = newAction[NodeName, JoinToken]("member-add")

	// RemoveMember removes a node from the cluster.
	RemoveMember = newAction[NodeName, Removal]("member-remove")

	// ListUnapplied finds the nodes that have not applied all acknowledged commands.
	ListUnapplied = newAction[None, Unapplied]("unapplied")

	// Upgrade raises the version of the state to the newest one that all nodes support.
	Upgrade = newAction[None, StateVersion]("upgrade")

	// Drain moves clients and leadership away from the node until its next start.
	Drain = newAction[DrainRequest, Drained]("drain")
)

// NodeName names the node that an action concerns.
type NodeName struct {
	Node string `json:"node"`
}

// Leader is the result of [TransferLeadership].
type Leader struct {
	Leader string `json:"leader"`
}

// StateVersion is the result of [Upgrade].
type StateVersion struct {
	Version uint64 `json:"version"`
}

// DrainRequest is the request of [Drain].
type DrainRequest struct {
	Force bool `json:"force"` // drain even if the other nodes have no majority
}

// Drained is the result of [Drain].
type Drained struct {
	Drained string `json:"drained"` // the name of the node
}

// NodeStatus is the result of [GetStatus].
type NodeStatus struct {
	Node    string `json:"node"`
	Version string `json:"version"`
	Drained bool   `json:"drained"`
	ClusterStatus
}

// JoinToken is the result of [AddMember].
type JoinToken struct {
	Node    string    `json:"node"`
	Token   string    `json:"token"` // for 'parley join'
	Expires time.Time `json:"expires"`
}

// Removal is the result of [RemoveMember]; see [node.Removal].
type Removal struct {
	Removed   string   `json:"removed"`
	Remaining []string `json:"remaining"`
	Unaware   []string `json:"unaware"` // remaining nodes that may still trust the removed one
}

// Unapplied is the result of [ListUnapplied].
type Unapplied struct {
	Nodes []string `json:"nodes"` // those that may lack a command that was acknowledged before the action
}

// ClusterStatus lists the nodes of a cluster and their warnings.
type ClusterStatus struct {
	Members    []parley.Node      `json:"members"`
	RoundTrips []parley.RoundTrip `json:"round_trips,omitempty"`
	Advice     string             `json:"advice,omitempty"` // needs no attention, unlike a warning
	Warnings   []string           `json:"warnings,omitempty"`
	Sync       *parley.SyncStatus `json:"sso_sync,omitempty"`
}
