package store

import (
	"encoding/binary"
	"fmt"

	"github.com/hashicorp/raft"
)

// movedRange says which entries raft-boltdb has at least: n entries from first on.
//
// It is stored beside term and vote, in the page that the header of the file names. Without it, a
// damaged page number can make a part of the log look like the whole log, or an older version.
type movedRange struct {
	first, n uint64
	sum      uint32 // of the checksums of these entries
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

// markFound is called with each entry of the log, in order.
func (m *movedRange) markFound(e *raft.Log) {
	if m.n > 0 && e.Index == m.first {
		m.first, m.n, m.sum = m.first+1, m.n-1, m.sum-checksum(e)
	}
}

// checkComplete returns an error unless found was called with all the entries.
func (m *movedRange) checkComplete() error {
	if m.n == 0 && m.sum == 0 {
		return nil
	}
	return fmt.Errorf("%w: log entries before entry %d are missing, or they are older versions", ErrDamaged, m.first+m.n)
}

// movedRange returns which entries are in raft-boltdb. The caller holds moving.
func (l *log) movedRange() movedRange {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := movedRange{first: l.first, n: uint64(len(l.entries) - len(l.recent))}
	for _, e := range l.entries[:m.n] {
		m.sum += e.sum
	}
	return m
}
