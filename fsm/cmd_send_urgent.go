package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/parley-chat/parley"
)

// Urgent is an open urgent message: one that nobody has confirmed yet. It is stored apart from the
// message itself, so that its reminders continue even if the room evicts the message.
type Urgent struct {
	ID       parley.MessageID
	Time     time.Time // when the message was sent
	Mailbox  string    // name of the room, DM history or user's mailbox that holds the message
	From     string    // the sender's display name
	Mentions string    // whom the message mentions, in the format of parley.AttrMentions
}

// Active reports whether an urgent message is still recent enough to cause reminders.
func (u *Urgent) Active(now time.Time) bool { return now.Sub(u.Time) < parley.UrgentFor }

func urgentKey(id parley.MessageID) string { return keyUrgent + id.String() }

// append encodes an urgent message for the checkpoint. The ID is left out, because it is in the key.
func (u *Urgent) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(u.Time.UnixNano()))
	dst = appendString(dst, u.Mailbox)
	dst = appendString(dst, u.From)
	return appendString(dst, u.Mentions)
}

// readUrgent decodes the stored record of an urgent message, and reports whether it is well-formed.
func readUrgent(id parley.MessageID, payload string) (Urgent, bool) {
	r := reader{s: payload}
	u := Urgent{
		ID:       id,
		Time:     timeOf(r.int64()),
		Mailbox:  r.string(maxDMName),
		From:     r.string(maxName),
		Mentions: r.string(maxAttr),
	}
	return u, r.done()
}

// findUrgent returns the index of a message in the list of open urgent messages, and reports
// whether it is there.
func (n *notifications) findUrgent(id parley.MessageID) (int, bool) {
	return slices.BinarySearchFunc(n.urgent, id, func(u Urgent, id parley.MessageID) int {
		return cmp.Compare(u.ID, id)
	})
}

// admitUrgent refuses an urgent message if its sender has not logged in, lacks the role that the
// room requires, or has too many unconfirmed urgent messages already. r is nil for a direct message.
func (st *state) admitUrgent(send *sendCmd, r *room) reply {
	if send.as.kind != asUser {
		return reply{code: parley.CodePermissionDenied, reason: reasonUrgentLogin}
	}
	if r != nil && st.senderMembership(r, send).role < parley.RoomModerator {
		if r.settings.ModeratorsUrgent {
			return reply{code: parley.CodePermissionDenied, reason: reasonUrgentRole}
		}
		// An urgent message that mentions nobody notifies all members, just as "@all" does.
		if r.settings.ModeratorsMentionAll && send.attributes().Get(parley.AttrMentions) == "" {
			return reply{code: parley.CodePermissionDenied, reason: reasonUrgentAll}
		}
	}
	st.expireUrgent()
	own := uint64(0)
	for i := range st.urgent {
		if st.urgent[i].From == send.senderName() {
			own++
		}
	}
	if quota := urgentQuota(len(st.urgent)); own >= quota {
		return reply{code: parley.CodeMailboxFull, reason: reasonUrgentOpen, value: quota}
	}
	return reply{}
}

// openUrgent records a newly stored urgent message, so that the leader sends reminders for it.
func (st *state) openUrgent(send *sendCmd) {
	u := Urgent{
		ID:       parley.MessageID(send.pos),
		Time:     timeOf(st.now),
		Mailbox:  st.notifiedMailbox(send),
		From:     send.senderName(),
		Mentions: send.attributes().Get(parley.AttrMentions),
	}
	payload := string(u.append(nil))
	// Keep a decoded copy, because the original's strings would pin the whole log entry in memory.
	u, _ = readUrgent(u.ID, payload)
	st.urgent = append(st.urgent, u)
	st.setRecord(urgentKey(u.ID), payload)
}

// endUrgent ends an urgent message, and so its reminders. It does nothing unless the message is open.
// Every end goes through here.
func (st *state) endUrgent(id parley.MessageID, _ parley.Outcome) {
	if i, open := st.findUrgent(id); open {
		st.urgent = slices.Delete(st.urgent, i, i+1)
		st.setRecord(urgentKey(id), "")
	}
}

// closeUrgentIn stops the reminders for all urgent messages in a mailbox that is being deleted.
func (st *state) closeUrgentIn(mailbox string) {
	for _, u := range slices.Backward(st.urgent) {
		if u.Mailbox == mailbox {
			st.endUrgent(u.ID, parley.Outcome{State: parley.UrgentEnded})
		}
	}
}

// closeUrgentFrom stops the reminders for the urgent direct messages of a user who is being deleted.
// Nobody could confirm them any more, because a confirmation is a message to their sender.
func (st *state) closeUrgentFrom(sender string) {
	for _, u := range slices.Backward(st.urgent) {
		if u.From == sender && !isRoom(u.Mailbox) {
			st.endUrgent(u.ID, parley.Outcome{State: parley.UrgentEnded})
		}
	}
}

// expireUrgent forgets the unconfirmed urgent messages that are too old to cause reminders.
func (st *state) expireUrgent() {
	for len(st.urgent) > 0 && !st.urgent[0].Active(timeOf(st.now)) {
		st.setRecord(urgentKey(st.urgent[0].ID), "")
		st.urgent = st.urgent[1:]
	}
}

// urgentConfirmedBy returns the ID of the open urgent message that a confirmation refers to. It
// returns 0 if send is not a confirmation, or if its conversation has no such open message.
func (st *state) urgentConfirmedBy(send *sendCmd) parley.MessageID {
	if send.attributes().Kind() != parley.KindConfirm {
		return 0
	}
	id, _ := parley.ParseMessageID(send.attributes().Get(parley.AttrRe))
	i, open := st.findUrgent(id)
	if !open {
		return 0
	}
	u := &st.urgent[i]
	sender := send.sender()
	switch {
	case isRoom(send.to) && u.Mailbox == send.to:
		return id
	case u.Mailbox == dmName(sender, send.to), u.Mailbox == dmName(send.to, sender):
		return id
	case u.Mailbox == sender && u.From == st.displayName(sender, send.to):
		// No DM history has a copy of the urgent message, so it was recorded under its recipient.
		return id
	}
	return 0
}

// admitConfirmation refuses a confirmation unless its sender has logged in with a password or a full
// token, and it refers to an urgent message. A message can still be confirmed after its reminders
// have stopped, so several people can confirm the same one.
func (st *state) admitConfirmation(send *sendCmd) reply {
	if send.as.kind != asUser || st.hasSendOnlyToken(send) {
		return reply{code: parley.CodePermissionDenied, reason: reasonConfirmLogin}
	}
	_, pos, target := st.findTarget(send)
	storedAsUrgent := pos != 0 && target.Attributes.Urgent()
	if !storedAsUrgent && st.urgentConfirmedBy(send) == 0 {
		return reply{code: parley.CodeBadRequest, reason: reasonNotUrgent}
	}
	return reply{}
}
