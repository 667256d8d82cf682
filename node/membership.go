package node

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/node/internal/store"
)

// membership implements link.Membership. It may be used once Raft has started.
type membership struct{ n *Node }

func (m membership) Servers() []raft.Server { return m.n.servers() }

func (m membership) LastEntry() store.EntryID { return m.n.store.EntryID(m.n.raft.LastIndex()) }

func (m membership) Removed(id raft.ServerID) bool {
	return slices.ContainsFunc(m.n.fsm.Barred(), func(removed parley.Node) bool { return removed.Server == string(id) })
}
