package store

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// Deleting a long log takes thousands of fsyncs, for which a node that is stopping cannot wait.
func TestCompactGivesUpWhileItDeletes(t *testing.T) {
	t.Parallel()
	const last = deleteStep + 100
	s, dir := stagedLog(t, 1, 0)
	appendEntries(t, s, 1, last)
	err := s.Compact(last, func() error {
		if first, _ := s.log.FirstIndex(); first > 1 {
			return context.Canceled
		}
		return nil
	})
	if err != context.Canceled {
		t.Errorf("got %v, want the error of the step", err)
	}
	ends(t, s, 1+deleteStep, last)
	image(t, s, dir).holds(t, 1+deleteStep, last)
}

func TestCompactKeepsConcurrentAppendsAndVotes(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), stableFile)
	s := open(t, path, true)
	term, last := uint64(50), uint64(300)
	vote(t, s, term, "n1")
	for i := range last { // fills both segments, and raft-boltdb
		if err := s.log.add([]*raft.Log{{Index: i + 1, Term: 1, Data: bytes.Repeat([]byte("secret"), 50)}}, false); err != nil {
			t.Fatal(err)
		}
	}
	appendEntries(t, s, last+1, last+10)
	keep := last + 1
	last += 10
	err := s.Compact(keep, func() error {
		term++
		vote(t, s, term, "n2")
		appendEntries(t, s, last+1, last+3)
		last += 3
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	ends(t, s, keep, last)
	for _, name := range []string{path, stagePath(path)} {
		if b, err := os.ReadFile(name); err != nil || bytes.Contains(b, []byte("secret")) {
			t.Errorf("%s still has the text: %v", name, err)
		}
	}

	appendEntries(t, s, last+1, last+200) // enough to be moved to the new file
	s.Close()
	s = open(t, path, false)
	defer s.Close()
	ends(t, s, keep, last+200)
	if got, err := s.stable.GetUint64([]byte(keyTerm)); got != term || s.Voted() != term {
		t.Errorf("term %d and a vote in term %d, want %d: %v", got, s.Voted(), term, err)
	}
}
