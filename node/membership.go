package node

import (
	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/node/internal/store"
)

// membership implements link.Membership. It may be used once Raft has started.
type membership struct{ n *Node }

func (m membership) Servers() []raft.Server { return m.n.servers() }

func (m membership) LastEntry() store.EntryID { return m.n.store.EntryID(m.n.raft.LastIndex()) }

// Candidacy is what decides whether a node can win an election.
type Candidacy struct {
	Voters      []string // the server IDs of the voters in its latest configuration, which may not be committed
	Term, Index uint64   // of the last entry in its log
}

// Candidacy lets a simulation tell a cluster that should elect a leader from one that has lost its majority.
func (n *Node) Candidacy() Candidacy {
	last := membership{n}.LastEntry()
	c := Candidacy{Term: last.Term, Index: last.Index}
	for _, s := range n.voters() {
		c.Voters = append(c.Voters, string(s.ID))
	}
	return c
}
