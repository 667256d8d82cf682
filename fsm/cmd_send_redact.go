package fsm

import "github.com/parley-chat/parley"

// isRedaction returns whether a message takes another one back.
func (send *sendCmd) isRedaction() bool { return send.attributes().Kind() == parley.KindRedaction }

// findTarget returns the message that send edits or takes back, as the sender of send keeps it. pos is 0 if
// there is none. Redactions cannot be taken back, because they would fill a full disk. Nor can confirmations, because
// others rely on them.
func (st *state) findTarget(send *sendCmd) (box *mailbox, pos uint64, m parley.Message) {
	id, _ := parley.ParseMessageID(send.attributes().Get(parley.AttrRe))
	if box = st.mailboxOf(send.sender(), send.to); send.as.isWebhook() {
		box = st.directory.get(send.to)
	}
	if box == nil {
		return nil, 0, m
	}
	i := st.directory.countUpTo(box, uint64(id)) - 1
	if i < 0 || st.directory.position(box, i)&^copyMask != uint64(id) {
		return nil, 0, m
	}
	pos = st.directory.position(box, i)
	switch m = st.publicMessage(pos); m.Attributes.Kind() {
	case parley.KindRedacted, parley.KindRedaction, parley.KindConfirm:
		return nil, 0, m
	case parley.KindEdit: // it is taken back with its message, or alone if it has outlived that
		if !send.isRedaction() || m.Body == "" || st.directory.countUpTo(box, st.loadMessage(pos, nil).editOf) > 0 {
			return nil, 0, m
		}
	}
	return box, pos, m
}

// isAuthor returns whether the sender of send has sent m. An earlier user of that name is somebody else, and
// so is another webhook of the room.
func (st *state) isAuthor(send *sendCmd, m parley.Message) bool {
	return m.From == send.senderName() && uint64(m.ID) > uint64(st.directory.get(send.sender()).incarnation) &&
		m.Attributes.Get(parley.AttrHook) == send.attributes().Get(parley.AttrHook)
}

// findRedacted returns the ID of the message that send takes back, or 0 if send is no redaction.
// The sender of a message may take it back, and a moderator of the room.
func findRedacted(st *state, send *sendCmd) (id uint64, refusal reply) {
	if !send.isRedaction() {
		return 0, reply{}
	}
	_, pos, m := st.findTarget(send)
	if pos == 0 {
		return 0, reply{code: parley.CodeBadRequest, reason: reasonNoMessage}
	}
	if r := st.rooms[send.to]; !st.isAuthor(send, m) && (r == nil || r.members[send.sender()].role < parley.RoomModerator) {
		return 0, reply{code: parley.CodePermissionDenied, reason: reasonNotSender}
	}
	return uint64(m.ID), reply{}
}

// redact takes a message back that findRedacted has found. Everybody who keeps it loses its text, and
// those of its edits.
func (st *state) redact(send *sendCmd, id uint64) {
	by := send.sender()
	versions := append([]editRef{{pos: id}}, st.editIndexes[st.mailboxOf(by, send.to).incarnation].editsOf(id)...)
	for copy, name := range [...]string{0: send.to, copyReceived: dmName(send.to, by), copySent: dmName(by, send.to)} {
		for _, v := range versions {
			pos := v.pos&^copyMask | uint64(copy)
			if box := st.directory.get(name); box != nil && st.directory.has(box, pos) {
				st.redactAt(pos)
			}
		}
	}
}

// redactAt takes one copy of a message back. The next checkpoint overwrites its text.
func (st *state) redactAt(pos uint64) {
	st.closeUrgent(parley.MessageID(pos &^ copyMask))
	st.detachFile(pos)
	if !st.redacted[pos] {
		st.redacted[pos] = true
		st.active.redacted = append(st.active.redacted, pos)
	}
}
