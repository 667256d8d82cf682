package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/parley-chat/parley"
)

// Urgent is an urgent message that nobody has confirmed. It rings even if its room has dropped it.
type Urgent struct {
	ID       parley.MessageID
	Time     time.Time
	Mailbox  string // see Alerts
	From     string
	Mentions string // the value of parley.AttrMentions
}

// Active returns whether the message is not too old to ring.
func (u *Urgent) Active(now time.Time) bool { return now.Sub(u.Time) < parley.UrgentFor }

func urgentKey(id parley.MessageID) string { return keyUrgent + id.String() }

func (u *Urgent) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(u.Time.UnixNano()))
	return appendString(appendString(appendString(dst, u.Mailbox), u.From), u.Mentions)
}

func readUrgent(id parley.MessageID, payload string) (Urgent, bool) {
	r := reader{s: payload}
	u := Urgent{id, timeOf(r.int64()), r.string(maxDMName), r.string(maxName), r.string(maxAttr)}
	return u, r.done()
}

func (a *notifications) findUrgent(id parley.MessageID) (int, bool) {
	return slices.BinarySearchFunc(a.urgent, id, func(u Urgent, id parley.MessageID) int { return cmp.Compare(u.ID, id) })
}

// admitUrgent returns why the sender of a message must not make it urgent. r is nil for a message to a user.
func (st *state) admitUrgent(send *sendCmd, r *room) reply {
	if send.as.kind != asUser {
		return reply{code: parley.CodePermissionDenied, reason: reasonUrgentLogin}
	}
	if r != nil && st.senderMembership(r, send).role < parley.RoomModerator {
		if r.settings.ModeratorsUrgent {
			return reply{code: parley.CodePermissionDenied, reason: reasonUrgentRole}
		}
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

func (st *state) openUrgent(send *sendCmd) {
	u := Urgent{parley.MessageID(send.pos), timeOf(st.now), st.notifiedMailbox(send), send.senderName(), send.attributes().Get(parley.AttrMentions)}
	payload := string(u.append(nil))
	u, _ = readUrgent(u.ID, payload) // now it shares no memory with the log entry
	st.urgent = append(st.urgent, u)
	st.setRecord(urgentKey(u.ID), payload)
}

// closeUrgent ends the ringing of a message, if it is urgent and open.
func (st *state) closeUrgent(id parley.MessageID) {
	if i, open := st.findUrgent(id); open {
		st.urgent = slices.Delete(st.urgent, i, i+1)
		st.setRecord(urgentKey(id), "")
	}
}

// closeUrgentIn ends the ringing of all messages of a deleted mailbox.
func (st *state) closeUrgentIn(mailbox string) {
	for _, u := range slices.Backward(st.urgent) {
		if u.Mailbox == mailbox {
			st.closeUrgent(u.ID)
		}
	}
}

// closeUrgentFrom ends the ringing of the direct messages of a deleted user. A confirmation would have no recipient.
func (st *state) closeUrgentFrom(sender string) {
	for _, u := range slices.Backward(st.urgent) {
		if u.From == sender && !isRoom(u.Mailbox) {
			st.closeUrgent(u.ID)
		}
	}
}

func (st *state) expireUrgent() {
	for len(st.urgent) > 0 && !st.urgent[0].Active(timeOf(st.now)) {
		st.setRecord(urgentKey(st.urgent[0].ID), "")
		st.urgent = st.urgent[1:]
	}
}

// urgentConfirmedBy returns the open urgent message that send confirms, or 0.
func (st *state) urgentConfirmedBy(send *sendCmd) parley.MessageID {
	if send.attributes().Kind() != parley.KindConfirm {
		return 0
	}
	id, _ := parley.ParseMessageID(send.attributes().Get(parley.AttrRe))
	i, open := st.findUrgent(id)
	if !open {
		return 0
	}
	u, by := &st.urgent[i], send.sender()
	switch {
	case isRoom(send.to) && u.Mailbox == send.to, u.Mailbox == dmName(by, send.to), u.Mailbox == dmName(send.to, by):
		return id
	case u.Mailbox == by && u.From == st.displayName(by, send.to): // no talk keeps the message
		return id
	}
	return 0
}

// admitConfirmation returns why send cannot confirm a message. More people can confirm one, also when it rings no longer.
func (st *state) admitConfirmation(send *sendCmd) reply {
	if send.as.kind != asUser || st.hasSendOnlyToken(send) {
		return reply{code: parley.CodePermissionDenied, reason: reasonConfirmLogin}
	}
	if _, pos, m := st.findTarget(send); st.urgentConfirmedBy(send) == 0 && (pos == 0 || !m.Attributes.Urgent()) {
		return reply{code: parley.CodeBadRequest, reason: reasonNotUrgent}
	}
	return reply{}
}
