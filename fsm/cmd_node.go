package fsm

import (
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// The commands with which the leader administers the cluster itself.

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

// AddSetTicketKey appends a command that sets the key for login tickets, unless there is one
// already. The result is CodeBadRequest if the key is empty or longer than 255 bytes.
func (b *Batch) AddSetTicketKey(key string) { b.addNodeCommand(&setTicketKeyCmd{key}, key) }

type setTicketKeyCmd struct {
	TicketKey string `log:"secret"`
}

func (c *setTicketKeyCmd) apply(st *state, _ origin) reply {
	if st.ticketKey == "" {
		st.ticketKey = c.TicketKey
	}
	return reply{}
}

// AddSetLimits appends a command that replaces the limits. The defaults are filled in here, because
// another node's binary may have other defaults.
func (b *Batch) AddSetLimits(l Limits) { b.addLeaderCommand(&setLimitsCmd{l.WithDefaults()}) }

type setLimitsCmd struct{ Limits }

func (c *setLimitsCmd) apply(st *state, _ origin) reply {
	st.limits = c.Limits
	return reply{}
}

// AddSetVersion appends a command that raises the version of the state. A node whose binary does
// not support that version exits before it applies the entry.
func (b *Batch) AddSetVersion(version uint64) { b.addLeaderCommand(&setVersionCmd{version}) }

type setVersionCmd struct{ Version uint64 }

func (c *setVersionCmd) apply(st *state, _ origin) reply {
	st.version.Store(max(st.version.Load(), c.Version))
	return reply{}
}
