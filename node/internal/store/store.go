// Package store persists what Raft must not lose: its log, its term and its vote. It also manages
// the node's data directory and identity.
//
// It builds on raft-boltdb, and adds a checksum for each value, a full verification at startup,
// atomic votes, appends with a single fsync, and fail-stop behavior at the first disk error.
package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/internal/disk"
)

// stableFile is the name of raft-boltdb's file, which holds the term, the vote, and all but the newest
// log entries.
const stableFile = "raft.db"

// Config configures a Store.
type Config struct {
	Path       string        // the path of raft-boltdb's file
	Fresh      bool          // the node is new: missing files are created, and an existing log is an error
	Timeout    time.Duration // how long a disk operation may take before the disk counts as hung
	StageBytes int64         // the size of a new staging file; default 16 MiB

	// Fatal is called once if a disk operation fails or hangs after Attach. The process must then exit.
	Fatal func(error)
	// OnFlush, if set, is called before each append to the staging file, of which one runs at a time. The
	// function that it returns is called when the entries are synced.
	OnFlush func() (ended func())
}

// Store provides Raft's log store and stable store. After Attach, a disk error terminates the
// goroutine that hits it, so that Raft cannot continue.
type Store struct {
	path      string // of raft-boltdb's file
	failStop  *failStop
	log       log
	stable    stable
	committed committed
}

// Open opens the store's files, and verifies all of their contents.
func Open(cfg Config) (*Store, error) {
	if err := removeUnfinished(cfg.Path); err != nil {
		return nil, err
	}
	if err := checkStable(cfg.Path, cfg.Fresh); err != nil {
		return nil, err
	}
	s := &Store{path: cfg.Path, failStop: &failStop{timeout: cfg.Timeout, fatal: cfg.Fatal}}
	err := disk.CatchPanic(func() (err error) {
		s.log.bolt, err = openBolt(cfg.Path)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", cfg.Path, err)
	}
	s.stable.s = s
	s.log.failStop = s.failStop
	s.log.synced.L = &s.log.mu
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
		return fmt.Errorf("%w: %s holds a log, but %s next to its directory is missing",
			ErrDamaged, cfg.Path, identityFile)
	}
	return nil
}

// checkStable verifies the structure of raft-boltdb's file. If fresh is set, it creates a missing file.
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

// walkFile verifies the structure of raft-boltdb's file with our own parser instead of bbolt. It calls
// conf with each value of the stable store, and then logs with each log entry, in order.
//
// It also verifies the names of buckets and keys, because a corrupted name would go unnoticed:
// raft-boltdb would create an empty log, or Raft would forget its vote and vote again.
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
	if !b.Inline("conf") { // movedRange protects the log only if it is stored in the root page
		return fmt.Errorf("%w: term and vote are not in the list of buckets", ErrDamaged)
	}
	err = b.Walk("conf", func(key, value []byte) error {
		if slices.Contains(stableKeys, string(key)) {
			return conf(key, value)
		}
		return fmt.Errorf("%w: a value has the unknown name %q", ErrDamaged, key)
	})
	if err != nil {
		return err
	}
	return b.Walk("logs", logs)
}

// create creates raft-boltdb's file under a temporary name, and then renames it. A power loss while
// bbolt writes its first pages would otherwise leave a file that cannot be opened.
func create(path string) error {
	temp := path + newSuffix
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
			Timeout: time.Second,
			// Writing the free list would cost more than the entries do. It is rebuilt by a scan at startup.
			NoFreelistSync: true,
			FreelistType:   bbolt.FreelistMapType,
			// This reserves only address space. Growing the mapping later would wait for all readers.
			InitialMmapSize: 1 << 30,
		},
	})
}

// ReleasePages calls [disk.ReleasePages] for the log's memory-mapped file.
func (s *Store) ReleasePages() { s.withDB(disk.ReleasePages) }

// withDB calls f with raft-boltdb's database. It needs reflection, because raft-boltdb does not expose that.
func (s *Store) withDB(f func(*bbolt.DB)) {
	s.log.replacing.RLock()
	defer s.log.replacing.RUnlock()
	db := reflect.ValueOf(s.log.bolt).Elem().FieldByName("conn")
	if db.IsValid() && db.Type() == reflect.TypeFor[*bbolt.DB]() {
		f((*bbolt.DB)(db.UnsafePointer()))
	}
}

// scan verifies the whole log at startup, and loads the metadata of its entries. No entry may be
// missing or corrupted, terms must not decrease, and the stored term must be at least the last entry's.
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
			return fmt.Errorf("%w: log entry %d is of term %d, the previous one of term %d",
				ErrDamaged, i, entry.Term, term)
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

// Reconcile checks the log against the state machine's checkpoint, which ends at the given index and
// term. It deletes a log that an installed snapshot has superseded, and returns ErrDamaged if entries
// after the checkpoint are missing.
func (s *Store) Reconcile(index, term uint64) error {
	s.SetSnapshot(index, term)
	first, last := s.log.first, s.log.last
	switch applied := s.Committed().Index; {
	case applied > max(last, index):
		return fmt.Errorf("%w: log entry %d was applied, but the log ends at %d and the state at %d",
			ErrDamaged, applied, last, index)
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
	// Raft installed a snapshot, and the process exited before Raft had emptied the log.
	return s.log.DeleteRange(first, last)
}

// SetSnapshot tells the log which entry the state machine's newest snapshot ends with.
func (s *Store) SetSnapshot(index, term uint64) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	// This is only a placeholder. Its invalid checksum keeps followers from storing it, should it be sent.
	s.log.snapshot = raft.Log{Index: index, Term: term, Type: raft.LogNoop, Extensions: []byte{0}}
}

// ResetUnusedTerm resets the stored term if there is no log and no vote, so that an interrupted bootstrap
// can be repeated. That is safe, because a term alone promises nothing.
func (s *Store) ResetUnusedTerm() error {
	if s.log.last != 0 || s.stable.voted {
		return nil
	}
	return s.stable.SetUint64([]byte(keyTerm), 0)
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

// Attach turns on fail-stop behavior: from now on, a disk error calls Config.Fatal and terminates the
// calling goroutine. It must be called before Raft gets the store.
func (s *Store) Attach() { s.failStop.attached.Store(true) }

// SetLeads sets the function that reports whether this node is the leader, whose entries are synced in
// the background. It is called from Raft's main goroutine.
func (s *Store) SetLeads(leads func() bool) { s.log.leads.Store(&leads) }

// EntryID returns the ID of a log entry, or the zero ID if the entry is not in the log. It reads no
// file.
func (s *Store) EntryID(index uint64) EntryID { return s.log.id(index) }

// EntriesWithin returns how many of the newest log entries fit into limit bytes, but at least 1.
func (s *Store) EntriesWithin(limit int) (entries uint64) { return s.log.entriesWithin(limit) }

// Durable returns the commit index, capped at the index of the last entry that is on disk.
func (s *Store) Durable(commit uint64) uint64 { return s.log.durable(commit) }

// Close closes the files. Raft must have been shut down.
func (s *Store) Close() error {
	return errors.Join(s.log.close(), s.log.bolt.Close(), s.committed.close())
}
