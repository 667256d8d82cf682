// Package checkpoint stores records in a bbolt file, and detects any damage to them. A record is a key
// and a payload in one of the [Buckets]. Only package fsm knows what they mean.
//
// The value that bbolt stores for a record is a CRC32C of the bucket's name, the key and the payload,
// followed by the payload. The file also has a stamp with the sum of all these checksums, which reveals
// missing records and stale pages. So every write must go through a [Writer].
//
// Errors that report damage wrap [disk.ErrDamaged].
package checkpoint

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/internal/disk"
)

// Bucket is one of the [Buckets]. Pointers to the same bucket are equal.
type Bucket struct {
	name []byte
	seed uint32 // CRC of the name, with which the checksum of each record starts
}

// The buckets of a checkpoint.
var (
	Meta      = newBucket("meta")      // one record each for the version, limits and other metadata
	Mailboxes = newBucket("mailboxes") // the metadata of each mailbox, keyed by folded name
	Records   = newBucket("records")   // records of several types, told apart by a key prefix
	Mail      = newBucket("mail")      // the messages of all mailboxes, keyed by position
	Nodes     = newBucket("nodes")     // the cluster's nodes, keyed by node ID
	Sessions  = newBucket("sessions")  // client sessions, keyed by session ID
)

// Buckets lists all buckets in the order in which [Walk] reads them. The format version comes first, and
// mailboxes come before the records and messages that refer to them.
var Buckets = []*Bucket{Meta, Mailboxes, Records, Mail, Nodes, Sessions}

// ChecksumLen is the number of bytes in front of the payload in a value.
const ChecksumLen = 4

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func newBucket(name string) *Bucket {
	return &Bucket{[]byte(name), crc32.Checksum([]byte(name), castagnoli)}
}

// String returns the bucket's name.
func (b *Bucket) String() string { return string(b.name) }

// Get returns the verified payload of a record, or nil if there is none. It is valid until tx ends.
func (b *Bucket) Get(tx *bbolt.Tx, key []byte) ([]byte, error) {
	value := tx.Bucket(b.name).Get(key)
	if value == nil {
		return nil, nil
	}
	return b.Open(key, value)
}

// ForEach calls visit with each key and its verified payload, in the order of the keys. It stops at the
// first error.
func (b *Bucket) ForEach(tx *bbolt.Tx, visit func(key, payload []byte) error) error {
	return tx.Bucket(b.name).ForEach(func(key, value []byte) error {
		payload, err := b.Open(key, value)
		if err != nil {
			return err
		}
		return visit(key, payload)
	})
}

// Cursor returns a cursor for reading. It yields values, which [Bucket.Open] turns into payloads.
func (b *Bucket) Cursor(tx *bbolt.Tx) *bbolt.Cursor { return tx.Bucket(b.name).Cursor() }

// Seal appends the value of a record to dst: its checksum and its payload.
func (b *Bucket) Seal(dst, key, payload []byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, b.Checksum(key, payload))
	return append(dst, payload...)
}

// Open verifies the checksum of a value, and returns the payload that follows it.
func (b *Bucket) Open(key, value []byte) ([]byte, error) {
	if len(value) < ChecksumLen || storedChecksum(value) != b.Checksum(key, value[ChecksumLen:]) {
		return nil, fmt.Errorf("%w: bucket %s, key %x: the checksum does not match", disk.ErrDamaged, b, key)
	}
	return value[ChecksumLen:], nil
}

// Checksum computes the checksum of a record.
func (b *Bucket) Checksum(key, payload []byte) uint32 {
	return crc32.Update(crc32.Update(b.seed, castagnoli, key), castagnoli, payload)
}

// Malformed returns the error for a record that has the right checksum but cannot be decoded.
func (b *Bucket) Malformed(key []byte) error {
	return fmt.Errorf("%w: bucket %s, key %x: the value is malformed", disk.ErrDamaged, b, key)
}

// storedChecksum returns the checksum in a value, or 0 if the value is nil.
func storedChecksum(value []byte) uint32 {
	if value == nil {
		return 0
	}
	return binary.BigEndian.Uint32(value)
}
