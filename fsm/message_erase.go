package fsm

import (
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/name"
)

// Erasure is one batch of the messages to redact when an administrator erases everything that a user
// has written. One node searches for them, and only the positions that it finds go into the log, so
// the search does not hold up other commands. See ADR 91.
type Erasure struct {
	Copies []StoredCopy // all stored copies of the messages
	Stored uint64       // total size of those copies, in bytes

	// Messages and Bytes are the totals to show to the administrator. They count each message once,
	// however many copies it has, and only the bytes of its body.
	Messages, Bytes int

	Next parley.MessageID // where the search for the next batch begins; 0 if this is the last batch
}

// StoredCopy locates one copy of a message. A direct message has up to three.
type StoredCopy struct {
	Mailbox  parley.Incarnation
	Position uint64
}

// Limits for one batch of an erasure. The batch ends after the message that reaches any of them.
const (
	maxEraseCopies = 1000
	maxEraseBytes  = 4 << 20
	maxEraseTime   = 100 * time.Millisecond
)

// FindErasure returns the next batch of a user's messages to erase, beginning at the message ID
// from. It scans only the checkpoint, and so misses messages that were sent since. It matches
// senders by name, so it also works for a deleted user.
func (f *FSM) FindErasure(user string, from parley.MessageID) (e Erasure, err error) {
	key, _, rep := foldName(user, parley.CodeBadName)
	if rep.refused() {
		return e, rep.result().Err()
	}
	err = f.query(func(st *state) {
		if from == 0 {
			e.addEvictedUrgent(st, key)
		}
	}, func(tx *bbolt.Tx) (parley.Result, error) {
		return parley.Result{}, e.scan(checkpoint.Mail.Cursor(tx), key, uint64(from))
	}).Err()
	return e, err
}

// addEvictedUrgent adds the user's open urgent messages that no mailbox has any more. The state still has
// the beginning of their texts, for the reminders.
func (e *Erasure) addEvictedUrgent(st *state, user string) {
	for _, u := range st.urgent {
		if u.Sender == user && !st.isStored(u) {
			e.Copies = append(e.Copies, StoredCopy{Position: uint64(u.ID)})
			e.Messages++
			e.Bytes += len(u.Excerpt)
		}
	}
}

// scan reads stored messages in log order and adds those of the user, until the batch is full or
// its time is up. The copies of one direct message always go into the same batch.
func (e *Erasure) scan(mail *bbolt.Cursor, user string, from uint64) error {
	began := time.Now()
	previousID := from
	for key, value := mail.Seek(mailKey(nil, from)); key != nil; key, value = mail.Next() {
		h, text, err := openMessage(key, value)
		if err != nil {
			return err
		}
		pos := beUint64(key)
		id := pos &^ copyMask
		if id != previousID && (e.isFull() || time.Since(began) > maxEraseTime) {
			e.Next = parley.MessageID(id)
			return nil
		}
		previousID = id
		if !h.redacted && name.Key(string(text[:h.senderLen])) == user {
			e.add(pos, message{h, string(text)})
		}
	}
	return nil
}

func (e *Erasure) isFull() bool {
	return len(e.Copies) >= maxEraseCopies || e.Stored >= maxEraseBytes
}

// add includes one stored copy of a message in the batch. It skips a redaction without a body: that
// has no text to erase, and readers need it to learn that another message was deleted.
func (e *Erasure) add(pos uint64, stored message) {
	m := stored.public(pos)
	if m.Attributes.Kind() == parley.KindRedaction && m.Body == "" {
		return
	}
	n := len(e.Copies)
	firstCopy := n == 0 || e.Copies[n-1].Position&^copyMask != uint64(m.ID)
	if firstCopy {
		e.Messages++
		e.Bytes += len(m.Body)
	}
	e.Copies = append(e.Copies, StoredCopy{stored.box, pos})
	e.Stored += uint64(len(stored.text))
}

// AddErase appends a command that redacts the messages that [FSM.FindErasure] has found. The command
// is idempotent.
func (b *Batch) AddErase(e Erasure) { b.addLeaderCommand(&eraseCmd{e.Copies, e.Stored}) }

// eraseCmd redacts the given copies of messages. It is harmless if some of them have been
// removed since they were found, because writing the next checkpoint skips those.
type eraseCmd struct {
	Copies []StoredCopy
	Stored uint64 // total size of the messages, in bytes
}

func (c *eraseCmd) apply(st *state, from origin) reply {
	for _, stored := range c.Copies {
		if stored.Position < from.pos {
			st.redactAt(stored.Mailbox, stored.Position, parley.Administrator)
		}
	}
	// Writing the next checkpoint loads all these messages into memory, so count them towards the
	// size that triggers it.
	st.active.bytes += int64(min(c.Stored, maxEraseBytes))
	return reply{}
}
