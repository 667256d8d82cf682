package fsm

import (
	"strings"

	"github.com/parley-chat/parley"
)

// removeNode removes a node from the table. What bars its certificates stays.
func removeNode(st *state, o *op) {
	id := strings.Clone(o.node.ID)
	switch old := st.nodes[id]; {
	case o.node.Server != "":
		st.ticketKey = strings.Clone(o.ticketKey)
		st.mutableNodes()[id] = parley.Node{ID: id, Server: strings.Clone(o.node.Server), Barred: timeOf(st.now)}
	case old.Barred.IsZero():
		delete(st.mutableNodes(), id)
	case !isRemoved(old):
		st.mutableNodes()[id] = parley.Node{ID: id, Barred: old.Barred}
	}
}

// isRemoved returns whether a row in the table of nodes only bars certificates.
func isRemoved(m parley.Node) bool { return !m.Barred.IsZero() && m.MaxVersion == 0 }
