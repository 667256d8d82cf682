package fsm

import (
	"cmp"

	"github.com/parley-chat/parley/api/parley"
)

// sendCmd is a decoded [parley.Send]. Applying it modifies the command, because it completes the
// message with what only the state knows, such as the members that it mentions.
type sendCmd struct {
	origin // the command's position in the log and its actor; set by apply

	to        string // case-folded name of the recipient, which is a user or a room
	senderKey string // case-folded name of the sender; "" if it equals the sender's name in text
	// text is the sender's name, the attributes and the body in one string, as a mailbox stores
	// them. senderLen and attrLen are the lengths of the first two.
	text      string
	senderLen int
	attrLen   int
	file      *ReplicatedFile // the attached file, or nil

	editOf  uint64 // ID of the message that this one edits, or 0; set by apply
	keyHash uint64 // hash of the sending webhook and its parley.AttrKey, or 0; set by apply

	alerts *alertPost // the post with alerts that the message shows, or nil

	candidates string // parley.AttrMentions as it was logged, see mentionCandidates; set by apply

	participants // set by apply
}

// composeSend returns a message in the name of the user or the webhook behind a command.
func (st *state) composeSend(from origin, to string, attrs parley.Attributes, body string) *sendCmd {
	sender := st.displayName(from.as.name, from.as.name)
	return &sendCmd{origin: from, to: to, text: sender + string(attrs) + body, senderLen: len(sender), attrLen: len(attrs)}
}

func (send *sendCmd) apply(st *state, from origin) reply {
	send.origin = from
	if send.attrLen > 0 && stopsUrgent(send.attributes().Kind()) {
		if rep, handled := st.stopAlertMessage(send); handled {
			return rep
		}
	}
	return send.store(st)
}

// store stores the message if the recipient exists, the sender may send to it, and the quotas allow
// it. All checks come first, so that a refused message neither evicts nor redacts anything.
func (send *sendCmd) store(st *state) reply {
	if st.limits.DiskFull && !st.isAllowedOnFullDisk(send) {
		return refusedDiskFull
	}
	st.normalizeSenderName(send)
	deletion, rep := st.admitRedaction(send)
	if rep.refused() {
		return rep
	}
	box := st.directory.get(send.to)
	if box == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	r := st.rooms[send.to] // nil for a direct message
	if rep, done := st.prepareSend(send, box, r); done {
		return rep
	}
	if rep := st.admitFile(send); rep.refused() {
		return rep
	}
	return st.storeIfItFits(send, box, r, deletion)
}

// storeIfItFits is the part of store that follows the checks of the sender's rights.
func (st *state) storeIfItFits(send *sendCmd, box *mailbox, r *room, deletion redaction) reply {
	evict, rep := st.planSpace(send, box, r)
	// Nothing that is full may keep an urgent message notifying. Each of them is stopped only once.
	mustFit := send.attrLen > 0 && st.urgentStoppedBy(send) != nil
	if !mustFit && !rep.refused() && r != nil {
		rep = st.limitFlood(send, box, r, evict)
	}
	if !mustFit && rep.refused() {
		return rep
	}

	// Redact before evicting. If the redacted message were evicted first, its edits could no longer
	// be found, and would keep their text.
	if deletion.pos != 0 {
		st.redact(send, deletion)
	}
	if evict > 0 {
		st.dropOldest(box, evict)
	}
	st.storeSend(send, box, r)
	if send.alerts != nil {
		st.trackAlerts(send, parley.MessageID(cmp.Or(send.editOf, send.pos)))
	}
	return reply{reason: reasonMessage, value: send.pos}
}

// isAllowedOnFullDisk reports whether a message is accepted although the disk is nearly full. Users
// must still be able to delete messages, if they add no text, and to stop the reminders of an
// urgent message.
func (st *state) isAllowedOnFullDisk(send *sendCmd) bool {
	return send.isRedaction() && send.body() == "" || st.urgentStoppedBy(send) != nil
}

// prepareSend checks the sender's right to send this kind of message, and adds the attributes that
// depend on the state, such as mentions. r is nil for a direct message. done is true if nothing is
// to be stored: rep is then a refusal, or the ID of an earlier message that this one only repeats.
func (st *state) prepareSend(send *sendCmd, box *mailbox, r *room) (rep reply, done bool) {
	if r != nil {
		if rep := st.admitToRoom(send, r); rep.refused() {
			return rep, true
		}
		send.author = st.directory.userID(send.sender())
		st.resolveMentions(send, r)
	}
	fromWebhook := send.as.isWebhook()
	if fromWebhook {
		st.addWebhookAttributes(send)
	}
	switch kind := send.attributes().Kind(); {
	case fromWebhook && send.attributes().IsText():
		return st.prepareWebhookText(send, box, r)
	case send.attributes().Urgent():
		rep = st.admitUrgent(send, r)
	case stopsUrgent(kind):
		rep = st.admitStop(send, r)
	case kind == parley.KindEdit:
		return st.prepareEdit(send)
	}
	return rep, rep.refused()
}

