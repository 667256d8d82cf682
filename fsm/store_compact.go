package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/internal/pause"
)

// ErrReplaced is returned by Compact if a snapshot has replaced the state in the meantime.
var ErrReplaced = errors.New("a snapshot from the leader has replaced the state")

// CompactProgress says how far [FSM.Compact] has come.
type CompactProgress struct {
	Copied, Total uint64 // numbers of records; Total is an estimate, but never less than Copied
	Waiting       bool   // the copy is complete, but a backup or a snapshot is in transfer
}

// Compact replaces the checkpoint file with a new one that has only its records. That drops the free pages,
// in which bbolt keeps deleted and overwritten values. Commands, queries and checkpoints continue. A crash
// leaves the old file or the new one, with the same records. See ADR 123.
//
// Compact calls step before each write to the new file, and while it waits. If that returns an error, or ctx
// ends, or the new file cannot be written, the old one stays in use. Calls of Compact must not overlap.
// It refuses a file that is a symbolic link.
func (f *FSM) Compact(ctx context.Context, step func(CompactProgress) error) error {
	if err := disk.CheckReplaceable(f.path); err != nil {
		return err
	}
	if err := f.checkpoint(); err != nil { // overwrites the texts of redacted messages
		return err
	}
	r, err := f.beginRewrite()
	if err != nil {
		return err
	}
	defer f.endRewrite(r)
	var p CompactProgress
	proceed := func() error {
		p.Copied, p.Total = r.copied, max(r.copied, r.total)
		return errors.Join(context.Cause(ctx), step(p))
	}
	for _, b := range checkpoint.Buckets {
		for from := []byte{}; from != nil; {
			if err := proceed(); err != nil {
				return err
			}
			if from, err = f.copyRecords(r, b, from); err != nil {
				return err
			}
		}
	}
	for {
		if err := proceed(); err != nil {
			return err
		}
		old, err := f.switchTo(r)
		if err != nil {
			return err
		}
		if old != nil {
			return old.Close() // waits for the queries that still read it
		}
		p.Waiting = true
		pause.For(ctx, transferPoll)
	}
}

// transferPoll is how often Compact checks whether backups and snapshots are still in transfer.
const transferPoll = 50 * time.Millisecond

// IsCompacted reports whether Compact has succeeded, and no snapshot has begun to arrive since. A snapshot
// brings the free pages of its sender along.
func (f *FSM) IsCompacted() bool {
	f.snaps.mu.Lock()
	defer f.snaps.mu.Unlock()
	return f.snaps.compacted
}

// FileSize returns the size of the checkpoint file in bytes, without what bbolt has reserved at its end.
func (f *FSM) FileSize() int64 {
	tx, err := f.begin(func(*state) {})
	if err != nil {
		return 0
	}
	defer tx.Rollback()
	return tx.Size()
}

// rewrite is the new checkpoint file during Compact. Records are copied into it in batches. Each checkpoint
// between two batches is written to both files (dual writes), so what was copied stays up to date.
// FSM.checkpoints protects its fields.
type rewrite struct {
	db  *bbolt.DB // nil once it has become the checkpoint file
	err error     // why it can no longer become that

	lastKeys      map[*checkpoint.Bucket][]byte // of each bucket at the beginning; checkpoints write any later keys
	copied, total uint64                        // numbers of records
	ahead         disk.ReadAhead                // in the old file
}

// beginRewrite creates the new file with empty buckets.
func (f *FSM) beginRewrite() (*rewrite, error) {
	db, err := checkpoint.Open(f.path + tempSuffix)
	if err != nil {
		return nil, errors.Join(err, os.Remove(f.path+tempSuffix))
	}
	r := &rewrite{db: db, lastKeys: make(map[*checkpoint.Bucket][]byte)}
	r.update(checkpoint.CreateBuckets)
	f.checkpoints.Lock()
	defer f.checkpoints.Unlock()
	f.rewrite = r
	r.err = errors.Join(r.err, f.view(func(st *state) {
		r.total = st.messages + st.mailboxes + uint64(len(st.sessions)+st.members)
	}, func(tx *bbolt.Tx) error {
		for _, b := range checkpoint.Buckets {
			last, _ := b.Cursor(tx).Last()
			r.lastKeys[b] = bytes.Clone(last)
		}
		return nil
	}))
	return r, nil
}

