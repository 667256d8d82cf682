package fsm

import (
	"strings"

	"github.com/parley-chat/parley"
)

// apply applies one command to the state. The reply depends on the state and the command
// only, so it is the same on every node. After a storage error, st.err is set and the
// reply means nothing.
func apply(st *state, o *op) reply {
	if o.session == (parley.SessionID{}) {
		return perform(st, o)
	}
	return applyInSession(st, o)
}

// perform checks whether the actor may make the command, and makes it. Where a version has
// changed what a command does, st.version says what to do.
func perform(st *state, o *op) reply {
	if p := authorize(st, o); p.code != parley.CodeOK {
		return p
	}
	switch o.kind {
	case opStoreUser:
		return create(st, o)
	case opDelete:
		return remove(st, o)
	case opSend:
		return send(st, o)
	case opAck:
		return ack(st, o)
	case opRefuse:
		return reply{code: o.code, reason: o.reason}
	case opSetNode:
		m := *o.node
		m.ID, m.Server = strings.Clone(m.ID), strings.Clone(m.Server)
		m.Client, m.Peer, m.BinaryVersion = strings.Clone(m.Client), strings.Clone(m.Peer), strings.Clone(m.BinaryVersion)
		if old := st.nodes[m.ID]; !isRemoved(old) || old.Server != m.Server { // a removed server stays removed
			m.Barred = old.Barred
			st.mutableNodes()[m.ID] = m
		}
	case opRemoveNode:
		removeNode(st, o)
	case opSetTicketKey:
		if st.ticketKey == "" {
			st.ticketKey = strings.Clone(o.ticketKey)
		}
	case opSetLimits:
		st.limits = *o.limits
	case opSetVersion:
		st.version.Store(max(st.version.Load(), o.version))
	case opSetProfile:
		return setProfile(st, o)
	case opProgress:
		st.storeProgress(o.progress)
	case opMark:
		return mark(st, o)
	case opTrimRoom:
		st.applyRetention(o.name)
	case opErase:
		st.erase(o)
	case opCreateRoom, opSetRoom, opDeleteRoom, opSetRole:
		return performRoom(st, o)
	default:
		return performAccount(st, o)
	}
	return reply{}
}
