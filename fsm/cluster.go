package fsm

import (
	"encoding/binary"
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

// appendNode appends the encoding of a node, without the ID, which is the record's key.
func appendNode(dst []byte, n parley.Node) []byte {
	for _, text := range [...]string{n.Server, n.Client, n.Peer, n.BinaryVersion} {
		dst = appendString(dst, text)
	}
	return binary.AppendUvarint(dst, n.MaxVersion)
}

func readNode(id string, r *reader) parley.Node {
	return parley.Node{
		ID:            id,
		Server:        r.string(maxNodeText),
		Client:        r.string(maxNodeText),
		Peer:          r.string(maxNodeText),
		BinaryVersion: r.string(maxNodeText),
		MaxVersion:    r.uvarint(),
	}
}

// mutableNodes returns the table of nodes for modification. The table is copy-on-write.
func (st *state) mutableNodes() map[string]parley.Node {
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
	tooLong := func(text string) bool { return len(text) > maxNodeText }
	if required == "" || tooLong(required) || slices.ContainsFunc(optional, tooLong) {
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

// setNodeCmd has the fields of a [parley.Node] that are replicated.
type setNodeCmd struct {
	ID, Server, Client, Peer, BinaryVersion string
	MaxVersion                              uint64
}

func (c *setNodeCmd) apply(st *state, from origin) reply {
	st.nodesChanged = from.index()
	st.mutableNodes()[c.ID] = parley.Node{
		ID: c.ID, Server: c.Server, Client: c.Client, Peer: c.Peer,
		BinaryVersion: c.BinaryVersion, MaxVersion: c.MaxVersion,
	}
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
	nodes := slices.AppendSeq(make([]parley.Node, 0, len(f.st.nodes)), maps.Values(f.st.nodes))
	slices.SortFunc(nodes, func(a, b parley.Node) int { return strings.Compare(a.ID, b.ID) })
	return nodes
}
