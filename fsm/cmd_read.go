package fsm

import (
	"encoding/binary"

	"github.com/parley-chat/parley/api/parley"
)

// ackCmd deletes the messages that a user has received from the user's mailbox.
type ackCmd struct{ parley.Ack }

func (c *ackCmd) check(actor) reply { return foldUserName(&c.User) }

func (c *ackCmd) apply(st *state, from origin) reply {
	box := st.directory.get(c.User)
	if box == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	if n := st.directory.countUpTo(box, uint64(c.UpTo)); n > 0 {
		st.removeOldest(box, n)
	}
	if upTo := min(uint64(c.UpTo), from.pos); c.Rooms && upTo > box.roomsAckedUpTo {
		box.roomsAckedUpTo = upTo
		st.active.change(st.directory, box)
	}
	return reply{}
}

func (c *ackCmd) append(dst []byte) []byte {
	dst = appendString(dst, c.User)
	dst = binary.AppendUvarint(dst, uint64(c.UpTo))
	return appendBool(dst, c.Rooms)
}

func (c *ackCmd) read(r *reader) {
	c.Ack = parley.Ack{User: readName(r), UpTo: parley.MessageID(r.uvarint()), Rooms: r.bool()}
}

// markCmd moves a user's read marker in a conversation forward. A room stores the marker with the
// member, and a history of direct messages stores it with the mailbox.
type markCmd struct{ parley.Mark }

func (c *markCmd) check(actor) (rep reply) {
	c.Conversation, rep = foldConversation(c.Conversation)
	if rep.refused() {
		return rep
	}
	return foldUserName(&c.User)
}

func (c *markCmd) apply(st *state, from origin) reply {
	box := st.mailboxOf(c.User, c.Conversation)
	upTo := min(uint64(c.UpTo), from.pos)
	if box != nil {
		st.lastUse.note(c.User, timeOf(st.now))
	}
	switch {
	case box == nil && isRoom(c.Conversation):
		return reply{code: parley.CodePermissionDenied, reason: reasonNoMember}
	case box == nil: // the two users have no DM history, so there is nothing to mark
	case !isRoom(c.Conversation):
		if upTo > box.readMarker {
			box.readMarker = upTo
			st.active.change(st.directory, box)
		}
	default:
		r := st.rooms[c.Conversation]
		if m := r.members[c.User]; upTo > m.read {
			m.read = upTo
			st.storeMember(c.Conversation, r, c.User, m)
		}
	}
	return reply{}
}
