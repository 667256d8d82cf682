package fsm

import (
	"maps"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// The cluster itself. This file has the table of nodes. The files cluster_*.go have join tokens, the
// certificate for clients, and the version of the state. These invariants hold:
//
//   - Only the leader proposes these commands, through methods of [Batch]. No client can send one.
//   - Raft's configuration decides who is a member. The table of nodes only adds addresses and versions.
//   - A join token admits one key under one name, and a key that was removed is never admitted again.
//   - The version of the state never decreases.

// storedNode has the fields of a [parley.Node] that are replicated.
type storedNode struct {
	ID, Server, Client, Peer, BinaryVersion string
	MaxVersion                              uint64
}

// nodeRecord loads a node from a checkpoint, and reports whether it is well-formed.
func (v *verifier) nodeRecord(key, payload []byte) bool {
	v.found.nodes++
	var n storedNode
	if !decodeRecord(string(payload), &n) {
		return false
	}
	v.nodes[n.ID] = n
	return n.ID == string(key) && allFit(maxNodeText, n.Server, n.Client, n.Peer, n.BinaryVersion)
}

// mutableNodes returns the table of nodes for modification. The table is copy-on-write.
func (st *state) mutableNodes() map[string]storedNode {
	if st.active.nodes == nil {
		st.nodes = maps.Clone(st.nodes) // a checkpoint may still be writing the older delta's map
		st.active.nodes = st.nodes
	}
	return st.nodes
}

// maxNodeText is the maximum length in bytes of a node's name, of its addresses, and of the key
// that signs login tickets.
const maxNodeText = 255

// addNodeCommand appends a command of the leader after checking that its strings fit the
// checkpoint's format. If required is empty or any string is too long, it appends a refusal with
// CodeBadRequest instead.
func (b *Batch) addNodeCommand(c command, required string, optional ...string) {
	if required == "" || len(required) > maxNodeText || !allFit(maxNodeText, optional...) {
		c = &refusalCmd{Code: parley.CodeBadRequest}
	}
	b.addLeaderCommand(c)
}

// AddSetNode appends a command that stores a node's ID, Server, Client, Peer, BinaryVersion and
// MaxVersion. The result is CodeBadRequest if ID is empty, or if a text is longer than 255 bytes.
func (b *Batch) AddSetNode(n parley.Node) {
	c := &setNodeCmd{n.ID, n.Server, n.Client, n.Peer, n.BinaryVersion, n.MaxVersion}
	b.addNodeCommand(c, c.ID, c.Server, c.Client, c.Peer, c.BinaryVersion)
}

type setNodeCmd storedNode

func (c *setNodeCmd) apply(st *state, from origin) reply {
	st.nodesChanged = from.index()
	st.mutableNodes()[c.ID] = storedNode(*c)
	return reply{}
}

// AddRemoveNode appends a command that deletes a node from the table of nodes.
func (b *Batch) AddRemoveNode(id string) { b.addNodeCommand(&removeNodeCmd{id}, id) }

type removeNodeCmd struct{ ID string }

func (c *removeNodeCmd) apply(st *state, _ origin) reply {
	delete(st.mutableNodes(), c.ID)
	return reply{}
}

// Nodes returns the nodes of the cluster, sorted by ID. Only ID, Server, Client, Peer,
// BinaryVersion and MaxVersion are set.
func (f *FSM) Nodes() []parley.Node {
	f.mu.RLock()
	defer f.mu.RUnlock()
	nodes := make([]parley.Node, 0, len(f.st.nodes))
	for _, n := range f.st.nodes {
		nodes = append(nodes, parley.Node{
			ID: n.ID, Server: n.Server, Client: n.Client, Peer: n.Peer,
			BinaryVersion: n.BinaryVersion, MaxVersion: n.MaxVersion,
		})
	}
	slices.SortFunc(nodes, func(a, b parley.Node) int { return strings.Compare(a.ID, b.ID) })
	return nodes
}
