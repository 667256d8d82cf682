package fsm

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/test/lab/pages"
)

// Checkpoints between any two steps of a compaction must reach the new file, too.
func TestCompactKeepsConcurrentChanges(t *testing.T) {
	t.Parallel()
	h := generate(t, rand.New(rand.NewPCG(3, 3)), 400)
	plain := start(t, Config{})
	plain.ApplyBatch(h.logs)

	dir := t.TempDir()
	f, logs := start(t, Config{Dir: dir}), h.logs
	applySome := func(CompactProgress) error {
		n := min(15, len(logs))
		f.ApplyBatch(logs[:n])
		logs = logs[n:]
		return f.checkpoint()
	}
	for len(logs) > 0 {
		if err := f.Compact(t.Context(), applySome); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if got, want := mustDigest(t, start(t, Config{Dir: dir})), mustDigest(t, plain); got != want {
		t.Errorf("digest %s, want %s", got, want)
	}
}

// withDeletedText returns a state whose file has the word "secret" only in free pages.
func withDeletedText(t *testing.T) *testLog {
	l := newTestLog(t, start(t, Config{}))
	l.cmd(parley.CreateUser{Name: "ann"})
	last := l.cmd(parley.Send{To: "ann", Body: strings.Repeat("secret", 10_000)}).Message
	l.checkpoint()
	l.cmd(parley.Ack{User: "ann", UpTo: last})
	l.checkpoint()
	if !hasSecret(t, l.f) {
		t.Fatal("bbolt has not kept the text")
	}
	return l
}

func hasSecret(t *testing.T, f *FSM) bool {
	file, err := pages.Read(f.path)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.Contains(file, []byte("secret"))
}

func proceed(CompactProgress) error { return nil }

func TestCompactCopiesInBatches(t *testing.T) {
	t.Parallel()
	l := withDeletedText(t)
	var ids []parley.MessageID
	for range 3 * copyBytes / 60_000 {
		ids = append(ids, l.cmd(parley.Send{To: "ann", Body: strings.Repeat("x", 60_000)}).Message)
	}
	want := len(ids)
	// The acknowledgements overtake the copy, so they delete records on both sides of its position.
	err := l.f.Compact(t.Context(), func(p CompactProgress) error {
		if p.Copied > 10 && want == len(ids) {
			l.cmd(parley.Ack{User: "ann", UpTo: ids[len(ids)/2]})
			want -= len(ids)/2 + 1
		}
		return l.f.checkpoint()
	})
	if err != nil || hasSecret(t, l.f) {
		t.Fatalf("the text stays: %v", err)
	}
	if c, err := verify(l.f.path, l.f.cfg.Logger); err != nil || c.messages != uint64(want) || want == len(ids) {
		t.Errorf("want %d of %d messages: %v", want, len(ids), err)
	}
}

func TestCompactWaitsForTransfers(t *testing.T) {
	t.Parallel()
	l, follower := withDeletedText(t), start(t, Config{})
	meta, snapshot, err := l.f.Snapshots().Open(checkpointID)
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	before, received := l.f.FileSize(), false
	err = l.f.Compact(t.Context(), func(p CompactProgress) error {
		if p.Waiting && !received {
			receive(t, follower, meta, snapshot)
			received = true
			return snapshot.Close()
		}
		return nil
	})
	if err != nil || !received || hasSecret(t, l.f) || l.f.FileSize() >= before {
		t.Fatalf("waited: %v; the file had %d bytes, and has %d: %v", received, before, l.f.FileSize(), err)
	}
	if err := l.f.Backup(io.Discard, backupfile.Summary{}, time.Time{}, nil); err != nil {
		t.Errorf("backup of the new file: %v", err)
	}

	// The follower waits for its end of the transfer, and must not put its older copy in the snapshot's place.
	err = follower.Compact(t.Context(), func(p CompactProgress) error {
		if p.Waiting {
			return follower.Restore(nil)
		}
		return nil
	})
	if !errors.Is(err, ErrReplaced) || mustDigest(t, follower) != mustDigest(t, l.f) {
		t.Errorf("got %v, want ErrReplaced and the leader's state", err)
	}
}

func TestSnapshotUndoesCompact(t *testing.T) {
	t.Parallel()
	l, follower := withDeletedText(t), start(t, Config{})
	if err := follower.Compact(t.Context(), proceed); err != nil || !follower.IsCompacted() {
		t.Fatalf("not compacted: %v", err)
	}
	install(t, l.f, follower)
	if !hasSecret(t, follower) || follower.IsCompacted() {
		t.Errorf("has the text: %v; compacted: %v", hasSecret(t, follower), follower.IsCompacted())
	}
}

func TestFailedCompactLeavesOnlyTheOldFile(t *testing.T) {
	t.Parallel()
	l := withDeletedText(t)
	err := l.f.Compact(t.Context(), func(p CompactProgress) error {
		if p.Copied == 0 {
			return nil
		}
		l.f.rewrite.db.Close() // every write to it fails from now on, as on a full disk
		l.cmd(parley.Send{To: "ann", Body: "stays"})
		return l.f.checkpoint()
	})
	if entries, _ := os.ReadDir(l.f.cfg.Dir); err == nil || len(entries) != 1 || l.f.IsCompacted() {
		t.Errorf("the directory has %v: %v", entries, err)
	}
	if state := dump(t, l.f); !strings.Contains(state, "stays") {
		t.Errorf("the state is\n%s", state)
	}
}
