package fsm

import (
	"slices"
	"sort"

	"github.com/parley-chat/parley"
)

// links finds the edits of a room or a talk, and its messages with a key. It is not stored: verify
// makes it from the heads of the messages. Most mailboxes have none.
type links struct {
	edits    []editPlace // in the order of the log
	dropped  uint64      // end of the last edit that the mailbox has dropped
	versions []link      // by the ID of the edited message, then in the order of the log
	keys     []link      // by parley.AttrKey, in the order of the log; at most maxKeys
}

type editPlace struct {
	number uint64 // in the mailbox
	end    uint64 // bytes of all edits up to this one
}

// link leads from an ID or a key to the position of a message.
type link struct{ from, pos uint64 }

// allLinks has the links of each mailbox.
type allLinks map[parley.Incarnation]links

// add adds the newest message of a room or a talk. It returns by how much the number of edits grows.
func (all allLinks) add(pos uint64, h *head, size uint64) (edits uint64) {
	if h.edits == 0 && h.key == 0 {
		return 0
	}
	l := all[h.box]
	if h.edits != 0 {
		l.edits = append(l.edits, editPlace{h.id, l.dropped + l.editBytes(len(l.edits)) + size})
		l.versions = slices.Insert(l.versions, l.versionsUpTo(h.edits), link{h.edits, pos})
		edits = 1
	} else {
		l.keys = append(l.keys[max(0, len(l.keys)+1-maxKeys):], link{h.key, pos})
	}
	all[h.box] = l
	return edits
}

// dropLinks forgets the first n messages of a mailbox.
func (st *state) dropLinks(box *mailbox, n int) {
	l, ok := st.links[box.incarnation]
	if !ok || n == 0 {
		return
	}
	last, edits := st.directory.position(box, n-1), l.editsIn(box, n)
	st.edits -= uint64(edits)
	l.dropped += l.editBytes(edits)
	l.edits, l.versions = l.edits[edits:], l.versions[l.versionsUpTo(last):]
	l.keys = l.keys[sort.Search(len(l.keys), func(i int) bool { return l.keys[i].pos > last }):]
	if st.links[box.incarnation] = l; len(l.edits)+len(l.keys) == 0 {
		delete(st.links, box.incarnation)
	}
}

func (l links) versionsUpTo(id uint64) int {
	return sort.Search(len(l.versions), func(i int) bool { return l.versions[i].from > id })
}

// editsOf returns the edits of a message that the mailbox keeps, the oldest first.
func (l links) editsOf(pos uint64) []link {
	id := pos &^ copies
	return l.versions[l.versionsUpTo(id-1):l.versionsUpTo(id)]
}

// newest returns the position of the newest edit of a message, or pos if there is none.
func (l links) newest(pos uint64) uint64 {
	if edits := l.editsOf(pos); len(edits) > 0 {
		return edits[len(edits)-1].pos
	}
	return pos
}

// withKey returns the position of the newest message with a key, or 0.
func (l links) withKey(key uint64) uint64 {
	for _, k := range slices.Backward(l.keys) {
		if k.from == key {
			return k.pos
		}
	}
	return 0
}

// editsIn returns how many of the first n messages of the mailbox are edits.
func (l links) editsIn(box *mailbox, n int) int {
	return sort.Search(len(l.edits), func(i int) bool { return l.edits[i].number > box.cursor+uint64(n) })
}

// editBytes returns the size of the first n edits.
func (l links) editBytes(n int) uint64 {
	if n == 0 {
		return 0
	}
	return l.edits[n-1].end - l.dropped
}

// place returns where the i-th message that is no edit stands among all messages of the mailbox.
func (l links) place(box *mailbox, i int) int {
	return i + sort.Search(len(l.edits), func(k int) bool { return int(l.edits[k].number-box.cursor)-1-k > i })
}

// over returns how many messages the mailbox must drop, so that at most keep remain. Edits do not count.
func (l links) over(box *mailbox, keep uint64) int {
	kept := box.unread() - uint64(len(l.edits))
	if kept <= keep {
		return 0
	}
	return l.place(box, int(kept-keep)-1) + 1
}

// withoutEdits returns the number and the size of the first n messages of a mailbox. Edits do not count.
func (st *state) withoutEdits(box *mailbox, n int) (messages, bytes uint64) {
	if n == 0 {
		return 0, 0
	}
	l := st.links[box.incarnation]
	edits := l.editsIn(box, n)
	return uint64(n - edits), st.endOf(box, n-1) - box.acked - l.editBytes(edits)
}
