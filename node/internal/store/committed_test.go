package store

import (
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// The file lags only while entries follow each other closely, and only until it is asked for.
func TestCommittedFileLagsBriefly(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := open(t, filepath.Join(dir, stableFile), true)
		defer s.Close()
		appendEntries(t, s, 1, 10)
		for i, step := range []struct {
			what string
			then func() error
			lags bool
		}{
			{"the first entry", func() error { return nil }, false},
			{"one right after it", func() error { return nil }, true},
			{"a moment later", func() error { time.Sleep(2 * writeEvery); return nil }, false},
			{"after a pause", func() error { return nil }, false},
			{"after WriteCommitted", s.WriteCommitted, false},
			{"after FlushCommitted", s.FlushCommitted, false},
			{"after closing", s.committed.close, false},
		} {
			index := uint64(i + 1)
			if err := errors.Join(s.Commit(EntryID{Index: index}), step.then()); err != nil {
				t.Fatal(err)
			}
			var restarted committed
			if err := errors.Join(restarted.open(dir, false), restarted.close()); err != nil {
				t.Fatal(err)
			}
			if got := restarted.entry.Load().Index; got < index != step.lags {
				t.Errorf("%s: entry %d is committed, and the file has %d", step.what, index, got)
			}
		}
	})
}
