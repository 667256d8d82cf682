package fsm

import (
	"slices"
	"strings"
	"time"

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
			st.changeNodes()[m.ID] = m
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

// removeNode removes a node from the table. What bars its certificates stays.
func removeNode(st *state, o *op) {
	id := strings.Clone(o.node.ID)
	switch old := st.nodes[id]; {
	case o.node.Server != "":
		st.ticketKey = strings.Clone(o.ticketKey)
		st.changeNodes()[id] = parley.Node{ID: id, Server: strings.Clone(o.node.Server), Barred: timeOf(st.now)}
	case old.Barred.IsZero():
		delete(st.changeNodes(), id)
	case !isRemoved(old):
		st.changeNodes()[id] = parley.Node{ID: id, Barred: old.Barred}
	}
}

// isRemoved returns whether a row in the table of nodes only bars certificates.
func isRemoved(m parley.Node) bool { return !m.Barred.IsZero() && m.MaxVersion == 0 }

func create(st *state, o *op) reply {
	key, invitation := inviteKey(o.account.invite), ""
	if st.needsInvite(o) {
		invitation = st.record(key)
	}
	if p := st.refuseUser(o, invitation); p.code != parley.CodeOK {
		return p
	}
	if invitation != "" {
		st.useInvite(key, invitation)
	}
	if a := o.account; a.verifier != "" {
		st.accounts++
		st.putLogin(o.name, &login{incarnation: parley.Incarnation(o.pos), verifier: a.verifier, changed: o.pos, protected: o.pos})
	}
	st.addMailbox(o.name, o.displayName, parley.Incarnation(o.pos))
	return reply{reason: reasonIncarnation, value: o.pos}
}

func remove(st *state, o *op) reply {
	box := st.directory.get(o.name)
	if box == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	st.events = append(st.events, Event{Kind: EventDeleted, Key: o.name, Incarnation: box.incarnation})
	if o.as.kind != asAdmin { // otherwise one person could leave any number of webhooks behind
		st.revokeWebhooks(st.tokens(o.name))
	}
	st.closeUrgentFrom(st.displayName(o.name, o.name))
	st.removeMailbox(box)
	st.leaveRooms(o.name)
	st.dropProfile(o.name)
	for _, other := range slices.Clone(st.dmPeers[o.name]) {
		st.removeDM(o.name, other)
	}
	return reply{}
}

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
		drop = st.mustDrop(box, r, 1, size)
	default:
		messages, bytes := box.unread()+1, box.sent-box.acked+size
		if quota := st.senderQuota(o, lim.MailboxMessages, messages); messages > quota {
			return reply{code: parley.CodeMailboxFull, reason: reasonUnread, value: quota}
		}
		if quota := st.senderQuota(o, lim.MailboxBytes, bytes); bytes > quota {
			return reply{code: parley.CodeMailboxFull, reason: reasonMailboxBytes, value: quota, size: clip(len(o.text))}
		}
	}
	if excess, limit := st.excess(o, r != nil, box.boxNumbers, size); excess > 0 {
		older := 0
		why := reply{code: parley.CodeMailboxFull, reason: reasonMailBytes, value: limit}
		if r != nil {
			older, why.reason = st.oldest(box, excess), reasonHistory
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
	m := st.addMail(box, o.pos, o)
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

func ack(st *state, o *op) reply {
	box := st.directory.get(o.name)
	if box == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	if n := st.directory.upTo(box, uint64(o.id)); n > 0 {
		st.acknowledge(box, n)
	}
	if upTo := min(uint64(o.id), o.pos); o.rooms && upTo > box.mark {
		box.mark = upTo
		st.active.change(st.directory, box)
	}
	return reply{}
}

// public returns the message as readers see it. pos is its position in the log.
func (m *message) public(pos uint64) parley.Message {
	msg := parley.Message{ID: parley.MessageID(pos &^ copies), Number: m.id, From: m.text[:m.from], Time: time.Unix(0, m.time).UTC()}
	switch {
	case m.redacted && m.edits != 0: // readers must not show it as one more message that was taken back
		msg.Attributes = parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindEdit, parley.AttrRe: parley.MessageID(m.edits).String()})
		return msg
	case m.redacted:
		msg.Attributes = parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindRedacted})
		return msg
	}
	rest := m.text[m.from:]
	msg.Attributes, msg.Body = parley.Attributes(rest[:m.attr]), rest[m.attr:]
	return msg
}
