package fsm

import (
	"cmp"
	"time"
	"unicode/utf8"

	"github.com/parley-chat/parley"
)

func send(st *state, o *op) reply {
	if st.limits.DiskFull && (!o.redacts() || len(o.text) > o.from+o.attr) && st.confirms(o) == 0 {
		return reply{code: parley.CodeMailboxFull, reason: reasonDiskFull}
	}
	st.nameSender(o)
	redacted, rep := findRedacted(st, o)
	if rep.code != parley.CodeOK {
		return rep
	}
	box := st.directory.get(o.name)
	if box == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	r := st.rooms[o.name]
	if rep, done := st.prepare(o, box, r); done {
		return rep
	}
	if o.file != nil {
		if rep := st.refuseFile(o); rep.code != parley.CodeOK {
			return rep
		}
	}
	size, lim, drop := uint64(len(o.text)), &st.limits, 0
	switch body := len(o.text) - o.from - o.attr; {
	case uint64(body) > lim.BodyBytes:
		return reply{code: parley.CodeBodyTooLarge, reason: reasonBody, value: lim.BodyBytes, size: clip(body)}
	case r != nil && o.edits != 0: // refuseEdit has found space for it
	case r != nil && size <= lim.MailboxBytes: // a room drops its oldest messages instead
		drop = st.countOverRetention(box, r, 1, size)
	default:
		messages, bytes := box.count()+1, box.addedBytes-box.removedBytes+size
		if quota := st.senderQuota(o, lim.MailboxMessages, messages); messages > quota {
			return reply{code: parley.CodeMailboxFull, reason: reasonUnread, value: quota}
		}
		if quota := st.senderQuota(o, lim.MailboxBytes, bytes); bytes > quota {
			return reply{code: parley.CodeMailboxFull, reason: reasonMailboxBytes, value: quota, size: clip(len(o.text))}
		}
	}
	if excess, limit := st.spaceToFree(o, r != nil, box.mailboxMeta, size); excess > 0 {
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
		if rep := st.pushOut(o, r, box, drop); rep.code != parley.CodeOK {
			return rep
		}
	}
	if redacted != 0 { // first, because a redaction can push out its message, whose edits stay
		st.redact(o, redacted)
	}
	if drop > 0 {
		st.dropOldest(box, drop) // only now, because nothing refuses the message any more
	}
	m := st.appendMessage(box, o.pos, o)
	msg := m.public(o.pos)
	if r != nil {
		_, msg.To = st.directory.names(box)
	}
	st.events = append(st.events, Event{Kind: EventMail, Key: o.name, Incarnation: box.incarnation, Message: msg})
	if r == nil {
		st.storeDMCopies(o, box)
	}
	st.trackForNotification(o)
	return reply{reason: reasonMessage, value: o.pos}
}

// prepare completes a message with what only the state knows. r is nil if the mailbox is that of a user. It
// returns done if the reply is the answer, and nothing is to be stored.
func (st *state) prepare(o *op, box *mailbox, r *room) (rep reply, done bool) {
	if r != nil {
		if rep := r.speak(st.senderIn(r, o), o.redacts() || st.confirms(o) != 0); rep.code != parley.CodeOK {
			return rep, true
		}
		st.resolveMentions(o, r)
	}
	hook := isRoom(o.as.name)
	if hook {
		st.signWebhook(o)
	}
	switch kind := o.attributes().Kind(); {
	case o.attributes().Urgent():
		rep = st.refuseUrgent(o, r)
	case kind == parley.KindConfirm:
		rep = st.refuseConfirmation(o)
	case kind == parley.KindEdit:
		return st.prepareEdit(o)
	case hook && kind == parley.KindNotice && o.attributes().Get(parley.AttrKey) != "":
		return st.prepareKeyed(o, box)
	}
	return rep, rep.code != parley.CodeOK
}

// loggedAttributes returns the attributes of a message for the log. No client can forge those of the cluster.
func loggedAttributes(c parley.Send, file *ReplicatedFile) parley.Attributes {
	calls := ""
	if kind := c.Attributes.Kind(); isRoom(c.To) && kind != parley.KindReaction && kind != parley.KindRedaction {
		calls = mentionCandidates(c.Body)
	}
	if calls == "" && c.Attributes == "" {
		return ""
	}
	return c.Attributes.With(describeFile(map[string]string{parley.AttrMentions: calls, parley.AttrEdited: "", parley.AttrAgain: "", parley.AttrHook: ""}, file))
}

