// Package store keeps on disk what Raft must not lose: its log, its term and its vote.
// It also keeps the node's identity.
//
// It adds to raft-boltdb: a checksum for each value, a check of everything at the start,
// votes that are stored at once, appends with one flush, and an end of the node at the
// first disk error.
package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/internal/disk"
)

// stableFile is raft-boltdb's file: term, vote and all but the newest entries.
const stableFile = "raft.db"

// Config says how to open a Store.
type Config struct {
	Path       string              // raft-boltdb's file
	Fresh      bool                // the file may be missing, and must not hold anything
	Timeout    time.Duration       // maximum for one operation on the disk
	Fatal      func(error)         // called once, after Attach, when an operation has failed or hangs; the process must end
	OnFlush    func(time.Duration) // called after each flush of the staging file, with its time; default: nothing
	StageBytes int64               // size of the staging file; default 16 MiB
}

// Store is Raft's log and stable store. After Attach, a disk error ends the goroutine
// that meets it, so that Raft cannot continue.
type Store struct {
	bolt      *raftboltdb.BoltStore
	failStop  *failStop
	log       log
	stable    stable
	committed committed
}

// Open opens the files and checks everything in them.
func Open(cfg Config) (*Store, error) {
	if err := checkStable(cfg.Path, cfg.Fresh); err != nil {
		return nil, err
	}
	s := &Store{failStop: &failStop{timeout: cfg.Timeout, fatal: cfg.Fatal}}
	err := disk.CatchPanic(func() (err error) {
		s.bolt, err = openBolt(cfg.Path)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", cfg.Path, err)
	}
	s.stable.s = s
	s.log.bolt, s.log.failStop, s.log.synced.L = s.bolt, s.failStop, &s.log.mu
	s.committed.failStop = s.failStop
	if err := s.load(cfg); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Store) load(cfg Config) error {
	if err := s.committed.open(filepath.Dir(cfg.Path), cfg.Fresh); err != nil {
		return err
	}
	if err := s.stable.load(); err != nil {
		return err
	}
	if err := s.log.openStage(s, cfg); err != nil {
		return err
	}
	if cfg.Fresh && s.log.last != 0 {
		return fmt.Errorf("%w: %s holds a log, but %s next to its directory is missing", ErrDamaged, cfg.Path, identityFile)
	}
	return nil
}

// checkStable verifies the structure of the file of term and vote, which is made
// if it may be missing.
func checkStable(path string, fresh bool) error {
	switch _, err := os.Stat(path); {
	case errors.Is(err, fs.ErrNotExist) && fresh:
		if err := create(path); err != nil {
			return err
		}
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: %s is missing", ErrDamaged, path)
	case err != nil:
		return err
	}
	ignore := func(_, _ []byte) error { return nil }
	if err := walkFile(path, ignore, ignore); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// walkFile checks the structure of raft-boltdb's file without bbolt. It calls conf with what is
// stored beside the log, and then logs with the entries of the log, in order.
//
// It also checks the names of buckets and keys. If raft-boltdb does not find its
// bucket, it makes an empty log. If Raft does not find its vote, it votes again.
func walkFile(path string, conf, logs func(key, value []byte) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	b, err := disk.ReadBolt(f, info.Size())
	if err != nil {
		return err
	}
	if err := b.CheckBuckets("conf", "logs"); err != nil {
		return err
	}
	if !b.Inline("conf") { // see moved
		return fmt.Errorf("%w: term and vote are not in the list of buckets", ErrDamaged)
	}
	err = b.Walk("conf", func(key, value []byte) error {
		switch string(key) {
		case keyTerm, keyVote, keyStage:
			return conf(key, value)
		}
		return fmt.Errorf("%w: a value has the unknown name %q", ErrDamaged, key)
	})
	if err != nil {
		return err
	}
	return b.Walk("logs", logs)
}

// create makes the file under another name first: a power loss while bbolt
// writes its first pages leaves a file that cannot be opened.
func create(path string) error {
	temp := path + ".new"
	if err := os.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	db, err := openBolt(temp)
	if err != nil {
		return err
	}
	if err := db.Close(); err != nil {
		return err
	}
	return disk.Rename(temp, path)
}

func openBolt(path string) (*raftboltdb.BoltStore, error) {
	return raftboltdb.New(raftboltdb.Options{
		Path: path,
		BoltOptions: &bbolt.Options{
			Timeout:         time.Second,
			NoFreelistSync:  true, // the free list is found by a scan at the start; writing it costs more than the entries do
			FreelistType:    bbolt.FreelistMapType,
			InitialMmapSize: 1 << 30, // address space only; growing it waits for all readers
		},
	})
}

// ReleasePages is [disk.ReleasePages] for the log. raft-boltdb has no method that returns its database.
func (s *Store) ReleasePages() {
	if db := reflect.ValueOf(s.bolt).Elem().FieldByName("conn"); db.IsValid() && db.Type() == reflect.TypeFor[*bbolt.DB]() {
		disk.ReleasePages((*bbolt.DB)(db.UnsafePointer()))
	}
}

// scan checks every entry of the log, and that none is missing. Terms must not
// decrease, and the stored term must not be less than those of the log.
func (s *Store) scan() error {
	defer s.ReleasePages()
	first, last, err := s.log.boltRange()
	if err != nil {
		return err
	}
	term := uint64(0)
	for i := first; i <= last && last != 0; i++ {
		var entry raft.Log
		switch err := s.log.GetLog(i, &entry); {
		case errors.Is(err, raft.ErrLogNotFound):
			return fmt.Errorf("%w: log entry %d of %d to %d is missing", ErrDamaged, i, first, last)
		case err != nil:
			return err
		case entry.Term < term:
			return fmt.Errorf("%w: log entry %d is of term %d, the previous one of term %d", ErrDamaged, i, entry.Term, term)
		}
		term = entry.Term
		s.log.track(&entry)
		s.log.stage.moved.markFound(&entry)
	}
	s.log.first, s.log.last = first, last
	if err := s.log.stage.moved.checkComplete(); err != nil || last == 0 {
		return err
	}
	now, err := s.stable.GetUint64([]byte(keyTerm))
	if errors.Is(err, errNotFound) || err == nil && now < term {
		return fmt.Errorf("%w: the log has entries of term %d, but the stored term is %d", ErrDamaged, term, now)
	}
	return err
}

// Reconcile compares the log with the checkpoint of the state machine, which is at an
// index and term. It deletes entries that the checkpoint has replaced, and fails if
// entries after the checkpoint are missing.
func (s *Store) Reconcile(index, term uint64) error {
	s.SetSnapshot(index, term)
	first, last := s.log.first, s.log.last
	switch applied := s.Committed().Index; {
	case applied > max(last, index):
		return fmt.Errorf("%w: log entry %d was applied, but the log ends at %d and the state at %d", ErrDamaged, applied, last, index)
	case last == 0:
		return nil
	case first > index+1:
		return fmt.Errorf("%w: the state is that of log entry %d, but the log begins at %d", ErrDamaged, index, first)
	case index < first:
		return nil
	case last >= index:
		var entry raft.Log
		if err := s.log.GetLog(index, &entry); err != nil {
			return err
		}
		if entry.Term == term {
			return nil
		}
	}
	// Raft installed a snapshot, and the process ended before Raft emptied the log.
	return s.log.DeleteRange(first, last)
}

// SetSnapshot tells the log which entry the state machine's newest snapshot ends with.
func (s *Store) SetSnapshot(index, term uint64) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	// It is no real entry. Its wrong checksum keeps followers from storing it.
	s.log.snapshot = raft.Log{Index: index, Term: term, Type: raft.LogNoop, Extensions: []byte{0}}
}

// Empty reports whether there is no log and no vote. If so, it resets the stored term, so
// that a bootstrap can be repeated that was interrupted. A term alone promises nothing.
func (s *Store) Empty() (bool, error) {
	if s.log.last != 0 || s.stable.voted {
		return false, nil
	}
	return true, s.stable.SetUint64([]byte(keyTerm), 0)
}

// Log returns the log for Raft.
func (s *Store) Log() raft.LogStore { return &s.log }

// Stable returns the stable store for Raft.
func (s *Store) Stable() raft.StableStore { return &s.stable }

// Voted returns the last term in which this node has voted, or 0.
func (s *Store) Voted() uint64 {
	s.stable.mu.Lock()
	defer s.stable.mu.Unlock()
	return s.stable.term
}

// Attach must be called before Raft gets the store.
func (s *Store) Attach() { s.failStop.attached.Store(true) }

// SetLeads says how the log finds out whether this node leads. Raft's main goroutine
// calls leads.
func (s *Store) SetLeads(leads func() bool) { s.log.leads.Store(&leads) }

// EntryID returns the ID of a log entry, or the zero ID if the entry is not in the log. It reads no
// file.
func (s *Store) EntryID(index uint64) EntryID { return s.log.id(index) }

// EntriesWithin returns how many of the newest log entries have at most a number of bytes.
func (s *Store) EntriesWithin(limit int) (entries uint64) { return s.log.entriesWithin(limit) }

// Durable returns commit, or the last entry on disk if that is less.
func (s *Store) Durable(commit uint64) uint64 { return s.log.durable(commit) }

// Close closes the files. Raft must have been shut down.
func (s *Store) Close() error {
	return errors.Join(s.log.close(), s.bolt.Close(), s.committed.close())
}
