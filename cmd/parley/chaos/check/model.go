package check

import (
	"fmt"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// mailbox is the sequential model of a user and the user's mail. It is immutable.
type mailbox struct {
	exists bool
	// incarnation is 0 if it is not known, because there was no answer to the
	// creation. It is then greater than floor.
	incarnation parley.Incarnation
	floor       parley.MessageID // the greatest known position when the user was created or deleted
	read        parley.MessageID // all messages in mail are later
	sent        uint64           // number of the last message
	mail        []unreadMessage  // unread messages
}

// unreadMessage is an unread message.
type unreadMessage struct {
	id   parley.MessageID // 0: not known, because there was no answer
	body string
}

func (m mailbox) equal(o mailbox) bool {
	return m.exists == o.exists && m.incarnation == o.incarnation && m.floor == o.floor &&
		m.read == o.read && m.sent == o.sent && slices.Equal(m.mail, o.mail)
}

func (m mailbox) String() string {
	if !m.exists {
		return "no user"
	}
	return fmt.Sprintf("incarnation %d, %d sent, unread after %d: %v", m.incarnation, m.sent, m.read, m.mail)
}

// last returns the greatest known position.
func (m mailbox) last() parley.MessageID {
	for _, l := range slices.Backward(m.mail) {
		if l.id != 0 {
			return l.id
		}
	}
	return max(m.read, m.floor)
}

// created returns the mailbox of a new user.
func (m mailbox) created(inc parley.Incarnation) mailbox {
	floor := max(m.floor, parley.MessageID(inc))
	return mailbox{exists: true, incarnation: inc, floor: floor, read: floor}
}

func (m mailbox) removed() mailbox { return mailbox{floor: m.last()} }

func (m mailbox) with(id parley.MessageID, body string) mailbox {
	m.sent++
	m.mail = append(slices.Clip(m.mail), unreadMessage{id, body})
	return m
}

// without returns m after an acknowledgement up to id. Readers acknowledge only messages
// that they have seen, so the IDs up to there are known.
func (m mailbox) without(id parley.MessageID) mailbox {
	for i, l := range slices.Backward(m.mail) {
		if l.id != 0 && l.id <= id {
			m.read, m.mail = l.id, m.mail[i+1:]
			break
		}
	}
	return m
}

// bound returns m with its incarnation set to inc, and reports whether that is consistent with
// what is known of m.
func (m mailbox) bound(inc parley.Incarnation) (mailbox, bool) {
	switch {
	case m.incarnation == inc:
		return m, true
	case m.incarnation != 0 || parley.MessageID(inc) <= m.floor:
		return m, false
	}
	m.incarnation, m.read = inc, max(m.read, parley.MessageID(inc))
	return m, true
}

// step returns the possible mailboxes after an operation. There is none if the answer is
// wrong.
func (m mailbox) step(key string, op *Op) []mailbox {
	if op.state == opAnswered {
		return m.answered(key, op)
	}
	return append(m.effects(op.input), m)
}

// effects returns the possible mailboxes after a command that has taken effect.
func (m mailbox) effects(input any) []mailbox {
	switch in := input.(type) {
	case parley.CreateUser:
		if !m.exists {
			return []mailbox{m.created(0)}
		}
	case parley.DeleteUser:
		return []mailbox{m.removed()}
	case parley.Send:
		if m.exists {
			return []mailbox{m.with(0, in.Body)}
		}
	case parley.Ack:
		if m.exists {
			return []mailbox{m.without(in.UpTo)}
		}
	}
	return nil
}

func (m mailbox) answered(key string, op *Op) []mailbox {
	ok := op.out.Code == parley.CodeOK
	switch in := op.input.(type) {
	case parley.Users:
		if slices.Contains(op.out.Names, key) == m.exists {
			return []mailbox{m}
		}
		return nil
	case parley.Inbox:
		return m.shown(op.out)
	case parley.CreateUser:
		switch {
		case ok && !m.exists && parley.MessageID(op.out.Incarnation) > m.floor:
			return []mailbox{m.created(op.out.Incarnation)}
		case op.out.Code == parley.CodeNameTaken && m.exists:
			return []mailbox{m}
		}
		return nil
	case parley.Send:
		if ok && m.exists && op.out.Message > m.last() {
			return []mailbox{m.with(op.out.Message, in.Body)}
		}
		ok = false
	case parley.DeleteUser, parley.Ack:
	default:
		return nil
	}
	switch {
	case ok && m.exists:
		return m.effects(op.input)
	case op.out.Code == parley.CodeNoSuchUser && !m.exists:
		return []mailbox{m}
	}
	return nil
}

// shown returns m, with the message IDs that r reveals, if the answer r to an Inbox query is
// consistent with m. Otherwise it returns nil.
func (m mailbox) shown(r parley.Result) []mailbox {
	if r.Code == parley.CodeNoSuchUser && !m.exists {
		return []mailbox{m}
	}
	if r.Code != parley.CodeOK || !m.exists {
		return nil
	}
	b, ok := m.bound(r.Incarnation)
	if !ok || r.Unread != uint64(len(m.mail)) || len(r.Messages) > len(m.mail) || r.Last < m.last() {
		return nil
	}
	b.mail = slices.Clone(b.mail)
	previous := b.read
	for i, msg := range r.Messages {
		l := &b.mail[i]
		if msg.Number != b.sent-r.Unread+uint64(i)+1 || msg.Body != l.body || msg.ID <= previous || l.id != 0 && l.id != msg.ID {
			return nil
		}
		l.id, previous = msg.ID, msg.ID
	}
	if n := len(r.Messages); n > 0 && n == len(b.mail) && r.Last != previous {
		return nil
	}
	return []mailbox{b}
}
