package store

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/disk"
)

// ErrDamaged is wrapped by every error that reports corrupted data on disk.
var ErrDamaged = disk.ErrDamaged

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A log entry carries its checksum in raft.Log.Extensions, both on disk and between nodes: one
// version byte, and a CRC-32C of the entry's index, term, type and data.
const (
	sumVersion = 1
	sumLen     = 5
)

func sumOf(l *raft.Log) [sumLen]byte {
	var head [17]byte
	binary.BigEndian.PutUint64(head[0:], l.Index)
	binary.BigEndian.PutUint64(head[8:], l.Term)
	head[16] = byte(l.Type)
	crc := crc32.Update(crc32.Checksum(head[:], castagnoli), castagnoli, l.Data)
	sum := [sumLen]byte{sumVersion}
	binary.BigEndian.PutUint32(sum[1:], crc)
	return sum
}

// checksum returns the CRC32C of an entry, or 0 if it has none.
func checksum(l *raft.Log) uint32 {
	if len(l.Extensions) != sumLen {
		return 0
	}
	return binary.BigEndian.Uint32(l.Extensions[1:])
}

// seal adds a checksum to an entry that has none, and otherwise verifies the existing one.
func seal(l *raft.Log) error {
	if len(l.Extensions) != 0 {
		return Verify(l)
	}
	sum := sumOf(l)
	l.Extensions = sum[:]
	return nil
}

// Verify returns an error unless an entry matches its checksum.
func Verify(l *raft.Log) error {
	if len(l.Extensions) != sumLen || l.Extensions[0] != sumVersion {
		return fmt.Errorf("%w: log entry %d has no checksum that this binary knows", ErrDamaged, l.Index)
	}
	if sumOf(l) != [sumLen]byte(l.Extensions) {
		return fmt.Errorf("%w: log entry %d does not match its checksum", ErrDamaged, l.Index)
	}
	return nil
}

// sealValue returns value, prefixed with a CRC-32C of key and value.
func sealValue(key, value []byte) []byte {
	crc := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
	return append(binary.BigEndian.AppendUint32(nil, crc), value...)
}

// openValue verifies and strips the checksum that sealValue has added.
func openValue(key, sealed []byte) ([]byte, error) {
	if len(sealed) < 4 {
		return nil, fmt.Errorf("%w: value of %s is too short", ErrDamaged, key)
	}
	value := sealed[4:]
	crc := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
	if binary.BigEndian.Uint32(sealed) != crc {
		return nil, fmt.Errorf("%w: value of %s does not match its checksum", ErrDamaged, key)
	}
	return value, nil
}
