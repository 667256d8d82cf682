package fsm

import (
	"slices"
	"sort"

	"github.com/parley-chat/parley/api/parley"
)

// editIndex indexes the messages of one room or DM history that are edits, and those that a
// webhook has sent with a parley.AttrKey. It is not stored: verify rebuilds it from the
// message headers. Most mailboxes have no such messages, and no index.
type editIndex struct {
	edits        []editOffset // all edits in the mailbox, in log order
	droppedBytes uint64       // total size of the edits that the mailbox has already dropped
	byOriginal   []editRef    // edits sorted by the ID of the edited message, then in log order
	keys         []keyRef     // the newest maxKeys messages with a parley.AttrKey, in log order
}

// editOffset locates an edit within its mailbox.
type editOffset struct {
	number uint64 // the edit's sequence number among all messages of the mailbox
	end    uint64 // running total of the mailbox's edit bytes, including this edit
}

// editRef maps the ID of an edited message to the position of one of its edits.
type editRef struct{ original, pos uint64 }

// keyRef maps the hash of a webhook's parley.AttrKey to the position of a message with that key.
type keyRef struct{ keyHash, pos uint64 }

// editIndexes holds the editIndex of each mailbox that has one, by the mailbox's incarnation.
type editIndexes map[parley.Incarnation]editIndex

// add indexes a message that was just appended to a room or a DM history. It returns the number of
// edits added: 1 if the message is an edit, and otherwise 0.
func (all editIndexes) add(pos uint64, h *messageHeader, size uint64) (edits uint64) {
	if h.editOf == 0 && h.keyHash == 0 {
		return 0
	}
	l := all[h.box]
	if h.editOf != 0 {
		l.edits = append(l.edits, editOffset{h.number, l.droppedBytes + l.editBytes(len(l.edits)) + size})
		l.byOriginal = slices.Insert(l.byOriginal, l.countEditsUpTo(h.editOf), editRef{h.editOf, pos})
		edits = 1
	} else {
		l.keys = append(l.keys[max(0, len(l.keys)+1-maxKeys):], keyRef{h.keyHash, pos})
	}
	all[h.box] = l
	return edits
}

// redactOrphanedEdits redacts the later edits of a mailbox's n oldest messages, which it is about to remove.
// They cannot be removed as well, because a mailbox has no gaps.
func (st *state) redactOrphanedEdits(box *mailbox, n int) {
	l, ok := st.editIndexes[box.incarnation]
	if !ok || n == 0 {
		return
	}
	last := st.directory.position(box, n-1)
	for _, edit := range l.byOriginal[:l.countEditsUpTo(last)] {
		if edit.pos > last {
			st.redactAt(box.incarnation, edit.pos, "")
		}
	}
}

// trimEditIndex updates the edit index before a mailbox removes its n oldest messages.
func (st *state) trimEditIndex(box *mailbox, n int) {
	l, ok := st.editIndexes[box.incarnation]
	if !ok || n == 0 {
		return
	}
	last := st.directory.position(box, n-1)
	edits := l.editsAmongFirst(box, n)
	st.editCount -= uint64(edits)
	l.droppedBytes += l.editBytes(edits)
	l.edits = l.edits[edits:]
	l.byOriginal = l.byOriginal[l.countEditsUpTo(last):]
	droppedKeys := sort.Search(len(l.keys), func(i int) bool { return l.keys[i].pos > last })
	l.keys = l.keys[droppedKeys:]
	st.editIndexes[box.incarnation] = l
	if len(l.edits)+len(l.keys) == 0 {
		delete(st.editIndexes, box.incarnation)
	}
}

// countEditsUpTo returns the number of edits whose original message has an ID of at most id.
func (l editIndex) countEditsUpTo(id uint64) int {
	return sort.Search(len(l.byOriginal), func(i int) bool { return l.byOriginal[i].original > id })
}

// editsOf returns the edits of the message at pos, oldest first.
func (l editIndex) editsOf(pos uint64) []editRef {
	id := pos &^ copyMask
	return l.byOriginal[l.countEditsUpTo(id-1):l.countEditsUpTo(id)]
}

