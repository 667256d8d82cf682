package fsm

import (
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// Erasure is one step of erasing what a user has written. One node searches, and the log has only what it
// has found. So no command waits for the search. See ADR 91.
type Erasure struct {
	Positions []uint64 // of all copies of the messages
	Stored    uint64   // bytes of these copies

	Messages, Bytes int              // for people: each message counts once, with its body
	Next            parley.MessageID // where the next step begins; 0: this is the last one
}

// A step ends after the message that reaches one of these limits.
const (
	maxErasePositions = 1000
	maxEraseBytes     = 4 << 20
	maxEraseTime      = 100 * time.Millisecond
)

// FindErasure finds messages of a sender in the checkpoint, from an ID on. The user may have been deleted.
func (f *FSM) FindErasure(user string, from parley.MessageID) (e Erasure, err error) {
	key, _, rep := foldName(user, parley.CodeBadName)
	if rep.code != parley.CodeOK {
		return e, rep.result().Err()
	}
	err = f.query(func(*state) {}, func(tx *bbolt.Tx) (parley.Result, error) {
		return parley.Result{}, e.find(tx.Bucket(bucketMail.name).Cursor(), key, uint64(from))
	}).Err()
	return e, err
}

func (e *Erasure) find(mail *bbolt.Cursor, user string, from uint64) error {
	began, previous := time.Now(), from
	for key, value := mail.Seek(mailKey(nil, from)); key != nil; key, value = mail.Next() {
		h, text, err := openMessage(key, value)
		if err != nil {
			return err
		}
		pos := beUint64(key)
		if id := pos &^ copyMask; id != previous && (len(e.Positions) >= maxErasePositions || e.Stored >= maxEraseBytes || time.Since(began) > maxEraseTime) {
			e.Next = parley.MessageID(id)
			return nil
		}
		previous = pos &^ copyMask
		if !h.redacted && name.Key(string(text[:h.senderLen])) == user {
			e.add(pos, message{h, string(text)})
		}
	}
	return nil
}

func (e *Erasure) add(pos uint64, stored message) {
	m := stored.public(pos)
	if m.Attributes.Kind() == parley.KindRedaction && m.Body == "" { // it has no text, and readers need it
		return
	}
	if n := len(e.Positions); n == 0 || e.Positions[n-1]&^copyMask != uint64(m.ID) {
		e.Messages++
		e.Bytes += len(m.Body)
	}
	e.Positions = append(e.Positions, pos)
	e.Stored += uint64(len(stored.text))
}

// AddErase appends a command that erases what [FSM.FindErasure] has found. It is harmless to repeat.
func (b *Batch) AddErase(e Erasure) { b.addLeaderCommand(&eraseCmd{e.Positions, e.Stored}) }

// eraseCmd redacts the messages at some log positions. Those that were deleted since the search are
// skipped when the next checkpoint is written.
type eraseCmd struct {
	Positions []uint64
	Stored    uint64 // bytes of these messages
}

func (c *eraseCmd) apply(st *state, from origin) reply {
	for _, pos := range c.Positions {
		if pos < from.pos {
			st.redactAt(pos)
		}
	}
	st.active.bytes += int64(min(c.Stored, maxEraseBytes)) // writing the checkpoint loads them all into memory
	return reply{}
}
