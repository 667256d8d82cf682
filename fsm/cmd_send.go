package fsm

import (
	"cmp"
	"time"

	"github.com/parley-chat/parley"
)

// sendCmd is a decoded [parley.Send]. Applying it completes the message with what only the state
// knows, such as its mentions, and so modifies the command.
type sendCmd struct {
	origin // set by apply

	to        string // case-folded name of the user or the room
	senderKey string // case-folded name of the sender; "" if it equals the name in text
	// text is the sender's name, the attributes and the body in one string, as a mailbox stores
	// them. senderLen and attrLen are the lengths of the first two.
	text      string
	senderLen int
	attrLen   int
	file      *ReplicatedFile // nil for a message without a file

	editOf   uint64 // ID of the message that this one edits, or 0; found while applying
	alertKey uint64 // hash of the webhook's alert key, or 0; found while applying
}

// apply stores the message, if the recipient exists, the sender may speak, and the quotas allow it.
func (send *sendCmd) apply(st *state, from origin) reply {
	send.origin = from
	if st.limits.DiskFull && (!send.isRedaction() || len(send.text) > send.senderLen+send.attrLen) && st.urgentConfirmedBy(send) == 0 {
		return reply{code: parley.CodeMailboxFull, reason: reasonDiskFull}
	}
	st.normalizeSenderName(send)
	redacted, rep := findRedacted(st, send)
	if rep.refused() {
		return rep
	}
	box := st.directory.get(send.to)
	if box == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	r := st.rooms[send.to]
	if rep, done := st.prepareSend(send, box, r); done {
		return rep
	}
	if send.file != nil {
		if rep := st.admitFile(send); rep.refused() {
			return rep
		}
	}
	size, lim, drop := uint64(len(send.text)), &st.limits, 0
	switch body := len(send.text) - send.senderLen - send.attrLen; {
	case uint64(body) > lim.BodyBytes:
		return reply{code: parley.CodeBodyTooLarge, reason: reasonBody, value: lim.BodyBytes, size: clampUint32(body)}
	case r != nil && send.editOf != 0: // checkEditQuotas has found space for it
	case r != nil && size <= lim.MailboxBytes: // a room drops its oldest messages instead
		drop = st.countOverRetention(box, r, 1, size)
	default:
		messages, bytes := box.count()+1, box.addedBytes-box.removedBytes+size
		if quota := st.senderQuota(send, lim.MailboxMessages, messages); messages > quota {
			return reply{code: parley.CodeMailboxFull, reason: reasonUnread, value: quota}
		}
		if quota := st.senderQuota(send, lim.MailboxBytes, bytes); bytes > quota {
			return reply{code: parley.CodeMailboxFull, reason: reasonMailboxBytes, value: quota, size: clampUint32(len(send.text))}
		}
	}
	if excess, limit := st.spaceToFree(send, r != nil, box.mailboxMeta, size); excess > 0 {
		older := 0
		why := reply{code: parley.CodeMailboxFull, reason: reasonMailBytes, value: limit}
		if r != nil {
			older, why.reason = st.countToFree(box, excess), reasonHistory
		}
		if older == 0 {
			return why
		}
		drop = max(drop, older)
	}
	if drop > 0 {
		if rep := st.chargeEviction(send, r, box, drop); rep.refused() {
			return rep
		}
	}
	if redacted != 0 { // first, because a redaction can push out its message, whose edits stay
		st.redact(send, redacted)
	}
	if drop > 0 {
		st.dropOldest(box, drop) // only now, because nothing refuses the message any more
	}
	m := st.appendMessage(box, send.pos, send)
	msg := m.public(send.pos)
	if r != nil {
		_, msg.To = st.directory.names(box)
	}
	st.events = append(st.events, Event{Kind: EventMail, Key: send.to, Incarnation: box.incarnation, Message: msg})
	if r == nil {
		st.storeDMCopies(send, box)
	}
	st.trackForNotification(send)
	return reply{reason: reasonMessage, value: send.pos}
}