func checkTexts(c parley.Send) reply {
	switch {
	case len(c.Body) > maxText:
		return reply{code: parley.CodeBodyTooLarge, reason: reasonBody, value: maxText, size: clip(len(c.Body))}
	case !utf8.ValidString(c.Body):
		return reply{code: parley.CodeBadText, reason: reasonNotUTF8}
	case c.Attributes.Urgent() && !c.Attributes.IsText():
		return reply{code: parley.CodeBadText, reason: reasonUrgentKind}
	case !c.Attributes.Valid():
		return reply{code: parley.CodeBadText, reason: reasonAttributes}
	}
	return reply{}
}

// authorizeSend checks the sender's name. A user that has a password must log in to send.
// Package auth sets the sender's name of a user that is logged in.
func authorizeSend(st *state, o *op) reply {
	switch {
	case o.as.kind == asUser:
		return reply{}
	case o.as.kind == asAdmin:
		return reply{code: parley.CodePermissionDenied, reason: reasonNotOwner}
	case st.policy.Auth == parley.AuthRequired:
		return reply{code: parley.CodeUnauthenticated, reason: reasonLogin}
	case st.accounts == 0 || o.from == 0:
		return reply{}
	}
	if st.login(o.speaker()) != nil {
		return reply{code: parley.CodeUnauthenticated, reason: reasonSender}
	}
	return reply{}
}

// speaker returns the folded name of a message's sender, or "" if there is none.
func (o *op) speaker() string {
	if o.as.kind == asUser {
		return o.as.name
	}
	return cmp.Or(o.sender, o.text[:o.from])
}

// nameSender replaces the sender's name by the name as created. So readers only compare texts. The name
// of a login is the one as created.
func (st *state) nameSender(o *op) {
	if o.from == 0 || o.as.kind == asUser {
		return
	}
	by := o.speaker()
	if box := st.directory.get(by); box != nil {
		if _, displayName := st.directory.names(box); displayName != o.text[:o.from] {
			o.text, o.from, o.sender = displayName+o.text[o.from:], len(displayName), by
		}
	}
}

// attributes returns the attributes of a message that is sent.
func (o *op) attributes() parley.Attributes { return parley.Attributes(o.text[o.from : o.from+o.attr]) }

// said returns the body of a message that is applied.
func (o *op) said() string { return o.text[o.from+o.attr:] }

// setAttributes changes attributes of a message that is applied.
func (o *op) setAttributes(changes map[string]string) {
	a := string(o.attributes().With(changes))
	o.text, o.attr = o.text[:o.from]+a+o.said(), len(a)
}

// speak returns a refusal if a user cannot speak in the room. silent says that the user only
// deletes or confirms a message.
func (r *room) speak(user member, silent bool) reply {
	switch role := user.role; {
	case role < parley.RoomMember:
		return reply{code: parley.CodePermissionDenied, reason: reasonNoMember}
	case r.settings.Moderated && role < parley.RoomModerator && !silent:
		return reply{code: parley.CodePermissionDenied, reason: reasonModerated}
	}
	return reply{}
}

// pushOut refuses a message if it would push out too much that was said before its sender has joined the room.
// Otherwise, whoever joins could delete what all others have said. drop is how many messages the room must drop.
//
// Members are new until they have heard an hour of what is said. Together they have one counter, because
// somebody can be many members. It counts parts of the room, by messages or by bytes, whatever is more: many
// short messages can be as much as a few long ones.
func (st *state) pushOut(o *op, r *room, box *mailbox, drop int) reply {
	m := st.senderIn(r, o)
	before := st.directory.countUpTo(box, m.since)
	n := min(drop, before)
	if n == 0 || m.role >= parley.RoomModerator || !st.isNew(box, before) {
		return reply{}
	}
	kept, bytes := st.sizeWithoutEdits(box, int(box.count()))
	lost, lostBytes := st.sizeWithoutEdits(box, n)
	part := max(roomFraction(lost, kept), roomFraction(lostBytes, bytes))
	hour := uint64(st.now / int64(time.Hour))
	if hour == r.evicted.hour {
		part += r.evicted.fraction
	}
	quota := o.as.newMemberQuota(kept, kept == uint64(r.settings.RetentionMessages))
	if part > roomFraction(quota, kept) {
		return reply{code: parley.CodeMailboxFull, reason: reasonNewMember, value: quota}
	}
	r.evicted = hourlyEviction{hour, part}
	st.putRoom(o.name, r)
	return reply{}
}

// isNew returns whether a member has heard less than an hour of what is said in a room. before is the number
// of messages from before the member has joined.
func (st *state) isNew(box *mailbox, before int) bool {
	return before == int(box.count()) || st.loadMessage(st.directory.position(box, before), nil).time > st.now-int64(time.Hour)
}