// newest returns the position of the newest edit of a message, or pos if there is none.
func (l editIndex) newest(pos uint64) uint64 {
	if edits := l.editsOf(pos); len(edits) > 0 {
		return edits[len(edits)-1].pos
	}
	return pos
}

// withKey returns the position of the newest message with the given key hash, or 0 if there is none.
func (l editIndex) withKey(key uint64) uint64 {
	if key == 0 {
		return 0
	}
	for _, k := range slices.Backward(l.keys) {
		if k.keyHash == key {
			return k.pos
		}
	}
	return 0
}

// editsAmongFirst returns how many of a mailbox's n oldest messages are edits.
func (l editIndex) editsAmongFirst(box *mailbox, n int) int {
	return sort.Search(len(l.edits), func(i int) bool { return l.edits[i].number > box.removed+uint64(n) })
}

// editBytes returns the total text size of the mailbox's n oldest edits.
func (l editIndex) editBytes(n int) uint64 {
	if n == 0 {
		return 0
	}
	return l.edits[n-1].end - l.droppedBytes
}

// indexOfNonEdit converts an index that skips edits to an index among all messages of the mailbox.
func (l editIndex) indexOfNonEdit(box *mailbox, i int) int {
	return i + sort.Search(len(l.edits), func(k int) bool { return int(l.edits[k].number-box.removed)-1-k > i })
}

// countOverLimit returns how many of its oldest messages a mailbox must drop so that at most keep
// remain. Edits do not count towards keep, but the result includes those that are dropped.
func (l editIndex) countOverLimit(box *mailbox, keep uint64) int {
	kept := box.count() - uint64(len(l.edits))
	if kept <= keep {
		return 0
	}
	return l.indexOfNonEdit(box, int(kept-keep)-1) + 1
}

// sizeWithoutEdits returns the count and the text size of a mailbox's n oldest messages, leaving
// out the edits among them.
func (st *state) sizeWithoutEdits(box *mailbox, n int) (messages, bytes uint64) {
	if n == 0 {
		return 0, 0
	}
	l := st.editIndexes[box.incarnation]
	edits := l.editsAmongFirst(box, n)
	return uint64(n - edits), st.endOffset(box, n-1) - box.removedBytes - l.editBytes(edits)
}

// An edit is a message that replaces the text of an earlier one. Both are stored, so the record of
// what was sent stays complete. See ADR 87.

// prepareEdit checks that the sender may edit the message that an edit refers to, and links the
// edit to it. done is true if nothing is to be stored: rep is then a refusal, or the ID of the
// message's newest version if that already has this text and state of its alert.
func (st *state) prepareEdit(send *sendCmd) (rep reply, done bool) {
	box, pos, original := st.findTarget(send)
	switch {
	case pos == 0:
		return refusedNoSuchMessage, true
	case original.Attributes.Kind() == parley.KindReaction || send.body() == "":
		return refusedBadEdit, true
	case !st.mayEdit(send, original):
		return refusedNotAuthorToEdit, true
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
		return refusedTooManyEdits.withValue(maxEdits)
	}
	// Inserting into the sorted index shifts the edits of all later messages, so bound that work.
	if len(index.byOriginal)-index.countEditsUpTo(send.editOf) >= maxLaterEdits {
		return refusedTooOldToEdit.withValue(maxLaterEdits)
	}
	return st.checkEditSpace(send, box)
}

// checkEditSpace is the part of checkEditQuotas that counts bytes.
func (st *state) checkEditSpace(send *sendCmd, box *mailbox) reply {
	index := st.editIndexes[box.incarnation]
	size := send.size()
	if quota := st.editQuota(send, box); index.editBytes(len(index.edits))+size > quota {
		return refusedNoSpaceForEdits.withValue(quota)
	}
	if excess, limit := st.spaceToFree(send, true, box.mailboxMeta, size+costEdit); excess > 0 {
		return refusedNoSpaceForEdits.withValue(limit)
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
