package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/parley-chat/parley/internal/disk"
)

// committedFile identifies the newest entry that this node has applied. After a CRC, it holds the
// entry's index (8 bytes), term (8 bytes) and checksum (4 bytes).
const committedFile = "committed"

// committed is the on-disk high-water mark of applied entries, which reveals a log that has lost its
// end. It is written before a client gets a result, and fsynced once a second. So it is exact after
// a crash of the process, and up to a second old after a power loss.
type committed struct {
	f        *os.File
	failStop *failStop
	entry    atomic.Pointer[EntryID]

	flushing sync.Mutex
	flushed  *EntryID // the value of entry at the last fsync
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
	c.flushed = &EntryID{
		Index: binary.BigEndian.Uint64(v),
		Term:  binary.BigEndian.Uint64(v[8:]),
		Sum:   binary.BigEndian.Uint32(v[16:]),
	}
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

// Commit must be called before a committed entry is applied. It waits until the log is on disk up to
// that entry, and records it as the newest applied one. It must not be called concurrently.
func (s *Store) Commit(e EntryID) error {
	if err := s.log.waitSynced(e.Index); err != nil {
		return err
	}
	if e.Index <= s.Committed().Index { // after a restart, entries are applied again
		return nil
	}
	c := &s.committed
	// This write needs no watchdog: if the disk hangs, the log's next write detects that.
	if _, err := c.f.WriteAt(sealCommitted(&e), 0); err != nil {
		return c.failStop.do("writing which entry is committed", func() error { return err })
	}
	c.entry.Store(&e)
	return nil
}

// FlushCommitted fsyncs what Commit has written.
func (s *Store) FlushCommitted() error {
	c := &s.committed
	c.flushing.Lock()
	defer c.flushing.Unlock()
	now := c.entry.Load()
	if now == c.flushed {
		return nil
	}
	c.flushed = now
	return c.failStop.do("flushing which entry is committed", func() error { return disk.SyncData(c.f) })
}

// close fsyncs and closes the file. Further calls do nothing.
func (c *committed) close() error {
	if c.f == nil {
		return nil
	}
	f := c.f
	c.f = nil
	return errors.Join(disk.SyncData(f), f.Close())
}
