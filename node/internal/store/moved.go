package store

import (
	"encoding/binary"
	"fmt"

	"github.com/hashicorp/raft"
)

// movedRange describes the entries that raft-boltdb must at least contain: n entries from index first.
//
// It is stored next to the term and the vote, in the bbolt page that the file's header points to.
// Without it, a corrupted page number could make a part of the log, or an older version of it, pass
// for the whole log.
type movedRange struct {
	first, n uint64
	sum      uint32 // the sum of the checksums of these entries
}

const movedLen = 8 + 8 + 4

func (m movedRange) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, m.first)
	b = binary.BigEndian.AppendUint64(b, m.n)
	return binary.BigEndian.AppendUint32(b, m.sum)
}

func readMoved(b []byte) movedRange {
	return movedRange{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint32(b[16:])}
}

// markFound checks off an entry of the range. It must be called with each entry of the log, in order.
func (m *movedRange) markFound(e *raft.Log) {
	if m.n > 0 && e.Index == m.first {
		m.first++
		m.n--
		m.sum -= checksum(e)
	}
}

// checkComplete returns an error unless markFound has seen every entry of the range, and their
// checksums add up.
func (m *movedRange) checkComplete() error {
	if m.n == 0 && m.sum == 0 {
		return nil
	}
	return fmt.Errorf("%w: log entries before entry %d are missing, or they are older versions",
		ErrDamaged, m.first+m.n)
}

// movedRange describes the entries of the log that are now in raft-boltdb. l.moving must be held.
func (l *log) movedRange() movedRange {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := movedRange{first: l.first, n: uint64(len(l.entries) - len(l.recent))}
	for _, e := range l.entries[:m.n] {
		m.sum += e.sum
	}
	return m
}
