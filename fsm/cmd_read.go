package fsm

import (
	"strings"

	"github.com/parley-chat/parley"
)

func ack(st *state, o *op) reply {
	box := st.directory.get(o.name)
	if box == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	if n := st.directory.countUpTo(box, uint64(o.id)); n > 0 {
		st.removeOldest(box, n)
	}
	if upTo := min(uint64(o.id), o.pos); o.rooms && upTo > box.roomsAckedUpTo {
		box.roomsAckedUpTo = upTo
		st.active.change(st.directory, box)
	}
	return reply{}
}

// mark moves a read marker forward. A room's is in the member, a talk's in its mailbox.
func mark(st *state, o *op) reply {
	box, upTo := st.mailboxOf(o.name, o.conversation), min(uint64(o.id), o.pos)
	switch {
	case box == nil && isRoom(o.conversation):
		return reply{code: parley.CodePermissionDenied, reason: reasonNoMember}
	case box == nil: // the two have not talked yet
	case !isRoom(o.conversation):
		if upTo > box.readMarker {
			box.readMarker = upTo
			st.active.change(st.directory, box)
		}
	default:
		r := st.rooms[o.conversation]
		if m := r.members[o.name]; upTo > m.read {
			m.read = upTo
			st.storeMember(strings.Clone(o.conversation), r, strings.Clone(o.name), m)
		}
	}
	return reply{}
}
