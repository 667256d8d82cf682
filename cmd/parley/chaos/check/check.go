// Package check finds violations of a cluster's promises. Tests and `parley chaos` record
// what happens, from any number of goroutines. Each checker then finds its kind of violation:
//
//   - [Log] records sent, acknowledged and delivered messages. It finds messages that
//     were lost, duplicated, reordered or made up.
//   - [History] records operations and their answers. It finds out whether they are
//     linearizable. A [Lane] does such operations.
//   - [Replicas] records the state of the nodes. It finds differences between them.
package check

import (
	"context"
	"fmt"
	"sync"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// A Stream is the messages of one sender to one mailbox. They are numbered from 1 on in
// the order in which they are sent. They must arrive in that order.
type Stream struct {
	From string // no spaces
	To   string // the mailbox, no spaces
}

// A Verdict counts messages and violations.
type Verdict struct {
	Sent         int `json:"sent"`
	Acknowledged int `json:"acknowledged"`
	Delivered    int `json:"delivered"` // messages that at least one reader has seen
	Edits        int `json:"edits"`     // delivered messages that are edits

	Lost       int `json:"lost"`       // acknowledged, and seen by no reader of the mailbox
	Duplicated int `json:"duplicated"` // deliveries of a message that the reader had seen before
	// Reordered counts deliveries in the wrong order. The message comes after a later one of
	// the same stream, or its ID or time is before that of the previous message. Deliveries
	// with a wrong ID count, too: the sender or another reader got another one, or another
	// message has it.
	Reordered int `json:"reordered"`
	// Phantom counts deliveries of messages that were never sent, that were refused, or
	// that were sent to another mailbox or to a previous user of this name.
	Phantom int `json:"phantom"`
}

// OK reports whether nothing went wrong.
func (v Verdict) OK() bool { return v.Lost+v.Duplicated+v.Reordered+v.Phantom == 0 }

func (v Verdict) String() string {
	return fmt.Sprintf("sent %d, acknowledged %d, delivered %d, lost %d, duplicated %d, reordered %d, phantom %d",
		v.Sent, v.Acknowledged, v.Delivered, v.Lost, v.Duplicated, v.Reordered, v.Phantom)
}

// Log records messages. It is made by [NewLog], and is safe for concurrent use. It needs
// about twenty bytes for each message, and one more for each reader of it.
type Log struct {
	mu       sync.Mutex
	streams  map[Stream]*stream
	boxes    map[string]*box
	members  []*Reader // readers of rooms
	clock    uint64    // logical clock that orders acknowledgements and creations of users
	counts   Verdict   // without Lost
	missing  int       // acknowledged messages that no reader has seen yet
	problems []string
}

// stream has the messages of one Stream. Index 0 is number 1.
type stream struct {
	id    uint32 // from 1
	state []state
	ids   []parley.MessageID // as the sender or the first reader got them; 0: not known
	acked []uint64           // Log.clock when it was acknowledged; only for mailboxes that are created several times

	subject parley.MessageID // an acknowledged message for the next edits; 0: none
}

// state is a set of flags that say what has happened to one message.
type state uint8

const (
	acked   state = 1 << iota // acknowledged as stored
	refused                   // must not be delivered
	seen                      // delivered to a reader
	deleted                   // its mailbox was deleted; it may be delivered or not
)

// maxProblems is the number of violations that are described. All are counted.
const maxProblems = 20

// NewLog returns an empty Log.
func NewLog() *Log { return &Log{streams: make(map[Stream]*stream), boxes: make(map[string]*box)} }

// Send records that the next message of a stream is about to be sent, and returns its
// number. Until Acknowledge or Refuse is called, the message may be delivered once or not
// at all.
//
// For each stream, Send must be called in the order in which the messages are sent, and
// before each message is sent.
func (l *Log) Send(s Stream) (n uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	st := l.streams[s]
	if st == nil {
		st = &stream{id: uint32(len(l.streams) + 1)}
		l.streams[s] = st
	}
	st.state = append(st.state, 0)
	st.ids = append(st.ids, 0)
	l.counts.Sent++
	return uint64(len(st.state))
}

// Start sends the next message of a stream and records its outcome. It calls done with nil
// if the message was acknowledged, and with the reason otherwise. Like [Log.Send], it is
// called for one message of a stream after the other.
func (l *Log) Start(ctx context.Context, session *parley.Session, s Stream, done func(error)) {
	n := l.Send(s)
	body, edit := Body(s, n), l.edit(s, n)
	session.Start(ctx, parley.Send{From: s.From, To: s.To, Body: body, Attributes: edit}, func(r parley.Result, err error) {
		if err == nil {
			err = r.Err()
		}
		if err == nil {
			l.Acknowledge(s, n, r.Message)
			if edit == "" {
				l.mu.Lock()
				l.streams[s].subject = r.Message
				l.mu.Unlock()
			}
			done(nil)
			return
		}
		if code := parley.CodeOf(err); code.IsAnswer() || code.NotApplied() {
			l.Refuse(s, n)
		}
		done(fmt.Errorf("send %q: %w", body, err))
	})
}

// edit returns the attributes that make message n of a stream an edit, or "". In a room, two of
// every eight messages edit an earlier one. They are consecutive, because the cluster ignores an
// edit that does not change the text, which would hide a duplicate of a single edit.
func (l *Log) edit(s Stream, n uint64) parley.Attributes {
	l.mu.Lock()
	defer l.mu.Unlock()
	st := l.streams[s]
	subject := st.subject
	if !name.IsRoom(s.To) || subject == 0 || n%8 < 6 {
		return ""
	}
	if n%8 == 7 {
		st.subject = 0
	}
	return parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindEdit, parley.AttrRe: subject.String()})
}

