package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/internal/disk"
)

// committedFile identifies the newest entry that this node has applied. After a CRC, it holds the
// entry's index (8 bytes), term (8 bytes) and checksum (4 bytes).
const committedFile = "committed"

// writeEvery is how often the file is written while entries follow each other closely. A write for each
// entry would add a system call to the latency of every message.
const writeEvery = 10 * time.Millisecond

// committed is the on-disk high-water mark of applied entries. It reveals a log that has lost its end, and
// says how much of the log a restarted node may apply. After a crash of the process, it is up to writeEvery
// old, unless WriteCommitted was called. It is fsynced once a second, so after a power loss it is up to that old.
type committed struct {
	f        *os.File
	failStop *failStop
	entry    atomic.Pointer[EntryID]

	writing   sync.Mutex
	written   *EntryID // the value of entry at the last write
	lastWrite time.Time
	delayed   *time.Timer // makes the next write; nil if none is scheduled
	closed    bool

	flushing sync.Mutex
	flushed  *EntryID // the value of entry at the last fsync
}

func (c *committed) open(dir string, fresh bool) error {
	path := filepath.Join(dir, committedFile)
	if fresh {
		if err := replaceFile(path, sealCommitted(&EntryID{})); err != nil {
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
	c.written = c.flushed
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
	s.committed.entry.Store(&e)
	return s.committed.writeSoon()
}

// WriteCommitted makes what Commit has recorded survive a crash of the process.
func (s *Store) WriteCommitted() error { return s.committed.write() }

// FlushCommitted makes what Commit has recorded survive a power loss.
func (s *Store) FlushCommitted() error {
	c := &s.committed
	c.flushing.Lock()
	defer c.flushing.Unlock()
	now := c.entry.Load()
	if now == c.flushed {
		return nil
	}
	if err := c.write(); err != nil {
		return err
	}
	c.flushed = now
	return c.failStop.do("flushing which entry is committed", func() error { return disk.SyncData(c.f) })
}

// writeSoon writes the newest entry at once, or when writeEvery has passed since the last write.
func (c *committed) writeSoon() error {
	c.writing.Lock()
	defer c.writing.Unlock()
	if c.delayed != nil {
		return nil
	}
	wait := writeEvery - time.Since(c.lastWrite)
	if wait <= 0 {
		return c.writeLocked()
	}
	c.delayed = time.AfterFunc(wait, func() {
		c.writing.Lock()
		defer c.writing.Unlock()
		c.delayed = nil
		_ = c.writeLocked() // an error makes the node exit
	})
	return nil
}

func (c *committed) write() error {
	c.writing.Lock()
	defer c.writing.Unlock()
	return c.writeLocked()
}

// writeLocked needs no watchdog: if the disk hangs, the log's next write detects that.
func (c *committed) writeLocked() error {
	now := c.entry.Load()
	if now == c.written || c.closed {
		return nil
	}
	if _, err := c.f.WriteAt(sealCommitted(now), 0); err != nil {
		return c.failStop.do("writing which entry is committed", func() error { return err })
	}
	c.written, c.lastWrite = now, time.Now()
	return nil
}

// close writes, fsyncs and closes the file. Further calls do nothing.
func (c *committed) close() (err error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	if c.f == nil || c.closed {
		return nil
	}
	c.closed = true
	if now := c.entry.Load(); now != c.written {
		_, err = c.f.WriteAt(sealCommitted(now), 0)
	}
	return errors.Join(err, disk.SyncData(c.f), c.f.Close())
}
