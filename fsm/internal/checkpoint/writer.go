package checkpoint

import (
	"bytes"
	"encoding/binary"

	"go.etcd.io/bbolt"
)

// stamp returns the integrity stamp of a checkpoint, which is stored as the sequence
// number of Meta. It combines the ID of the writing transaction with the sum of all values'
// checksums.
//
// It detects a corrupt page number that points to a stale version of a page, whose own checksums
// are all valid. The sum then differs. If the stale page holds the stamp itself, the transaction ID
// differs from that in the file's header.
func stamp(tx uint64, sum uint32) uint64 { return tx<<32 | uint64(sum) }

// Sum returns the sum of the checksums of all records, as the file's stamp has it.
func Sum(tx *bbolt.Tx) uint32 { return uint32(tx.Bucket(Meta.name).Sequence()) }

// Writer changes records in a transaction, and keeps their checksums and the stamp up to date. After the
// first error it does nothing, and [Writer.Finish] returns that error.
type Writer struct {
	tx    *bbolt.Tx
	arena []byte // backing memory for values, which bbolt references until the commit
	sum   uint32 // running sum of the checksums of all records in the file
	err   error

	// The bucket of the latest call, which is usually that of the next one.
	bucket *Bucket
	cursor *bbolt.Cursor
}

// arenaBytes is how much memory a Writer allocates for values at a time.
const arenaBytes = 1 << 20

// NewWriter returns a Writer for a writable transaction.
func NewWriter(tx *bbolt.Tx) *Writer { return &Writer{tx: tx, sum: Sum(tx)} }

func (w *Writer) cursorOf(b *Bucket) *bbolt.Cursor {
	if w.bucket != b {
		w.bucket, w.cursor = b, b.Cursor(w.tx)
	}
	return w.cursor
}

// Pack makes this transaction fill a bucket's pages completely, which suits keys that are only appended.
func (w *Writer) Pack(b *Bucket) { w.cursorOf(b).Bucket().FillPercent = 1 }

// Put adds or replaces a record. It copies the key and the payload.
func (w *Writer) Put(b *Bucket, key, payload []byte) {
	if w.err != nil {
		return
	}
	size := ChecksumLen + len(payload)
	if size > len(w.arena) {
		w.arena = make([]byte, max(size, arenaBytes))
	}
	value := b.Seal(w.arena[:0:size], key, payload)
	w.arena = w.arena[size:]
	bucket := w.cursorOf(b).Bucket()
	w.sum += storedChecksum(value) - storedChecksum(bucket.Get(key))
	w.err = bucket.Put(key, value)
}

// PutNew is a faster Put for a key that the bucket does not have. The value is [ChecksumLen] bytes, which
// PutNew overwrites, and the payload. It is not copied, so it must not change until the transaction ends.
func (w *Writer) PutNew(b *Bucket, key, value []byte) {
	if w.err != nil {
		return
	}
	checksum := b.Checksum(key, value[ChecksumLen:])
	binary.BigEndian.PutUint32(value, checksum)
	w.sum += checksum
	w.err = w.cursorOf(b).Bucket().Put(key, value)
}

// Delete deletes a record, if it exists.
func (w *Writer) Delete(b *Bucket, key []byte) {
	c := w.cursorOf(b)
	if found, value := c.Seek(key); w.err == nil && bytes.Equal(found, key) {
		w.sum -= storedChecksum(value)
		w.err = c.Delete()
	}
}

// Finish stores the stamp, and must be the last write of the transaction. It returns the first error.
func (w *Writer) Finish() error {
	if w.err == nil {
		w.err = w.tx.Bucket(Meta.name).SetSequence(stamp(uint64(w.tx.ID()), w.sum))
	}
	return w.err
}
