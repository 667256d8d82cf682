package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/internal/disk"
)

// Compact deletes the log entries before the index keep, and removes their bytes from the files: it zeroes the
// staging file, and replaces raft-boltdb's file with one that has no free pages. The state machine's
// checkpoint must cover those entries. Appends, reads and votes continue, and a crash at any point loses
// nothing. See ADR 123.
//
// Compact calls step between its writes, and gives up if that returns an error. Calls must not overlap.
// It refuses a file that is a symbolic link.
func (s *Store) Compact(keep uint64, step func() error) error {
	if err := disk.CheckReplaceable(s.path); err != nil {
		return err
	}
	if err := s.log.deleteBefore(keep, step); err != nil {
		return err
	}
	if err := s.log.zeroStage(step); err != nil {
		return err
	}
	return s.rewrite(step)
}

// deleteStep is the most entries that Compact deletes between two calls of step.
const deleteStep = 8 * deleteChunk

// deleteBefore deletes the entries before the index keep. It does so in parts, because a long log takes
// thousands of fsyncs. Neither a shutdown nor a new leader's truncation can wait for all of them.
func (l *log) deleteBefore(keep uint64, step func() error) error {
	for {
		first, _ := l.FirstIndex()
		if first == 0 || first >= keep {
			return nil
		}
		if err := step(); err != nil {
			return err
		}
		if err := l.DeleteRange(first, min(keep, first+deleteStep)-1); err != nil {
			return err
		}
	}
}

// zeroStage overwrites both halves of the staging file with zeros, each while the other one takes the appends.
func (l *log) zeroStage(step func() error) error {
	// Appends rotate the segments too, so two rounds may not reach both halves.
	for zeroed := [2]bool{}; !zeroed[0] || !zeroed[1]; {
		if err := step(); err != nil {
			return err
		}
		l.appending.Lock()
		ok := l.stage.rotate()
		l.appending.Unlock()
		if !ok {
			return l.failStop.stop(errFailed)
		}
		cycle, err := l.zeroFreeSegment(step)
		if err != nil {
			return err
		}
		zeroed[cycle%2] = true
	}
	return nil
}

// zeroBytes is how much of the staging file is zeroed with one fsync. More would delay the fsyncs of appends.
const zeroBytes = 1 << 20

// zeroFreeSegment waits until a segment has been moved to raft-boltdb, zeroes it, and returns its next cycle.
// A torn write does no harm, because a start ignores both zeros and the sectors of past cycles.
func (l *log) zeroFreeSegment(step func() error) (cycle uint32, err error) {
	t := l.stage
	free, ok := <-t.free
	if !ok {
		return 0, l.failStop.stop(errFailed)
	}
	defer func() { t.free <- free }()
	zeros := make([]byte, zeroBytes)
	for at := int64(0); at < t.size; at += zeroBytes {
		if err := step(); err != nil {
			return 0, err
		}
		err := l.failStop.do("zeroing the staging file", func() error {
			if _, err := t.f.WriteAt(zeros[:min(zeroBytes, t.size-at)], t.segmentOffset(free.cycle)+at); err != nil {
				return err
			}
			return disk.SyncData(t.f)
		})
		if err != nil {
			return 0, err
		}
	}
	return free.cycle, nil
}

// rewrite replaces raft-boltdb's file with a copy of its entries and values. Meanwhile, new entries stay in
// the staging file. An error in writing the copy is not fatal, because nothing depends on it yet.
func (s *Store) rewrite(step func() error) error {
	s.log.moving.Lock()
	defer s.log.moving.Unlock()
	if err := removeUnfinished(s.path); err != nil {
		return err
	}
	defer func() { _ = os.Remove(s.path + newSuffix) }() // unless it has been renamed
	spare, err := openBolt(s.path + newSuffix)
	if err != nil {
		return err
	}
	defer func() { spare.Close() }() // the copy, or the file that it has replaced; neither is needed
	if err := s.log.copyMoved(spare, step); err != nil {
		return err
	}
	if err := step(); err != nil {
		return err
	}

	s.log.replacing.Lock()
	defer s.log.replacing.Unlock()
	if err := copyValues(spare, s.log.bolt); err != nil {
		return err
	}
	err = s.failStop.do("replacing the log", func() error { return disk.Rename(s.path+newSuffix, s.path) })
	if err == nil {
		s.log.bolt, spare = spare, s.log.bolt
	}
	return err
}

// copyMoved copies the entries of the log that are in raft-boltdb. l.moving must be held.
func (l *log) copyMoved(to *raftboltdb.BoltStore, step func() error) error {
	moved := l.movedRange()
	for next, end := moved.first, moved.first+moved.n; next < end; {
		if err := step(); err != nil {
			return err
		}
		var entries []*raft.Log
		for size := 0; next < end && size < moveBytes; next++ {
			e := new(raft.Log)
			if err := l.GetLog(next, e); err != nil {
				return err
			}
			entries, size = append(entries, e), size+len(e.Data)
		}
		if err := to.StoreLogs(entries); err != nil {
			return fmt.Errorf("writing the new log: %w", err)
		}
	}
	return nil
}

// copyValues copies the term, the vote and the other values of the stable store, with their checksums.
func copyValues(to, from *raftboltdb.BoltStore) error {
	for _, key := range stableKeys {
		value, err := from.Get([]byte(key))
		if errors.Is(err, raftboltdb.ErrKeyNotFound) {
			continue
		}
		if err == nil {
			err = to.Set([]byte(key), value)
		}
		if err != nil {
			return fmt.Errorf("copying %s to the new log: %w", key, err)
		}
	}
	return nil
}

// removeUnfinished deletes a new file for raft-boltdb that a crash has left next to the one at path.
func removeUnfinished(path string) error {
	if err := os.Remove(path + newSuffix); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// FileSize returns the size of raft-boltdb's file in bytes, without what bbolt has reserved at its end.
func (s *Store) FileSize() (size int64) {
	s.withDB(func(db *bbolt.DB) {
		_ = db.View(func(tx *bbolt.Tx) error { // fails only if the store is closed
			size = tx.Size()
			return nil
		})
	})
	return size
}
