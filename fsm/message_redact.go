package fsm

import (
	"cmp"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// redaction says which stored message is deleted, and by whom.
type redaction struct {
	pos uint64
	by  string // the value of parley.AttrDeletedBy; "" if the message's sender deletes it
}

// isRedaction reports whether a message deletes the text of an earlier one for all readers.
func (send *sendCmd) isRedaction() bool { return send.attributes().Kind() == parley.KindRedaction }

// redactionAttributes returns the attributes that a redaction keeps. They have no free text, because they
// outlast an erasure, and get into a moderated room.
func redactionAttributes(a parley.Attributes) parley.Attributes {
	kept := map[string]string{parley.AttrKind: parley.KindRedaction, parley.AttrRe: a.Get(parley.AttrRe)}
	if of := a.Get(parley.AttrOf); of == "message" || of == "reaction" {
		kept[parley.AttrOf] = of
	}
	return parley.MakeAttributes(kept)
}

// findTarget returns the earlier message that an edit, a redaction or a confirmation refers to. It
// searches the room, or the sender's own DM history. pos is 0 if the message is not there, or cannot
// be a target. An edit is redacted only with its message. Confirmations and notices of the cluster must
// stay, because other people rely on them. A redaction can lose only its reason, or clients could write
// without end to a full disk.
func (st *state) findTarget(send *sendCmd) (box *mailbox, pos uint64, m parley.Message) {
	id, _ := parley.ParseMessageID(send.attributes().Get(parley.AttrRe))
	if send.as.isWebhook() {
		box = st.directory.get(send.to)
	} else {
		box = st.mailboxOf(send.sender(), send.to)
	}
	if box == nil {
		return nil, 0, m
	}
	i := st.directory.countUpTo(box, uint64(id)) - 1
	if i < 0 || st.directory.position(box, i)&^copyMask != uint64(id) {
		return nil, 0, m
	}
	pos = st.directory.position(box, i)
	m = st.publicMessage(pos)
	if m.Attributes.IsSystem() {
		return nil, 0, m
	}
	switch m.Attributes.Kind() {
	case parley.KindRedacted, parley.KindEdit, parley.KindConfirm, parley.KindCancel:
		return nil, 0, m
	case parley.KindRedaction:
		if !send.isRedaction() || m.Body == "" {
			return nil, 0, m
		}
	}
	return box, pos, m
}

// isAuthor reports whether a new message has the same sender as the stored message m. An equal name
// is not enough: m may be from a deleted user of that name, or from another webhook of the room.
func (st *state) isAuthor(send *sendCmd, m parley.Message) bool {
	return m.From == send.senderName() &&
		uint64(m.ID) > uint64(st.directory.get(send.sender()).incarnation) &&
		m.Attributes.Get(parley.AttrHook) == send.attributes().Get(parley.AttrHook)
}

// admitRedaction returns what a redaction deletes; pos is the message's ID. It refuses the redaction
// unless its sender wrote that message or moderates the room. Other messages pass, with a pos of 0.
func (st *state) admitRedaction(send *sendCmd) (deletion redaction, refusal reply) {
	if !send.isRedaction() {
		return redaction{}, reply{}
	}
	_, pos, target := st.findTarget(send)
	if pos == 0 {
		return redaction{}, refusedNoSuchMessage
	}
	if st.isAuthor(send, target) {
		return redaction{pos: uint64(target.ID)}, reply{}
	}
	r := st.rooms[send.to]
	moderates := r != nil && r.members[send.sender()].role >= parley.RoomModerator
	if !moderates {
		return redaction{}, refusedNotAuthorToDelete
	}
	return redaction{pos: uint64(target.ID), by: strings.Clone(send.senderName())}, reply{}
}

// redact removes the text of a message, and of all its edits, wherever a copy is
// stored: in the room, or in the recipient's mailbox and the DM histories of both users.
func (st *state) redact(send *sendCmd, deletion redaction) {
	sender, id := send.sender(), deletion.pos
	edits := st.editIndexes[st.mailboxOf(sender, send.to).incarnation].editsOf(id)
	versions := append([]editRef{{pos: id}}, edits...)
	for offset, name := range mailboxesOfCopies(sender, send.to) {
		for _, v := range versions {
			pos := v.pos&^copyMask | uint64(offset)
			if box := st.directory.get(name); box != nil && st.directory.has(box, pos) {
				st.redactAt(box.incarnation, pos, deletion.by)
			}
		}
	}
}

// redactAt marks one stored copy of a message as redacted, detaches its file, and stops its
// reminders if it is urgent. The next checkpoint overwrites its text on disk. in is the incarnation
// of the copy's mailbox, and by is as in [redaction]. If a message is redacted twice, the first time
// counts.
func (st *state) redactAt(in parley.Incarnation, pos uint64, by string) {
	if box := st.directory.history(in); box != nil {
		st.histories().redactUnread(box, pos)
	}
	if u := st.openUrgentMessage(parley.MessageID(pos &^ copyMask)); u != nil {
		st.endUrgent(u.ID, parley.Outcome{State: parley.UrgentCanceled, By: cmp.Or(by, u.From)})
	}
	st.redactReport(parley.MessageID(pos &^ copyMask))
	st.redactAlerts(parley.MessageID(pos))
	st.detachFile(pos)
	if st.redacted[pos] == nil {
		r := &redaction{pos, by}
		st.redacted[pos] = r
		st.active.redacted = append(st.active.redacted, r)
	}
}
