package node

import (
	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/node/internal/store"
)

// membership implements link.Membership. It may be used once Raft has started.
type membership struct{ n *Node }

func (m membership) Servers() []raft.Server { return m.n.servers() }

func (m membership) LastEntry() store.EntryID { return m.n.store.EntryID(m.n.raft.LastIndex()) }
