package fsm

import "github.com/parley-chat/parley/api/parley"

// An edit is a message that replaces the text of an earlier one. Both are stored, so the record of
// what was sent stays complete. See ADR 87.

// prepareEdit checks that the sender may edit the message that an edit refers to, and links the
// edit to it. done is true if nothing is to be stored: rep is then a refusal, or the ID of the
// message's newest version if that already has this text and state of its alert.
func (st *state) prepareEdit(send *sendCmd) (rep reply, done bool) {
	box, pos, original := st.findTarget(send)
	switch {
	case pos == 0:
		return reply{code: parley.CodeBadRequest, reason: reasonNoMessage}, true
	case original.Attributes.Kind() == parley.KindReaction || send.body() == "":
		return reply{code: parley.CodeBadRequest, reason: reasonNoEdit}, true
	case !st.mayEdit(send, original):
		return reply{code: parley.CodePermissionDenied, reason: reasonNotAuthor}, true
	}
	newest := st.publicMessage(st.editIndexes[box.incarnation].newest(pos))
	if newest.Body == send.body() && newest.Attributes.Get(parley.AttrAlert) == send.attributes().Get(parley.AttrAlert) {
		return reply{reason: reasonMessage, value: uint64(newest.ID)}, true
	}
	if st.openUrgentMessage(original.ID) != nil {
		if rep := st.admitAddressees(send, st.rooms[send.to]); rep.refused() {
			return rep, true
		}
	}
	send.editOf = uint64(original.ID)
	send.setAttributes(map[string]string{parley.AttrName: original.Attributes.Get(parley.AttrName)})
	st.resolveEditMentions(send, box, pos)
	rep = st.checkEditQuotas(send, box)
	return rep, rep.refused()
}

// mayEdit reports whether the sender of an edit may change the original message. Only its author
// may. A bot with a user's send-only token may edit only notices, so that it cannot rewrite what the
// user wrote in person.
func (st *state) mayEdit(send *sendCmd, original parley.Message) bool {
	if !st.isAuthor(send, original) {
		return false
	}
	fromWebhook := isRoom(original.From)
	return fromWebhook || original.Attributes.Kind() == parley.KindNotice || !st.hasSendOnlyToken(send)
}

// hasSendOnlyToken reports whether a message's sender has logged in with a token that can only send.
func (st *state) hasSendOnlyToken(send *sendCmd) bool {
	t := st.tokenOf(&send.as)
	return t != nil && t.scope == parley.ScopeSend
}

// checkEditQuotas refuses an edit that exceeds a limit on the number or the size of edits in a room
// or a DM history. Unlike other messages, an edit never makes space by evicting older ones.
func (st *state) checkEditQuotas(send *sendCmd, box *mailbox) reply {
	index := st.editIndexes[box.incarnation]
	if len(index.editsOf(send.editOf)) >= maxEdits {
		return reply{code: parley.CodeMailboxFull, reason: reasonEdits, value: maxEdits}
	}
	// Inserting into the sorted index shifts the edits of all later messages, so bound that work.
	if len(index.byOriginal)-index.countEditsUpTo(send.editOf) >= maxLaterEdits {
		return reply{code: parley.CodeMailboxFull, reason: reasonLaterEdits, value: maxLaterEdits}
	}
	return st.checkEditSpace(send, box)
}

// checkEditSpace is the part of checkEditQuotas that counts bytes.
func (st *state) checkEditSpace(send *sendCmd, box *mailbox) reply {
	index := st.editIndexes[box.incarnation]
	size := send.size()
	if quota := st.editQuota(send, box); index.editBytes(len(index.edits))+size > quota {
		return reply{code: parley.CodeMailboxFull, reason: reasonEditBytes, value: quota}
	}
	if excess, limit := st.spaceToFree(send, true, box.mailboxMeta, size+costEdit); excess > 0 {
		return reply{code: parley.CodeMailboxFull, reason: reasonEditBytes, value: limit}
	}
	return reply{}
}

// withEdit returns a message as history shows it after an edit: with the edit's body, mentions and
// other attributes, but with its own kind, and still as a reply if it was one.
func withEdit(m, edit parley.Message) parley.Message {
	changes := edit.Attributes.Map()
	for _, key := range [...]string{parley.AttrKind, parley.AttrRe, parley.AttrAgain, parley.AttrAddedMentions} {
		delete(changes, key)
	}
	changes[parley.AttrEdited] = edit.ID.String()
	changes[parley.AttrMentions] = edit.Attributes.Get(parley.AttrMentions)
	changes[parley.AttrAlert] = edit.Attributes.Get(parley.AttrAlert)
	m.Body = edit.Body
	m.Attributes = m.Attributes.With(changes)
	return m
}
