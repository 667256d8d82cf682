package fsm

import (
	"bytes"
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// write stores a delta in the checkpoint, with the index of its last entry. It writes keys in
// sorted order, which is faster in a B+tree.
func (d *delta) write(tx *bbolt.Tx) error {
	w := checkpoint.NewWriter(tx)
	d.writeMailboxes(w)
	if err := d.writeMail(tx, w); err != nil {
		return err
	}
	d.writeSessions(w)
	if err := d.writeNodes(tx, w); err != nil {
		return err
	}
	d.writeRecords(w)
	w.Put(checkpoint.Meta, []byte(keyFormat), []byte{byte(d.version)})
	w.Put(checkpoint.Meta, []byte(keyJoin), []byte(encodeRecord(d.joinMeta)))
	w.Put(checkpoint.Meta, []byte(keyLimits), []byte(encodeRecord(d.limits)))
	w.Put(checkpoint.Meta, []byte(keyPolicy), []byte(encodeRecord(d.policy)))
	w.Put(checkpoint.Meta, []byte(keyRaft), d.raftMeta.append(nil))
	w.Put(checkpoint.Meta, []byte(keyState), d.counts.append(nil))
	return w.Finish()
}

func (d *delta) writeMailboxes(w *checkpoint.Writer) {
	var key, payload []byte
	for _, c := range d.byName() {
		key = append(key[:0], c.name...)
		if c.deleted {
			w.Delete(checkpoint.Mailboxes, key)
		} else {
			payload = c.mailboxMeta.append(payload[:0], c.displayName)
			w.Put(checkpoint.Mailboxes, key, payload)
		}
	}
}

// writeMail deletes removed messages, appends new ones, and overwrites redacted ones.
func (d *delta) writeMail(tx *bbolt.Tx, w *checkpoint.Writer) error {
	var key, payload []byte
	slices.Sort(d.removed) // safe although the delta is frozen, because queries do not read this field
	// Delete from the end, because bbolt shifts all later keys of a page on each deletion.
	for _, pos := range slices.Backward(d.removed) {
		key = mailKey(key[:0], pos)
		w.Delete(checkpoint.Mail, key)
	}
	w.Pack(checkpoint.Mail)
	d.mail.all(func(pos uint64, value []byte) {
		key = mailKey(key[:0], pos)
		w.PutNew(checkpoint.Mail, key, value)
	})
	for _, r := range d.redacted {
		key = mailKey(key[:0], r.pos)
		old, err := checkpoint.Mail.Get(tx, key)
		if err != nil {
			return err
		}
		if old != nil {
			payload = appendRedacted(payload[:0], old, r)
			w.Put(checkpoint.Mail, key, payload)
		}
	}
	return nil
}

func (d *delta) writeSessions(w *checkpoint.Writer) {
	var payload []byte
	for _, id := range slices.SortedFunc(maps.Keys(d.sessions), compareIDs) {
		if s := d.sessions[id]; s != nil {
			payload = s.append(payload[:0])
			w.Put(checkpoint.Sessions, id[:], payload)
		} else {
			w.Delete(checkpoint.Sessions, id[:])
		}
	}
}

// writeNodes replaces the whole table of nodes, if it has changed.
func (d *delta) writeNodes(tx *bbolt.Tx, w *checkpoint.Writer) error {
	if d.nodes == nil {
		return nil
	}
	var removed [][]byte // deleted afterwards, because a bbolt cursor skips keys when its bucket shrinks
	err := checkpoint.Nodes.ForEach(tx, func(id, _ []byte) error {
		if _, ok := d.nodes[string(id)]; !ok {
			removed = append(removed, id)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, id := range removed {
		w.Delete(checkpoint.Nodes, id)
	}
	for _, id := range slices.Sorted(maps.Keys(d.nodes)) {
		w.Put(checkpoint.Nodes, []byte(id), []byte(encodeRecord(d.nodes[id])))
	}
	return nil
}

func (d *delta) writeRecords(w *checkpoint.Writer) {
	var payload []byte
	for _, key := range slices.Sorted(maps.Keys(d.records)) {
		payload = append(payload[:0], d.records[key]...)
		if len(payload) > 0 {
			w.Put(checkpoint.Records, []byte(key), payload)
		} else {
			w.Delete(checkpoint.Records, []byte(key))
		}
	}
}

// recordBatch collects records that are copied to another checkpoint file in one transaction.
type recordBatch struct {
	packed  *checkpoint.Bucket // the bucket whose pages are filled completely
	records []record
	bytes   int // of the keys and values
}

type record struct {
	bucket       *checkpoint.Bucket
	key, payload []byte
}

func (r *recordBatch) add(b *checkpoint.Bucket, key, payload []byte) {
	r.records = append(r.records, record{b, bytes.Clone(key), bytes.Clone(payload)})
	r.bytes += len(key) + checkpoint.ChecksumLen + len(payload)
}

func (r *recordBatch) write(tx *bbolt.Tx) error {
	w := checkpoint.NewWriter(tx)
	w.Pack(r.packed)
	for _, record := range r.records {
		w.Put(record.bucket, record.key, record.payload)
	}
	return w.Finish()
}
