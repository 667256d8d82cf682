package store

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/wait"
)

// slowLeader opens a leader's log whose background writes are blocked until the test unlocks
// log.appending.
func slowLeader(t *testing.T) (s *Store, path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "log")
	s = open(t, path, true)
	vote(t, s, 40, "n1")
	appendEntries(t, s, 1, 10)
	s.SetLeads(func() bool { return true })
	s.log.appending.Lock()
	return s, path
}

// start runs f in a goroutine. running reports whether f is still blocked after a moment, and ended
// waits for it to return.
func start(f func()) (running func() bool, ended func(*testing.T)) {
	done := make(chan struct{})
	go func() { defer close(done); f() }()
	running = func() bool {
		select {
		case <-done:
			return false
		case <-time.After(20 * time.Millisecond):
			return true
		}
	}
	ended = func(t *testing.T) {
		t.Helper()
		wait.For(t, "it returns", done)
	}
	return running, ended
}

// On a leader, StoreLogs returns before commands are on disk. Until they are, they are neither applied
// nor reported as committed.
func TestLeaderSyncsLater(t *testing.T) {
	s, path := slowLeader(t)
	appendEntries(t, s, 11, 20)
	ends(t, s, 1, 20)
	for commit, want := range map[uint64]uint64{7: 7, 15: 10, 25: 10} {
		if got := s.Durable(commit); got != want {
			t.Errorf("Durable(%d) = %d, want %d", commit, got, want)
		}
	}
	if err := s.log.waitSynced(10); err != nil {
		t.Error(err)
	}
	running, ended := start(func() { s.log.waitSynced(11) })
	if !running() {
		t.Error("await(11) has returned")
	}
	s.log.appending.Unlock()
	ended(t)
	if err := errors.Join(s.log.waitSynced(20), s.Close()); err != nil {
		t.Fatal(err)
	}
	s = open(t, path, false)
	defer s.Close()
	ends(t, s, 1, 20)
}

// A new term, a configuration and a truncation wait until the previous entries are on disk.
func TestWhatWaitsForSync(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(*Store) error
		last uint64
	}{
		"term": {func(s *Store) error { return s.stable.SetUint64([]byte(keyTerm), 41) }, 20},
		"configuration": {func(s *Store) error {
			return s.log.StoreLog(&raft.Log{Index: 21, Term: 3, Type: raft.LogConfiguration})
		}, 21},
		"truncation": {func(s *Store) error { return s.log.DeleteRange(15, 20) }, 14},
	} {
		t.Run(name, func(t *testing.T) {
			s, _ := slowLeader(t)
			defer s.Close()
			appendEntries(t, s, 11, 20)
			var err error
			running, ended := start(func() { err = c.do(s) })
			if !running() {
				t.Error("it has not waited")
			}
			s.log.appending.Unlock()
			ended(t)
			if err != nil {
				t.Fatal(err)
			}
			if last, _ := s.log.LastIndex(); last != c.last || s.Durable(last) != last {
				t.Errorf("the log ends at %d, want %d; on disk are entries up to %d", last, c.last, s.Durable(last))
			}
		})
	}
}

// A follower's entries are on disk when StoreLogs returns.
func TestFollowerSyncsAtOnce(t *testing.T) {
	s, _ := slowLeader(t)
	defer s.Close()
	s.SetLeads(func() bool { return false })
	running, ended := start(func() { appendEntries(t, s, 11, 20) })
	if !running() {
		t.Error("StoreLogs has not waited")
	}
	s.log.appending.Unlock()
	ended(t)
	if got := s.Durable(20); got != 20 {
		t.Errorf("on disk are entries up to %d, want 20", got)
	}
}

// When the disk fails, no goroutine that waits for it continues.
func TestSyncFails(t *testing.T) {
	fatal := make(chan error, 1)
	s, err := Open(config(filepath.Join(t.TempDir(), "log"), true, func(err error) { fatal <- err }))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.log.stage.f.Close(); err != nil {
		t.Fatal(err)
	}
	s.Attach()
	s.SetLeads(func() bool { return true })
	returned := false
	_, ended := start(func() { // the failure terminates this goroutine
		if s.log.StoreLog(entry(1)) == nil {
			s.log.waitSynced(1)
		}
		returned = true
	})
	ended(t)
	if returned {
		t.Error("Await has returned")
	}
	if err := <-fatal; !errors.Is(err, os.ErrClosed) {
		t.Errorf("fatal: %v", err)
	}
	if got := s.Durable(1); got != 0 {
		t.Errorf("Durable(1) = %d", got)
	}
}

// Entries are read and compacted while a leader appends.
func TestLeaderUnderLoad(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	s := open(t, path, true)
	vote(t, s, 1000, "n1")
	s.SetLeads(func() bool { return true })
	const n = 3000
	applied := make(chan uint64, n)
	var wg sync.WaitGroup
	wg.Go(func() {
		defer close(applied)
		for i := uint64(1); i <= n; i += 3 {
			appendEntries(t, s, i, i+2)
			readAny(t, s, i+1)
			applied <- i
		}
	})
	wg.Go(func() {
		for i := range applied {
			if i%100 != 1 || i < 200 {
				continue
			}
			if err := errors.Join(s.log.waitSynced(i), s.log.DeleteRange(1, i-100)); err != nil {
				t.Error(err)
			}
			readAny(t, s, i-100)
		}
	})
	wg.Wait()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = open(t, path, false)
	defer s.Close()
	ends(t, s, s.log.first, n)
}

// readAny reads an entry that may have been deleted.
func readAny(t *testing.T, s *Store, index uint64) {
	t.Helper()
	var e raft.Log
	if err := s.log.GetLog(index, &e); !errors.Is(err, raft.ErrLogNotFound) && (err != nil || e.Index != index) {
		t.Errorf("entry %d: %v", index, err)
	}
}
