// Package backupfile reads and writes backup files. Package fsm decides which records they get, and
// verifies and restores the state in them.
//
// A backup contains the records of a checkpoint, cut into content-addressed chunks. See ADR 90.
//
//	backup: backupMagic, Header, chunks, an all-zero chunkHeader, SHA-256 of all the above
//	chunk:  chunkHeader, then the bucket's name, keys and values, each prefixed with its length
//
// A full backup contains all chunks. An incremental backup has a base, which is an earlier backup.
// For each chunk that the base already lists, it contains only the header.
package backupfile

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"
)

// backupMagic begins every backup file, and names the version of its format.
const backupMagic = "parley backup 3\n"

// Header describes the state in a backup, and identifies the base of an incremental backup.
type Header struct {
	Version  uint64 // format version of the state
	Index    uint64 // index of the last log entry in the state
	Time     int64  // the state's clock, in Unix nanoseconds
	Base     Sum    // checksum of the base backup; zero in a full backup
	BaseTime int64  // Time of the base backup, to help people find its file
	// AsOf is 0 unless the backup is stale, which means that its node reached no majority. Then it is the time, in
	// Unix nanoseconds, up to which the state is known to be complete.
	AsOf int64
}

// StaleAsOf returns AsOf in UTC, or the zero time if the backup is not stale.
func (h Header) StaleAsOf() time.Time {
	if h.AsOf == 0 {
		return time.Time{}
	}
	return time.Unix(0, h.AsOf).UTC()
}

func (h Header) formatBaseTime() string {
	return time.Unix(0, h.BaseTime).UTC().Format(time.DateTime + " UTC")
}

type chunkHeader struct {
	ID   chunkID
	Size uint32 // bytes of chunk data that follow; 0 if an earlier backup has the data
}

// Sum is the checksum that ends a backup file, and identifies it.
type Sum [sha256.Size]byte

// chunkID is a prefix of the SHA-256 of a chunk's data.
type chunkID [20]byte

// Summary is what a node needs to know about a backup to write an incremental backup on top
// of it.
type Summary struct {
	Head   Header
	Sum    Sum
	Chunks []byte // the concatenated IDs of the backup's chunks, in order
}

// IsFull reports whether the backup is a full one, which has no base.
func (s *Summary) IsFull() bool { return s.Head.Base == Sum{} }

func (s *Summary) chunkIDs() (ids []chunkID) {
	for id := range slices.Chunk(s.Chunks, len(chunkID{})) {
		if len(id) == len(chunkID{}) {
			ids = append(ids, chunkID(id))
		}
	}
	return ids
}

// appendField appends a name, key or value to a chunk, prefixed with its length.
func appendField(chunk, field []byte) []byte {
	chunk = binary.AppendUvarint(chunk, uint64(len(field)))
	return append(chunk, field...)
}

// cutField splits off the first field of a chunk. ok is false if the chunk does not begin with one.
func cutField(chunk []byte) (field, rest []byte, ok bool) {
	size, n := binary.Uvarint(chunk)
	if n <= 0 || size > uint64(len(chunk)-n) {
		return nil, nil, false
	}
	chunk = chunk[n:]
	return chunk[:size], chunk[size:], true
}
