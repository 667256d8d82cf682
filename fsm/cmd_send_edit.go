package fsm

import "github.com/parley-chat/parley"

// An edit is a message that replaces the text of an earlier one. Both are kept. See ADR 87.

// prepareEdit checks an edit. It returns done if the reply is the answer, and nothing is to be stored.
func (st *state) prepareEdit(send *sendCmd) (rep reply, done bool) {
	box, pos, m := st.findTarget(send)
	switch kind := m.Attributes.Kind(); {
	case pos == 0:
		return reply{code: parley.CodeBadRequest, reason: reasonNoMessage}, true
	case kind == parley.KindReaction || send.body() == "":
		return reply{code: parley.CodeBadRequest, reason: reasonNoEdit}, true
	case !st.isAuthor(send, m), kind != parley.KindNotice && st.hasSendOnlyToken(send) && !isRoom(m.From): // a script does not rewrite what its user has said
		return reply{code: parley.CodePermissionDenied, reason: reasonNotAuthor}, true
	}
	if newest := st.publicMessage(st.editIndexes[box.incarnation].newest(pos)); newest.Body == send.body() {
		return reply{reason: reasonMessage, value: uint64(newest.ID)}, true
	}
	send.editOf = uint64(m.ID)
	send.setAttributes(map[string]string{parley.AttrName: m.Attributes.Get(parley.AttrName)})
	rep = st.checkEditQuotas(send, box)
	return rep, rep.refused()
}

// hasSendOnlyToken returns whether the actor has logged in with a token that can only send.
func (st *state) hasSendOnlyToken(send *sendCmd) bool {
	t := st.tokenOf(&send.as)
	return t != nil && t.scope == parley.ScopeSend
}

// checkEditQuotas returns why a room or a talk has no space for an edit. Edits push nothing out.
func (st *state) checkEditQuotas(send *sendCmd, box *mailbox) reply {
	l, size := st.editIndexes[box.incarnation], uint64(len(send.text))
	if len(l.editsOf(send.editOf)) >= maxEdits {
		return reply{code: parley.CodeMailboxFull, reason: reasonEdits, value: maxEdits}
	}
	if len(l.byOriginal)-l.countEditsUpTo(send.editOf) >= maxLaterEdits {
		return reply{code: parley.CodeMailboxFull, reason: reasonLaterEdits, value: maxLaterEdits}
	}
	if quota := st.editQuota(send, box); l.editBytes(len(l.edits))+size > quota {
		return reply{code: parley.CodeMailboxFull, reason: reasonEditBytes, value: quota}
	}
	if excess, limit := st.spaceToFree(send, true, box.mailboxMeta, size+costEdit); excess > 0 {
		return reply{code: parley.CodeMailboxFull, reason: reasonEditBytes, value: limit}
	}
	return reply{}
}

// withEdit returns a message with the text of an edit.
func withEdit(m, edit parley.Message) parley.Message {
	changes := edit.Attributes.Map()
	for _, key := range [...]string{parley.AttrKind, parley.AttrRe, parley.AttrAgain} {
		delete(changes, key)
	}
	changes[parley.AttrEdited], changes[parley.AttrMentions] = edit.ID.String(), edit.Attributes.Get(parley.AttrMentions)
	m.Body, m.Attributes = edit.Body, m.Attributes.With(changes)
	return m
}
