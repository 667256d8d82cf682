package fsm

import (
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
)

// write writes a delta to the checkpoint, with the index of its last entry. It writes
// the keys in order, which is faster. It seeks each key that it deletes, because a cursor
// skips keys when its bucket shrinks.
func (d *delta) write(tx *bbolt.Tx) error {
	meta := tx.Bucket(bucketMeta.name)
	w := writer{tx: tx, sum: uint32(meta.Sequence())}
	boxes := tx.Bucket(bucketMailboxes.name)
	for _, c := range d.byName() {
		if w.key = append(w.key[:0], c.name...); c.deleted {
			w.delete(boxes, w.key)
		} else {
			w.put(boxes, bucketMailboxes, w.key, c.mailboxMeta.append(w.value(), c.displayName))
		}
	}
	w.mail(tx.Bucket(bucketMail.name), d)
	sessions := tx.Bucket(bucketSessions.name)
	for _, id := range slices.SortedFunc(maps.Keys(d.sessions), compareIDs) {
		if s := d.sessions[id]; s != nil {
			w.put(sessions, bucketSessions, id[:], s.append(w.value()))
		} else {
			w.delete(sessions, id[:])
		}
	}
	if d.nodes != nil {
		w.nodes(d.nodes)
	}
	w.records(d.records)
	w.put(meta, bucketMeta, keyFormat, append(w.value(), byte(d.version)))
	w.put(meta, bucketMeta, keyLimits, appendLimits(w.value(), d.limits))
	w.put(meta, bucketMeta, keyPolicy, d.policyMeta.append(w.value()))
	w.put(meta, bucketMeta, keyRaft, d.raftMeta.append(w.value()))
	w.put(meta, bucketMeta, keyState, d.counts.append(w.value()))
	if w.err == nil {
		w.err = meta.SetSequence(checkpointStamp(uint64(tx.ID()), w.sum))
	}
	return w.err
}

// checkpointStamp returns the sequence number of bucketMeta. It has the number of the transaction that has
// written the checkpoint, and the sum of the checksums of all values.
//
// A damaged page number can lead to an older version of a page, in which all checksums match. Then
// the sum differs. If the older page has the stamp itself, the number of the transaction differs from
// that in the header of the file.
func checkpointStamp(tx uint64, sum uint32) uint64 { return tx<<32 | uint64(sum) }

// writer writes to a transaction. After the first error it does nothing.
type writer struct {
	tx    *bbolt.Tx
	arena []byte // memory for values, which bbolt keeps until the commit
	key   []byte
	sum   uint32 // of the checksums of all values
	err   error
}

// value returns memory for a value. It has space for the checksum, and capacity for the
// rest.
func (w *writer) value() []byte {
	const chunk, least = 1 << 20, 1 << 10
	if cap(w.arena)-len(w.arena) < least {
		w.arena = make([]byte, 0, chunk)
	}
	n := len(w.arena)
	return append(w.arena[n:n:cap(w.arena)], 0, 0, 0, 0)
}

// put stores a value that was appended to value().
func (w *writer) put(b *bbolt.Bucket, in bucket, key, value []byte) {
	if len(value) <= cap(w.arena)-len(w.arena) { // else it has grown out of the arena
		w.arena = w.arena[:len(w.arena)+len(value)]
		value = value[:len(value):len(value)]
	}
	if w.err == nil {
		w.sum += checksum(in.seal(key, value)) - checksum(b.Get(key))
		w.err = b.Put(key, value)
	}
}

func (w *writer) delete(b *bbolt.Bucket, key []byte) { w.deleteAt(b.Cursor(), key) }

func (w *writer) deleteAt(c *bbolt.Cursor, key []byte) {
	if found, value := c.Seek(key); w.err == nil && string(found) == string(key) {
		w.sum -= checksum(value)
		w.err = c.Delete()
	}
}

// mail deletes the messages that are no longer unread, and appends the new ones.
func (w *writer) mail(b *bbolt.Bucket, d *delta) {
	slices.Sort(d.removed) // no other goroutine uses it
	c := b.Cursor()
	for _, pos := range slices.Backward(d.removed) { // bbolt moves all keys of a page after the deleted one
		w.key = mailKey(w.key[:0], pos)
		w.deleteAt(c, w.key)
	}
	b.FillPercent = 1 // no key will be inserted between these
	d.mail.all(func(pos uint64, value []byte) {
		if w.key = mailKey(w.key[:0], pos); w.err == nil {
			w.sum += checksum(bucketMail.seal(w.key, value)) // the key is new
			w.err = b.Put(w.key, value)
		}
	})
	for _, pos := range d.redacted {
		w.key = mailKey(w.key[:0], pos)
		if old := b.Get(w.key); old != nil {
			value := append(w.value(), old[4:]...)
			redact(value[4:])
			w.put(b, bucketMail, w.key, value)
		}
	}
}

// records writes the changed records of bucketRecords.
func (w *writer) records(changed map[string]string) {
	b := w.tx.Bucket(bucketRecords.name)
	for _, k := range slices.Sorted(maps.Keys(changed)) {
		if payload := changed[k]; payload != "" {
			w.put(b, bucketRecords, []byte(k), append(w.value(), payload...))
		} else {
			w.delete(b, []byte(k))
		}
	}
}

// nodes replaces all nodes.
func (w *writer) nodes(nodes map[string]parley.Node) {
	b := w.tx.Bucket(bucketNodes.name)
	var removed [][]byte
	err := b.ForEach(func(id, _ []byte) error {
		if _, ok := nodes[string(id)]; !ok {
			removed = append(removed, id)
		}
		return nil
	})
	if w.err == nil {
		w.err = err
	}
	for _, id := range removed {
		w.delete(b, id)
	}
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		w.put(b, bucketNodes, []byte(id), appendNode(w.value(), nodes[id]))
	}
}
