package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/parley-chat/parley/internal/disk"
)

// committedFile has the index 8, the term 8 and the checksum 4 of the newest entry that this node has
// applied.
const committedFile = "committed"

// committed keeps that entry. It is written before a client gets an answer, and flushed once a
// second. So it is right after a crash of the process. After a power loss, it can be a second old.
type committed struct {
	f        *os.File
	failStop *failStop
	entry    atomic.Pointer[EntryID]
	flushed  *EntryID
}

func (c *committed) open(dir string, fresh bool) error {
	path := filepath.Join(dir, committedFile)
	if fresh {
		if err := writeSynced(path, sealCommitted(&EntryID{})); err != nil {
			return err
		}
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("%w: %v", ErrDamaged, err)
	}
	v, err := openValue([]byte(committedFile), b)
	if err != nil || len(v) != 20 {
		return fmt.Errorf("%w: %s has %d wrong bytes", ErrDamaged, path, len(b))
	}
	c.flushed = &EntryID{binary.BigEndian.Uint64(v), binary.BigEndian.Uint64(v[8:]), binary.BigEndian.Uint32(v[16:])}
	c.entry.Store(c.flushed)
	c.f, err = os.OpenFile(path, os.O_WRONLY, 0)
	return err
}

func sealCommitted(e *EntryID) []byte {
	v := binary.BigEndian.AppendUint64(nil, e.Index)
	v = binary.BigEndian.AppendUint64(v, e.Term)
	return sealValue([]byte(committedFile), binary.BigEndian.AppendUint32(v, e.Sum))
}

// Committed returns the newest entry that this node has applied.
func (s *Store) Committed() EntryID { return *s.committed.entry.Load() }

// Commit must be called before a committed entry is applied. It waits until the entry, and all before
// it, are on disk. It is not called concurrently.
func (s *Store) Commit(e EntryID) error {
	if err := s.log.waitSynced(e.Index); err != nil || e.Index <= s.Committed().Index { // after a restart, entries are applied again
		return err
	}
	c := &s.committed
	if _, err := c.f.WriteAt(sealCommitted(&e), 0); err != nil { // nobody watches for a hang, because the log needs the same disk
		return c.failStop.do("writing which entry is committed", func() error { return err })
	}
	c.entry.Store(&e)
	return nil
}

// FlushCommitted flushes what Commit has written. It is not called concurrently.
func (s *Store) FlushCommitted() error {
	c := &s.committed
	now := c.entry.Load()
	if now == c.flushed {
		return nil
	}
	c.flushed = now
	return c.failStop.do("flushing which entry is committed", func() error { return disk.SyncData(c.f) })
}

// close flushes and closes the file. It may be called again.
func (c *committed) close() error {
	if c.f == nil {
		return nil
	}
	f := c.f
	c.f = nil
	return errors.Join(disk.SyncData(f), f.Close())
}
