package check

import (
	"cmp"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// box is what the checker knows of one mailbox: which message has which ID, and when each
// incarnation of its user was created.
type box struct {
	places  []place    // sorted by ID
	created []creation // in order; nil: the user is created only once
}

// place maps a message ID to the stream and number of the message that has it.
type place struct {
	id             parley.MessageID
	stream, number uint32
}

// creation records one incarnation of the mailbox's user.
type creation struct {
	incarnation parley.Incarnation // 0: not known yet
	began       uint64             // Log.clock just before the creation
}

// box returns a mailbox, and makes it if there is none. mu is held.
func (l *Log) box(mailbox string) *box {
	b := l.boxes[mailbox]
	if b == nil {
		b = &box{}
		l.boxes[mailbox] = b
	}
	return b
}

// claim assigns id to message n of a stream. It returns false if id is 0, or already belongs to
// another message.
func (b *box) claim(id parley.MessageID, stream uint32, n uint64) bool {
	p := place{id, stream, uint32(n)}
	i, found := slices.BinarySearchFunc(b.places, id, func(p place, id parley.MessageID) int { return cmp.Compare(p.id, id) })
	if !found {
		b.places = slices.Insert(b.places, i, p)
	}
	return id != 0 && b.places[i] == p
}

// Creating records that a user is about to be created, possibly again. The returned
// function records the answer. The new mailbox must not have messages that were
// acknowledged before.
func (l *Log) Creating(mailbox string) (created func(parley.Incarnation)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.box(mailbox)
	l.clock++
	i := len(b.created)
	b.created = append(b.created, creation{began: l.clock})
	return func(inc parley.Incarnation) {
		l.mu.Lock()
		defer l.mu.Unlock()
		b.created[i].incarnation = inc
	}
}

// Deleting records that a user is about to be deleted. The returned function must be called
// after the answer. All messages sent until then may be deleted unread.
func (l *Log) Deleting(mailbox string) (done func()) {
	l.markDeleted(mailbox)
	return func() { l.markDeleted(mailbox) }
}

// markDeleted records that no message sent so far to a mailbox need be delivered.
func (l *Log) markDeleted(mailbox string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for s, st := range l.streams {
		if s.To != mailbox {
			continue
		}
		for i, state := range st.state {
			if state&(acked|seen|deleted) == acked {
				l.missing--
			}
			st.state[i] |= deleted
		}
	}
}

// acknowledged records when a message was acknowledged. b is nil if its user is created
// only once.
func (b *box) acknowledged(l *Log, st *stream, n uint64) {
	if b == nil || b.created == nil {
		return
	}
	l.clock++
	for uint64(len(st.acked)) < n {
		st.acked = append(st.acked, 0)
	}
	st.acked[n-1] = l.clock
}

// previous reports whether message n, delivered with id, leaked from an earlier incarnation of the
// user: it was acknowledged before the incarnation that received it was created.
func (b *box) previous(st *stream, n uint64, id parley.MessageID) bool {
	if b == nil || n > uint64(len(st.acked)) || st.acked[n-1] == 0 {
		return false
	}
	for _, c := range slices.Backward(b.created) {
		if c.incarnation != 0 && parley.MessageID(c.incarnation) < id {
			return st.acked[n-1] < c.began
		}
	}
	return false
}
