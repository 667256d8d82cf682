package fsm

import "github.com/parley-chat/parley"

// An edit is a message that replaces the text of an earlier one. Both are kept. See ADR 87.

// prepareEdit checks an edit. It returns done if the reply is the answer, and nothing is to be stored.
func (st *state) prepareEdit(o *op) (rep reply, done bool) {
	box, pos, m := st.findSubject(o)
	switch kind := m.Attributes.Kind(); {
	case pos == 0:
		return reply{code: parley.CodeBadRequest, reason: reasonNoMessage}, true
	case kind == parley.KindReaction || o.said() == "":
		return reply{code: parley.CodeBadRequest, reason: reasonNoEdit}, true
	case !st.isAuthor(o, m), kind != parley.KindNotice && st.sendsOnly(o) && !isRoom(m.From): // a script does not rewrite what its user has said
		return reply{code: parley.CodePermissionDenied, reason: reasonNotAuthor}, true
	}
	if newest := st.publicMessage(st.editIndexes[box.incarnation].newest(pos)); newest.Body == o.said() {
		return reply{reason: reasonMessage, value: uint64(newest.ID)}, true
	}
	o.edits = uint64(m.ID)
	o.setAttributes(map[string]string{parley.AttrName: m.Attributes.Get(parley.AttrName)})
	rep = st.refuseEdit(o, box)
	return rep, rep.code != parley.CodeOK
}

// sendsOnly returns whether the actor has logged in with a token that can only send.
func (st *state) sendsOnly(o *op) bool {
	t := st.tokenOf(&o.as)
	return t != nil && t.scope == parley.ScopeSend
}

// refuseEdit returns why a room or a talk has no space for an edit. Edits push nothing out.
func (st *state) refuseEdit(o *op, box *mailbox) reply {
	l, size := st.editIndexes[box.incarnation], uint64(len(o.text))
	if len(l.editsOf(o.edits)) >= maxEdits {
		return reply{code: parley.CodeMailboxFull, reason: reasonEdits, value: maxEdits}
	}
	if len(l.byOriginal)-l.countEditsUpTo(o.edits) >= maxLaterEdits {
		return reply{code: parley.CodeMailboxFull, reason: reasonLaterEdits, value: maxLaterEdits}
	}
	if quota := st.editQuota(o, box); l.editBytes(len(l.edits))+size > quota {
		return reply{code: parley.CodeMailboxFull, reason: reasonEditBytes, value: quota}
	}
	if excess, limit := st.spaceToFree(o, true, box.mailboxMeta, size+costEdit); excess > 0 {
		return reply{code: parley.CodeMailboxFull, reason: reasonEditBytes, value: limit}
	}
	return reply{}
}

// edited returns a message with the text of an edit.
func edited(m, edit parley.Message) parley.Message {
	changes := edit.Attributes.Map()
	for _, key := range [...]string{parley.AttrKind, parley.AttrRe, parley.AttrAgain} {
		delete(changes, key)
	}
	changes[parley.AttrEdited], changes[parley.AttrMentions] = edit.ID.String(), edit.Attributes.Get(parley.AttrMentions)
	m.Body, m.Attributes = edit.Body, m.Attributes.With(changes)
	return m
}
