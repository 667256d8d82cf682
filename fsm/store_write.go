package fsm

import (
	"maps"
	"slices"

	"go.etcd.io/bbolt"
)

// write stores a delta in the checkpoint, with the index of its last entry. It writes keys in
// sorted order, which is faster in a B+tree. It seeks each key that it deletes, because a bbolt
// cursor skips keys when its bucket shrinks.
func (d *delta) write(tx *bbolt.Tx) error {
	meta := tx.Bucket(bucketMeta.name)
	w := newWriter(tx)
	boxes := tx.Bucket(bucketMailboxes.name)
	for _, c := range d.byName() {
		w.key = append(w.key[:0], c.name...)
		if c.deleted {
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
	w.put(meta, bucketMeta, []byte(keyFormat), append(w.value(), byte(d.version)))
	w.put(meta, bucketMeta, []byte(keyJoin), append(w.value(), encodeRecord(d.joinMeta)...))
	w.put(meta, bucketMeta, []byte(keyLimits), append(w.value(), encodeRecord(d.limits)...))
	w.put(meta, bucketMeta, []byte(keyPolicy), append(w.value(), encodeRecord(d.policy)...))
	w.put(meta, bucketMeta, []byte(keyRaft), d.raftMeta.append(w.value()))
	w.put(meta, bucketMeta, []byte(keyState), d.counts.append(w.value()))
	return w.stamp()
}

// checkpointStamp returns the integrity stamp of a checkpoint, which is stored as the sequence
// number of bucketMeta. It combines the ID of the writing transaction with the sum of all values'
// checksums.
//
// It detects a corrupt page number that points to a stale version of a page, whose own checksums
// are all valid. The sum then differs. If the stale page holds the stamp itself, the transaction ID
// differs from that in the file's header.
func checkpointStamp(tx uint64, sum uint32) uint64 { return tx<<32 | uint64(sum) }

// storedSum returns the sum of all values' checksums from the checkpointStamp.
func storedSum(tx *bbolt.Tx) uint32 { return uint32(tx.Bucket(bucketMeta.name).Sequence()) }

// writer writes checksummed records to a transaction. After the first error, it does nothing.
type writer struct {
	tx    *bbolt.Tx
	arena []byte // backing memory for values, which bbolt references until the commit
	key   []byte // reused buffer for keys
	sum   uint32 // running sum of the checksums of all values in the file
	err   error
}

func newWriter(tx *bbolt.Tx) *writer { return &writer{tx: tx, sum: storedSum(tx)} }

// stamp stores the checkpointStamp, as the last write of a transaction. It returns the writer's first error.
func (w *writer) stamp() error {
	if w.err == nil {
		w.err = w.tx.Bucket(bucketMeta.name).SetSequence(checkpointStamp(uint64(w.tx.ID()), w.sum))
	}
	return w.err
}

// value returns a buffer in the arena to which the caller appends a payload. It already contains
// room for the checksum.
func (w *writer) value() []byte {
	const arenaBytes, minFree = 1 << 20, 1 << 10
	if cap(w.arena)-len(w.arena) < minFree {
		w.arena = make([]byte, 0, arenaBytes)
	}
	n := len(w.arena)
	return append(w.arena[n:n:cap(w.arena)], 0, 0, 0, 0)
}

// put fills in the checksum of a value that was built on writer.value, and stores it.
func (w *writer) put(b *bbolt.Bucket, in bucket, key, value []byte) {
	if len(value) <= cap(w.arena)-len(w.arena) { // otherwise append has moved the value out of the arena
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

// mail writes a delta's changes to bucketMail: it deletes removed messages, appends new ones, and
// overwrites redacted ones.
func (w *writer) mail(b *bbolt.Bucket, d *delta) {
	slices.Sort(d.removed) // safe although the delta is frozen, because queries do not read this field
	c := b.Cursor()
	// Delete from the end, because bbolt shifts all later keys of a page on each deletion.
	for _, pos := range slices.Backward(d.removed) {
		w.key = mailKey(w.key[:0], pos)
		w.deleteAt(c, w.key)
	}
	b.FillPercent = 1 // pack pages fully, because messages are only ever appended
	d.mail.all(func(pos uint64, value []byte) {
		if w.err == nil {
			w.key = mailKey(w.key[:0], pos)
			w.sum += checksum(bucketMail.seal(w.key, value)) // a new key has no old checksum to subtract
			w.err = b.Put(w.key, value)
		}
	})
	for _, r := range d.redacted {
		w.key = mailKey(w.key[:0], r.pos)
		if old := b.Get(w.key); old != nil {
			w.put(b, bucketMail, w.key, appendRedacted(w.value(), old[checksumLen:], r))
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

// nodes replaces the contents of bucketNodes with the given table.
func (w *writer) nodes(nodes map[string]storedNode) {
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
		w.put(b, bucketNodes, []byte(id), append(w.value(), encodeRecord(nodes[id])...))
	}
}