// endRewrite ends the dual writes, and deletes the new file unless it has become the checkpoint file.
func (f *FSM) endRewrite(r *rewrite) {
	f.checkpoints.Lock()
	f.rewrite = nil
	f.checkpoints.Unlock()
	if r.db == nil {
		return
	}
	if err := errors.Join(r.db.Close(), os.Remove(f.path+tempSuffix)); err != nil {
		f.cfg.Logger.Warn("cannot delete an incomplete copy of the state, retrying at the next start", "error", err)
	}
}

// update writes to the new file. An error is not fatal, because nothing depends on that file yet.
func (r *rewrite) update(write func(*bbolt.Tx) error) {
	if r.err != nil {
		return
	}
	if err := disk.CatchPanic(func() error { return r.db.Update(write) }); err != nil {
		r.err = fmt.Errorf("write the new state: %w", err)
	}
}

// copyBytes is roughly how much one transaction copies. Larger ones would delay the fsyncs of Raft's log.
const copyBytes = 2 << 20

// copyRecords copies a batch of a bucket's records, beginning at the key from. It returns the key at which the
// next batch begins, or nil at the end of the bucket.
func (f *FSM) copyRecords(r *rewrite, b *checkpoint.Bucket, from []byte) (next []byte, err error) {
	f.checkpoints.Lock()
	defer f.checkpoints.Unlock()
	batch := recordBatch{packed: b}
	err = f.view(func(*state) {}, func(tx *bbolt.Tx) error {
		c, last := b.Cursor(tx), r.lastKeys[b]
		for key, value := c.Seek(from); key != nil && bytes.Compare(key, last) <= 0; key, value = c.Next() {
			if batch.bytes >= copyBytes {
				next = bytes.Clone(key)
				break
			}
			r.ahead.Before(value)
			payload, err := b.Open(key, value)
			if err != nil {
				return err
			}
			batch.add(b, key, payload)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	r.update(batch.write)
	r.copied += uint64(len(batch.records))
	return next, r.err
}

// switchTo makes the complete new file the checkpoint file, and returns the old one, which the caller must
// close. It returns nil while a snapshot or a backup is in transfer: these have the old pages, and
// aborting them would fail a backup or set a follower back.
func (f *FSM) switchTo(r *rewrite) (old *bbolt.DB, err error) {
	f.checkpoints.Lock()
	defer f.checkpoints.Unlock()
	if r.err != nil {
		return nil, r.err
	}
	f.snaps.mu.Lock()
	defer f.snaps.mu.Unlock()
	incoming, err := f.snaps.hasIncoming()
	if err != nil || incoming || len(f.snaps.streams) > 0 {
		return nil, err
	}
	if err := f.compareSums(r); err != nil {
		return nil, err
	}
	if err := disk.Rename(f.path+tempSuffix, f.path); err != nil { // fatal: the file may now be either one
		err = fmt.Errorf("fsm: compact: %w", err)
		f.fail(err)
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	old, f.st.db, r.db = f.st.db, r.db, nil
	f.rewrite, f.snaps.compacted = nil, true
	f.resetSearchIndex()
	return old, nil
}

// compareSums checks that both files have the same records, by the sums of their checksums. Otherwise a
// stale page of the old file would get a valid stamp in the new one.
func (f *FSM) compareSums(r *rewrite) error {
	var want, got uint32
	err := errors.Join(
		f.view(func(*state) {}, func(tx *bbolt.Tx) error { want = checkpoint.Sum(tx); return nil }),
		r.db.View(func(tx *bbolt.Tx) error { got = checkpoint.Sum(tx); return nil }),
	)
	if err == nil && got != want {
		return fmt.Errorf("the copy of %s has the checksum %08x instead of %08x: restart the node, which verifies the file",
			f.path, got, want)
	}
	return err
}

// hasIncoming reports whether a snapshot is being received, or waits for Restore. The caller must hold s.mu.
func (s *snapshots) hasIncoming() (bool, error) {
	entries, err := os.ReadDir(s.fsm.cfg.Dir)
	for _, e := range entries {
		if match, _ := filepath.Match(incomingPattern, e.Name()); match {
			return true, nil
		}
	}
	return false, err
}
