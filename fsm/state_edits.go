package fsm

import (
	"slices"
	"sort"

	"github.com/parley-chat/parley"
)

// editIndex finds the edits of a room or a talk, and its messages with a key. It is not stored: verify
// makes it from the heads of the messages. Most mailboxes have none.
type editIndex struct {
	edits        []editOffset // in the order of the log
	droppedBytes uint64       // end of the last edit that the mailbox has dropped
	byOriginal   []editRef    // by the ID of the edited message, then in the order of the log
	keys         []keyRef     // by parley.AttrKey, in the order of the log; at most maxKeys
}

type editOffset struct {
	number uint64 // in the mailbox
	end    uint64 // bytes of all edits up to this one
}

// editRef leads from an ID or a key to the position of a message.
type editRef struct{ original, pos uint64 }

type keyRef struct{ keyHash, pos uint64 }

// editIndexes has the links of each mailbox.
type editIndexes map[parley.Incarnation]editIndex

// add adds the newest message of a room or a talk. It returns by how much the number of edits grows.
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

// trimEditIndex forgets the first n messages of a mailbox.
func (st *state) trimEditIndex(box *mailbox, n int) {
	l, ok := st.editIndexes[box.incarnation]
	if !ok || n == 0 {
		return
	}
	last, edits := st.directory.position(box, n-1), l.editsAmongFirst(box, n)
	st.editCount -= uint64(edits)
	l.droppedBytes += l.editBytes(edits)
	l.edits, l.byOriginal = l.edits[edits:], l.byOriginal[l.countEditsUpTo(last):]
	l.keys = l.keys[sort.Search(len(l.keys), func(i int) bool { return l.keys[i].pos > last }):]
	if st.editIndexes[box.incarnation] = l; len(l.edits)+len(l.keys) == 0 {
		delete(st.editIndexes, box.incarnation)
	}
}

func (l editIndex) countEditsUpTo(id uint64) int {
	return sort.Search(len(l.byOriginal), func(i int) bool { return l.byOriginal[i].original > id })
}

// editsOf returns the edits of a message that the mailbox keeps, the oldest first.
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

// withKey returns the position of the newest message with a key, or 0.
func (l editIndex) withKey(key uint64) uint64 {
	for _, k := range slices.Backward(l.keys) {
		if k.keyHash == key {
			return k.pos
		}
	}
	return 0
}

// editsAmongFirst returns how many of the first n messages of the mailbox are edits.
func (l editIndex) editsAmongFirst(box *mailbox, n int) int {
	return sort.Search(len(l.edits), func(i int) bool { return l.edits[i].number > box.removed+uint64(n) })
}

// editBytes returns the size of the first n edits.
func (l editIndex) editBytes(n int) uint64 {
	if n == 0 {
		return 0
	}
	return l.edits[n-1].end - l.droppedBytes
}

// indexOfNonEdit returns where the i-th message that is no edit stands among all messages of the mailbox.
func (l editIndex) indexOfNonEdit(box *mailbox, i int) int {
	return i + sort.Search(len(l.edits), func(k int) bool { return int(l.edits[k].number-box.removed)-1-k > i })
}

// countOverLimit returns how many messages the mailbox must drop, so that at most keep remain. Edits do not count.
func (l editIndex) countOverLimit(box *mailbox, keep uint64) int {
	kept := box.count() - uint64(len(l.edits))
	if kept <= keep {
		return 0
	}
	return l.indexOfNonEdit(box, int(kept-keep)-1) + 1
}

// sizeWithoutEdits returns the number and the size of the first n messages of a mailbox. Edits do not count.
func (st *state) sizeWithoutEdits(box *mailbox, n int) (messages, bytes uint64) {
	if n == 0 {
		return 0, 0
	}
	l := st.editIndexes[box.incarnation]
	edits := l.editsAmongFirst(box, n)
	return uint64(n - edits), st.endOffset(box, n-1) - box.removedBytes - l.editBytes(edits)
}