// admitToRoom refuses a message whose sender may not write in the room. Whoever an urgent message is
// meant for can stop it, even a user who is only invited.
func (st *state) admitToRoom(send *sendCmd, r *room) reply {
	u := st.urgentStoppedBy(send)
	if u != nil && st.audienceOf(u).includes(send.sender()) {
		return reply{}
	}
	sender := st.senderMembership(r, send)
	if send.isRedaction() && r.checkCanSend(sender, false).refused() {
		send.setBody("") // or the reason would bypass moderation
	}
	return r.checkCanSend(sender, send.isRedaction() || u != nil)
}

// planSpace checks a message against the size limit, the limits of its mailbox and the cluster-wide
// space quota. A full room makes space by evicting its oldest messages, and evict is their number.
// A user's mailbox holds unread messages and never evicts, so the new message is refused instead.
// r is nil for a direct message. planSpace changes nothing.
func (st *state) planSpace(send *sendCmd, box *mailbox, r *room) (evict int, refusal reply) {
	if n, limit := len(send.body()), st.limits.BodyBytes; uint64(n) > limit {
		return 0, refusedTextTooLarge.withValue(limit).withSize(n)
	}
	size := send.size()
	toRoom := r != nil
	switch {
	case toRoom && send.editOf != 0:
		// Edits do not count against a room's limits. Their own quota has been checked already.
	case toRoom && size <= st.limits.MailboxBytes:
		evict = st.countOverRetention(box, r, 1, size)
	default: // a direct message, or a message that is too large even for an empty room
		if rep := st.checkMailboxQuotas(send, box); rep.refused() {
			return 0, rep
		}
	}

	excess, limit := st.spaceToFree(send, toRoom, box.mailboxMeta, size)
	if excess == 0 {
		return evict, reply{}
	}
	if !toRoom {
		return 0, refusedAllMailboxesFull.withValue(limit)
	}
	n := st.countToFree(box, excess)
	if n == 0 {
		return 0, refusedHistoryFull.withValue(limit)
	}
	return max(evict, n), reply{}
}

// checkMailboxQuotas refuses a message that would fill the recipient's mailbox beyond what this
// sender may use, counted in messages or in bytes.
func (st *state) checkMailboxQuotas(send *sendCmd, box *mailbox) reply {
	messages := box.count() + 1
	if quota := st.senderQuota(send, st.limits.MailboxMessages, messages); messages > quota {
		return refusedTooManyUnreadMessages.withValue(quota)
	}
	size := send.size()
	bytes := box.addedBytes - box.removedBytes + size
	if quota := st.senderQuota(send, st.limits.MailboxBytes, bytes); bytes > quota {
		return refusedTooManyUnreadBytes.withValue(quota).withSize(int(size))
	}
	return reply{}
}

// storeSend appends an accepted message to its mailbox, and a direct message also to the DM
// histories of both users. It then makes the message known to watches and push notifications.
// r is nil for a direct message.
func (st *state) storeSend(send *sendCmd, box *mailbox, r *room) {
	stored := st.appendMessage(box, send.pos, send)
	msg := stored.public(send.pos)
	if r != nil {
		_, msg.To = st.directory.names(box)
	}
	st.events = append(st.events, Event{Kind: EventMail, Key: send.to, Incarnation: box.incarnation, Message: msg})
	if r == nil {
		st.storeDMCopies(send, box)
	}
	st.trackForNotification(send)
}

// sender returns the case-folded name of the message's sender: the user or webhook that has logged
// in, or else the name that an anonymous client claims. It is "" if the client claims none.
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

// normalizeSenderName replaces the sender's name that an anonymous client gave by the display name
// of that user, such as "ANN" by "Ann". Readers can then compare names without case folding. A
// client that has logged in always sends under its display name.
func (st *state) normalizeSenderName(send *sendCmd) {
	if send.senderLen == 0 || send.as.kind == asUser {
		return
	}
	key := send.sender()
	box := st.directory.get(key)
	if box == nil {
		return
	}
	if _, displayName := st.directory.names(box); displayName != send.senderName() {
		send.text = displayName + send.text[send.senderLen:]
		send.senderLen = len(displayName)
		send.senderKey = key
	}
}

// attributes returns the message's attributes, such as its kind and its mentions.
func (send *sendCmd) attributes() parley.Attributes {
	return parley.Attributes(send.text[send.senderLen : send.senderLen+send.attrLen])
}

// body returns what the sender wrote, without the sender's name and the attributes.
func (send *sendCmd) body() string { return send.text[send.senderLen+send.attrLen:] }

// setBody replaces what the sender wrote.
func (send *sendCmd) setBody(body string) { send.text = send.text[:send.senderLen+send.attrLen] + body }

// size returns what the message counts against the limits on bytes.
func (send *sendCmd) size() uint64 { return chargedSize(len(send.text), len(send.mentioned)) }

// setAttributes adds or replaces attributes of the message. An empty value removes one.
func (send *sendCmd) setAttributes(changes map[string]string) {
	attrs := string(send.attributes().With(changes))
	send.text = send.senderName() + attrs + send.body()
	send.attrLen = len(attrs)
}

// checkCanSend refuses a sender who is not a member of the room, or who is not even a speaker while
// the room is moderated. bypassModeration skips the second check, because ordinary members may
// delete and confirm messages even in a moderated room.
func (r *room) checkCanSend(sender member, bypassModeration bool) reply {
	switch {
	case sender.role < parley.RoomMember:
		return refusedNotAMember
	case !r.settings.MaySpeak(sender.role) && !bypassModeration:
		return refusedRoomModerated
	}
	return reply{}
}