// Acknowledge records that a message was acknowledged. It must be delivered, with this ID.
// 0 stands for any ID, because not every protocol tells it.
func (l *Log) Acknowledge(s Stream, n uint64, id parley.MessageID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	st := l.known(s, n)
	if st == nil || st.state[n-1]&acked != 0 {
		return
	}
	st.state[n-1] |= acked
	l.counts.Acknowledged++
	if known := &st.ids[n-1]; *known == 0 {
		*known = id
	} else if id != 0 && id != *known {
		l.counts.Reordered++
		l.describe("reordered: %s was acknowledged as %v and shown as %v", Body(s, n), id, *known)
	}
	l.boxes[s.To].acknowledged(l, st, n)
	if st.state[n-1]&(seen|deleted) == 0 {
		l.missing++
	}
}

// Refuse records that a message was refused, or certainly had no effect. It must not be
// delivered.
func (l *Log) Refuse(s Stream, n uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	st := l.known(s, n)
	if st == nil || st.state[n-1]&refused != 0 {
		return
	}
	st.state[n-1] |= refused
	if st.state[n-1]&seen != 0 {
		l.counts.Phantom++
		l.describe("phantom: %s was refused and delivered", Body(s, n))
	}
}

// Missing returns the number of acknowledged messages that no reader of the mailbox has seen
// yet. If it is 0 at the end, no message is lost.
func (l *Log) Missing() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.missing
}

// Verdict returns the counts so far. Lost is [Log.Missing]. So it includes messages that
// readers may still get.
func (l *Log) Verdict() Verdict {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := l.counts
	v.Lost = l.missing
	return v
}

// Problems describes the first violations. Missing messages are at the end.
func (l *Log) Problems() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	problems := append([]string(nil), l.problems...)
	for s, st := range l.streams {
		for i, state := range st.state {
			if len(problems) >= 2*maxProblems {
				return problems
			}
			if state&acked != 0 && state&(seen|deleted) == 0 {
				problems = append(problems, fmt.Sprintf("lost: %s was acknowledged and not delivered", Body(s, uint64(i+1))))
			}
		}
	}
	return problems
}

// known returns the stream if it has a message n, otherwise nil. mu is held.
func (l *Log) known(s Stream, n uint64) *stream {
	st := l.streams[s]
	if st == nil || n == 0 || n > uint64(len(st.state)) {
		return nil
	}
	return st
}

// describe keeps the descriptions of the first violations. mu is held.
func (l *Log) describe(format string, args ...any) {
	if len(l.problems) < maxProblems {
		l.problems = append(l.problems, fmt.Sprintf(format, args...))
	}
}