// prepareSend completes a message with what only the state knows. r is nil if the mailbox is that of a user. It
// returns done if the reply is the answer, and nothing is to be stored.
func (st *state) prepareSend(send *sendCmd, box *mailbox, r *room) (rep reply, done bool) {
	if r != nil {
		if rep := r.checkCanSend(st.senderMembership(r, send), send.isRedaction() || st.urgentConfirmedBy(send) != 0); rep.refused() {
			return rep, true
		}
		st.resolveMentions(send, r)
	}
	hook := send.as.isWebhook()
	if hook {
		st.addWebhookAttributes(send)
	}
	switch kind := send.attributes().Kind(); {
	case send.attributes().Urgent():
		rep = st.admitUrgent(send, r)
	case kind == parley.KindConfirm:
		rep = st.admitConfirmation(send)
	case kind == parley.KindEdit:
		return st.prepareEdit(send)
	case hook && kind == parley.KindNotice && send.attributes().Get(parley.AttrKey) != "":
		return st.prepareAlert(send, box)
	}
	return rep, rep.refused()
}

// sender returns the case-folded name of the sender, or "" for a message without one.
func (send *sendCmd) sender() string {
	if send.as.kind == asUser {
		return send.as.name
	}
	return send.claimedSender()
}

// claimedSender returns the case-folded name that the message itself gives as its sender.
func (send *sendCmd) claimedSender() string { return cmp.Or(send.senderKey, send.senderName()) }

// senderName returns the name of the sender as readers see it.
func (send *sendCmd) senderName() string { return send.text[:send.senderLen] }

// normalizeSenderName replaces the sender's name by the name as created. So readers only compare texts. The name
// of a login is the one as created.
func (st *state) normalizeSenderName(send *sendCmd) {
	if send.senderLen == 0 || send.as.kind == asUser {
		return
	}
	by := send.sender()
	if box := st.directory.get(by); box != nil {
		if _, displayName := st.directory.names(box); displayName != send.senderName() {
			send.text, send.senderLen, send.senderKey = displayName+send.text[send.senderLen:], len(displayName), by
		}
	}
}

// attributes returns the attributes of a message that is sent.
func (send *sendCmd) attributes() parley.Attributes {
	return parley.Attributes(send.text[send.senderLen : send.senderLen+send.attrLen])
}

// said returns the body of a message that is applied.
func (send *sendCmd) body() string { return send.text[send.senderLen+send.attrLen:] }

// setAttributes changes attributes of a message that is applied.
func (send *sendCmd) setAttributes(changes map[string]string) {
	a := string(send.attributes().With(changes))
	send.text, send.attrLen = send.senderName()+a+send.body(), len(a)
}

// checkCanSend returns a refusal if a user cannot speak in the room. silent says that the user only
// deletes or confirms a message.
func (r *room) checkCanSend(user member, silent bool) reply {
	switch role := user.role; {
	case role < parley.RoomMember:
		return reply{code: parley.CodePermissionDenied, reason: reasonNoMember}
	case r.settings.Moderated && role < parley.RoomModerator && !silent:
		return reply{code: parley.CodePermissionDenied, reason: reasonModerated}
	}
	return reply{}
}

// chargeEviction refuses a message if it would push out too much that was said before its sender has joined the room.
// Otherwise, whoever joins could delete what all others have said. drop is how many messages the room must drop.
//
// Members are new until they have heard an hour of what is said. Together they have one counter, because
// somebody can be many members. It counts parts of the room, by messages or by bytes, whatever is more: many
// short messages can be as much as a few long ones.
func (st *state) chargeEviction(send *sendCmd, r *room, box *mailbox, drop int) reply {
	m := st.senderMembership(r, send)
	before := st.directory.countUpTo(box, m.since)
	n := min(drop, before)
	if n == 0 || m.role >= parley.RoomModerator || !st.isNewMember(box, before) {
		return reply{}
	}
	kept, bytes := st.sizeWithoutEdits(box, int(box.count()))
	lost, lostBytes := st.sizeWithoutEdits(box, n)
	part := max(roomFraction(lost, kept), roomFraction(lostBytes, bytes))
	hour := uint64(st.now / int64(time.Hour))
	if hour == r.evicted.hour {
		part += r.evicted.fraction
	}
	quota := send.as.newMemberQuota(kept, kept == uint64(r.settings.RetentionMessages))
	if part > roomFraction(quota, kept) {
		return reply{code: parley.CodeMailboxFull, reason: reasonNewMember, value: quota}
	}
	r.evicted = hourlyEviction{hour, part}
	st.putRoom(send.to, r)
	return reply{}
}

// isNewMember returns whether a member has heard less than an hour of what is said in a room. before is the number
// of messages from before the member has joined.
func (st *state) isNewMember(box *mailbox, before int) bool {
	return before == int(box.count()) || st.loadMessage(st.directory.position(box, before), nil).time > st.now-int64(time.Hour)
}
