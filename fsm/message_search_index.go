package fsm

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/fsm/internal/ngram"
	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/fold"
	"github.com/parley-chat/parley/internal/pause"
)

const (
	minIndexed = 16 // messages that a history needs to get an index; fewer are quickly read

	// The indexer works in bursts of steps, and pauses before each. If the node has applied more than busyBytes
	// of log entries during the pause, which is 1 MB a second, the indexer leaves the processors to the commands.
	indexStepBytes = 128 << 10
	indexBurst     = 256
	indexPause     = 100 * time.Millisecond
	busyBytes      = 100_000
)

// searchIndex tells a search which messages it can skip. It is derived from the checkpoint in the background,
// and is neither stored nor replicated. Each room and DM history has its own filters: if they were shared,
// the duration of a search would depend on texts that the user cannot read. See ADR 147.
type searchIndex struct {
	next atomic.Uint64 // the index covers the messages before this position
	size atomic.Uint64 // bytes of memory when the indexer last caught up

	mu        sync.RWMutex // must be locked before FSM.mu, so that commands never wait for it
	histories map[parley.Incarnation]*ngram.Index
}

func newSearchIndex() *searchIndex {
	return &searchIndex{histories: make(map[parley.Incarnation]*ngram.Index)}
}

// previous returns the newest messages of a history that may match a query, among those with a number below end.
// The caller must hold x.mu.
func (x *searchIndex) previous(history parley.Incarnation, q ngram.Query, end uint64) ngram.Span {
	if index := x.histories[history]; index != nil {
		return index.Previous(q, end)
	}
	return ngram.Span{To: end}
}

// SearchIndexBytes returns the memory that the search index used when it was last brought up to date. It is 0
// while the index is first built after a start, a snapshot or a compaction.
func (f *FSM) SearchIndexBytes() uint64 { return f.searchIndex.Load().size.Load() }

// indexer is the goroutine that updates the search index whenever the checkpoint has changed.
func (f *FSM) indexer() {
	for f.updateSearchIndex(f.awaitLull) {
		select {
		case <-f.stop:
			return
		case <-f.unindexed:
		}
	}
}

// awaitLull pauses until the node is not busy with commands. It returns false if the FSM is closed meanwhile.
func (f *FSM) awaitLull() bool {
	for {
		before := f.appliedBytes.Load()
		select {
		case <-f.stop:
			return false
		case <-time.After(indexPause):
		}
		if f.appliedBytes.Load()-before <= busyBytes {
			return true
		}
	}
}

// updateSearchIndex brings the index up to date with the checkpoint. It calls proceed before each burst of work.
// It returns false if proceed does, or if the FSM has failed.
func (f *FSM) updateSearchIndex(proceed func() bool) bool {
	var batch indexBatch
	for proceed() {
		var others fair.Yielder
		x := f.searchIndex.Load()
		for range indexBurst {
			if err := f.indexStep(x, &batch); err != nil {
				return false // view has already reported the fatal error
			}
			if len(batch.messages) == 0 {
				x.size.Store(f.trimSearchIndex(x))
				return true
			}
			others.Yield()
		}
		f.trimSearchIndex(x) // under a lasting load, the indexer may never catch up
	}
	return false
}

// indexBatch has the messages that one step of the indexer has read, and buffers for the next step.
type indexBatch struct {
	messages []indexedMessage
	texts    []byte
	ahead    disk.ReadAhead
}

// indexedMessage is what the index needs of a message.
type indexedMessage struct {
	pos      uint64
	box      parley.Incarnation
	number   uint64
	original uint64 // for an edit, the number of the edited message if that is still stored; otherwise 0
	folded   []byte // the body and the file name
	stored   int    // bytes that the message counts against quotas
}

// indexStep adds the next messages of the checkpoint to the index, and leaves them in batch.
// Only one goroutine may call it.
func (f *FSM) indexStep(x *searchIndex, batch *indexBatch) error {
	err := f.view(func(*state) {}, func(tx *bbolt.Tx) error { return batch.read(tx, x.next.Load()) })
	if err != nil || len(batch.messages) == 0 {
		return err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, m := range batch.messages {
		index := x.histories[m.box]
		if index == nil {
			if _, wanted := f.firstToIndex(m.box); !wanted {
				continue
			}
			index = new(ngram.Index)
			x.histories[m.box] = index
		}
		index.Add(m.number, m.folded, m.stored)
		if m.original != 0 {
			index.Amend(m.original, m.folded)
		}
	}
	x.next.Store(batch.messages[len(batch.messages)-1].pos + 1)
	return nil
}

// read replaces the batch with the messages from a position on, up to about indexStepBytes.
func (b *indexBatch) read(tx *bbolt.Tx, from uint64) error {
	b.messages, b.texts = b.messages[:0], b.texts[:0]
	mail, originals, size := checkpoint.Mail.Cursor(tx), checkpoint.Mail.Cursor(tx), 0
	for key, value := mail.Seek(mailKey(nil, from)); key != nil && size < indexStepBytes; key, value = mail.Next() {
		b.ahead.Before(value)
		size += len(value)
		h, text, err := peekMessage(key, value)
		if err != nil {
			return err
		}
		m := indexedMessage{pos: binary.BigEndian.Uint64(key), box: h.box, number: h.number, stored: len(text)}
		if !h.redacted {
			m.folded = b.fold(text[h.senderLen:][:h.attrLen], text[h.senderLen:][h.attrLen:])
		}
		if h.editOf != 0 {
			original, _, err := peekMessageAt(originals, h.editOf|m.pos&copyMask)
			if err != nil {
				return err
			}
			m.original = original.number
		}
		b.messages = append(b.messages, m)
	}
	return nil
}

// fold returns the searchable text of a message in its folded form, which is valid until the next read.
func (b *indexBatch) fold(attributes, body []byte) []byte {
	start := len(b.texts)
	b.texts = append(fold.Append(b.texts, body), ngram.Separator) // also keeps fold from joining two messages
	if name := attributeOf(attributes, parley.AttrFileName); len(name) > 0 {
		b.texts = append(fold.Append(b.texts, name), ngram.Separator)
	}
	return b.texts[start:]
}

// firstToIndex returns the number of a mailbox's oldest message, and whether the mailbox should have an index.
func (f *FSM) firstToIndex(incarnation parley.Incarnation) (number uint64, wanted bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	box := f.st.directory.history(incarnation)
	if box == nil {
		return 0, false
	}
	return box.removed + 1, box.count() >= minIndexed
}

// trimSearchIndex frees the filters of dropped messages and deleted histories, and returns the bytes that remain.
func (f *FSM) trimSearchIndex(x *searchIndex) uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	size := 0
	for incarnation, index := range x.histories {
		if first, wanted := f.firstToIndex(incarnation); wanted {
			index.DropBefore(first)
			size += index.Size()
		} else {
			delete(x.histories, incarnation)
		}
	}
	return uint64(size)
}

// resetSearchIndex discards the index, and with it the n-grams of deleted texts. The indexer builds a new one.
func (f *FSM) resetSearchIndex() {
	f.searchIndex.Store(newSearchIndex())
	pause.Notify(f.unindexed)
}
