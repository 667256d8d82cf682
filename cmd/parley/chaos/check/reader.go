package check

import (
	"strconv"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// A Reader records what one reader of a mailbox sees. A mailbox may have several readers.
// All of them must see the same order. After a reconnect, a reader goes on with the same
// Reader.
//
// Different Readers may be used concurrently. Each one must be called in the order in which
// the reader sees the messages.
type Reader struct {
	log     *Log
	name    string
	mailbox string

	// Guarded by log.mu.
	last    parley.MessageID           // the last message
	time    time.Time                  // its time
	streams map[Stream]*readerProgress // one per sender
}

// readerProgress has the messages of one stream that a reader has seen.
type readerProgress struct {
	seen []bool // by number-1
	high uint64 // highest number seen
}

// Reader returns a new reader of a mailbox. The name is only for descriptions.
func (l *Log) Reader(name, mailbox string) *Reader {
	return &Reader{log: l, name: name, mailbox: mailbox, streams: make(map[Stream]*readerProgress)}
}

// Member returns a reader of a room. A mailbox message need only reach one of its readers, but
// each member of a room must see all messages.
func (l *Log) Member(name, room string) *Reader {
	r := l.Reader(name, room)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.members = append(l.members, r)
	return r
}

// Rooms returns how many messages the members of all rooms have seen together, and how many
// acknowledged ones they have not seen.
func (l *Log) Rooms() (delivered, unseen int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.members {
		for s, st := range l.streams {
			if s.To != r.mailbox {
				continue
			}
			p := r.progress(s, uint64(len(st.state)))
			for i, state := range st.state {
				switch {
				case p.seen[i]:
					delivered++
				case state&acked != 0:
					unseen++
				}
			}
		}
	}
	return delivered, unseen
}

// Deliver records that the reader has got a message. A body that [Body] did not make is a
// phantom.
func (r *Reader) Deliver(m parley.Message) {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	l := r.log

	s, n, ok := ParseBody(m.Body)
	st := l.known(s, n)
	if !ok || st == nil || s.To != r.mailbox {
		l.counts.Phantom++
		l.describe("phantom: reader %s of %s was shown %q as %v, which was not sent there", r.name, r.mailbox, m.Body, m.ID)
		return
	}
	if l.boxes[s.To].previous(st, n, m.ID) {
		l.counts.Phantom++
		l.describe("phantom: reader %s of %s was shown %q as %v, but it was sent to a previous user of the name", r.name, r.mailbox, m.Body, m.ID)
	}
	if st.state[n-1]&seen == 0 {
		r.first(st, s, n, m.ID)
		if m.Attributes.Kind() == parley.KindEdit {
			l.counts.Edits++
		}
	}
	p := r.progress(s, n)
	if p.seen[n-1] {
		l.counts.Duplicated++
		l.describe("duplicated: reader %s of %s was shown %q again, as %v", r.name, r.mailbox, m.Body, m.ID)
		return
	}
	p.seen[n-1] = true

	switch {
	case n < p.high:
		l.counts.Reordered++
		l.describe("reordered: reader %s of %s was shown %q after number %d of the same sender", r.name, r.mailbox, m.Body, p.high)
	case m.ID <= r.last:
		l.counts.Reordered++
		l.describe("reordered: reader %s of %s was shown %q as %v after %v", r.name, r.mailbox, m.Body, m.ID, r.last)
	case st.ids[n-1] != m.ID:
		l.counts.Reordered++
		l.describe("reordered: reader %s of %s was shown %q as %v, but its sender or another reader got %v", r.name, r.mailbox, m.Body, m.ID, st.ids[n-1])
	case !l.box(s.To).claim(m.ID, st.id, n):
		l.counts.Reordered++
		l.describe("reordered: reader %s of %s was shown %q as %v, which is another message", r.name, r.mailbox, m.Body, m.ID)
	case m.Time.Before(r.time):
		l.counts.Reordered++
		l.describe("reordered: reader %s of %s was shown %q of %v after one of %v", r.name, r.mailbox, m.Body, m.Time, r.time)
	}
	p.high = max(p.high, n)
	if m.ID > r.last {
		r.last, r.time = m.ID, m.Time
	}
}

// first records the first delivery of a message to any reader. log.mu is held.
func (r *Reader) first(st *stream, s Stream, n uint64, id parley.MessageID) {
	l := r.log
	st.state[n-1] |= seen
	if st.ids[n-1] == 0 {
		st.ids[n-1] = id
	}
	l.counts.Delivered++
	if st.state[n-1]&(acked|deleted) == acked {
		l.missing--
	}
	if st.state[n-1]&refused != 0 {
		l.counts.Phantom++
		l.describe("phantom: %s was refused and delivered", Body(s, n))
	}
}

// progress returns the progress of r in a stream, with space for number n. log.mu is held.
func (r *Reader) progress(s Stream, n uint64) *readerProgress {
	p := r.streams[s]
	if p == nil {
		p = &readerProgress{}
		r.streams[s] = p
	}
	for uint64(len(p.seen)) < n {
		p.seen = append(p.seen, false)
	}
	return p
}

// Body returns the body of message n of a stream.
func Body(s Stream, n uint64) string {
	return s.From + " " + s.To + " " + strconv.FormatUint(n, 10)
}

// ParseBody is the inverse of [Body]. After one more space, any text may follow.
func ParseBody(body string) (s Stream, n uint64, ok bool) {
	f := strings.SplitN(body, " ", 4)
	if len(f) < 3 {
		return Stream{}, 0, false
	}
	n, err := strconv.ParseUint(f[2], 10, 64)
	return Stream{From: f[0], To: f[1]}, n, err == nil
}
