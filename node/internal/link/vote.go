package link

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/node/internal/store"
)

// Membership is what this node knows about the cluster. It is outdated if the node has missed changes.
type Membership interface {
	// Servers returns the latest configuration in this node's log.
	Servers() []raft.Server
	// LastEntry returns the ID of the last entry in this node's log.
	LastEntry() store.EntryID
}

// admitCandidate lets Raft consider a request for a vote or a pre-vote from a candidate that is no
// voter in this node's log. last is the end of the candidate's log.
//
// hashicorp/raft refuses such a candidate. But this node may have missed the change that made it a
// voter, and only a leader could tell it so. If the election needs this node's vote, there will never
// be one. The Raft algorithm has no such rule, and its safety does not depend on it: the candidate
// counts the votes by its own configuration. So the request gets the ID of a known voter, which Raft
// uses for nothing but this check. Its other checks remain. See docs/adr/0115.
func (t *Transport) admitCandidate(h *raft.RPCHeader, last store.EntryID) {
	m := t.cfg.Membership
	candidate := raft.ServerID(h.ID)
	var voters []raft.ServerID
	for _, s := range m.Servers() {
		if s.Suffrage == raft.Voter {
			voters = append(voters, s.ID)
		}
	}
	if len(voters) == 0 || slices.Contains(voters, candidate) {
		return // Raft considers the request as it is
	}
	// Only a newer log can have a newer configuration. Raft would compare the logs, too, but only after
	// it has entered the candidate's term, so a former member could disrupt elections.
	if !m.LastEntry().Before(last) {
		return
	}
	// Raft records its vote by address, and repeats it for the same address without further checks.
	// A node that was replaced has the same address as its successor, so the ID must tell them apart.
	h.Addr = slices.Concat(h.Addr, []byte("/"), h.ID)
	h.ID = []byte(voters[0])
}
