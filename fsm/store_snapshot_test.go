package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// TestRestoreIsCrashSafe checks that a received snapshot has no effect until Restore, and that a
// crash before then leaves no temporary file behind.
func TestRestoreIsCrashSafe(t *testing.T) {
	source := start(t, Config{})
	ls := newTestLog(t, source)
	for i := range 5 {
		ls.cmd(parley.CreateUser{Name: fmt.Sprintf("new%d", i)})
	}
	ls.checkpoint()
	f := start(t, Config{})
	newTestLog(t, f).cmd(parley.CreateUser{Name: "old"})
	before := mustDigest(t, f)

	meta, r, err := source.Snapshots().Open(checkpointID)
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	crash := func(want string) {
		t.Helper()
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(f.cfg.Dir)); err != nil {
			t.Fatal(err)
		}
		g := start(t, Config{Dir: dir})
		if got := mustDigest(t, g); got != want {
			t.Errorf("after a crash: %s, want %s", dump(t, g), want)
		}
		if left, _ := filepath.Glob(filepath.Join(dir, "*"+tempSuffix)); left != nil {
			t.Errorf("left behind: %v", left)
		}
		if err := g.Close(); err != nil {
			t.Fatal(err)
		}
	}
	// A snapshot whose transfer is interrupted, truncated or corrupted must not replace the state.
	sink, err := f.Snapshots().Create(1, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := sink.Write(data[:len(data)/2]); err != nil {
		t.Fatal(err)
	}
	crash(before)
	if err := sink.Cancel(); err != nil {
		t.Fatal(err)
	}
	for what, bad := range map[string][]byte{
		"cut":     data[:len(data)-1],
		"changed": bytes.ReplaceAll(data, []byte("new3"), []byte("new5")),
		"empty":   data[:5],
	} {
		sink, _ := f.Snapshots().Create(1, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, nil)
		if _, err := sink.Write(bad); err != nil {
			t.Fatal(err)
		}
		if err := sink.Close(); err == nil {
			t.Errorf("%s: accepted", what)
		}
		if left, _ := filepath.Glob(filepath.Join(f.cfg.Dir, "*"+tempSuffix)); left != nil {
			t.Errorf("%s: left behind: %v", what, left)
		}
	}
	id := receive(t, f, meta, strings.NewReader(string(data)))
	crash(before)
	_, r, err = f.Snapshots().Open(id)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Restore(r); err != nil {
		t.Fatal(err)
	}
	crash(mustDigest(t, source))

	// Receiving the same snapshot again, now older than the state, must change nothing.
	newTestLog(t, f).cmd(parley.CreateUser{Name: "newest"})
	before = mustDigest(t, f)
	_, r, err = f.Snapshots().Open(receive(t, f, meta, strings.NewReader(string(data))))
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Restore(r); !errors.Is(err, errOldSnapshot) { // without an error, Raft would roll back to the snapshot
		t.Errorf("an older snapshot: %v", err)
	}
	if got := mustDigest(t, f); got != before {
		t.Error("an older snapshot replaced the state")
	}
	if left, _ := filepath.Glob(filepath.Join(f.cfg.Dir, "*"+tempSuffix)); left != nil {
		t.Errorf("left behind: %v", left)
	}
}

func TestNewNodeHasNoSnapshot(t *testing.T) {
	f := start(t, Config{})
	if list, err := f.Snapshots().List(); err != nil || len(list) != 0 {
		t.Errorf("%v %v", list, err)
	}
	newTestLog(t, f).cmd(parley.CreateUser{Name: "bob"})
	if list, err := f.Snapshots().List(); err != nil || len(list) != 0 {
		t.Errorf("before a checkpoint: %v %v", list, err)
	}
	if err := f.Checkpoint(t.Context()); err != nil {
		t.Fatal(err)
	}
	if list, err := f.Snapshots().List(); err != nil || len(list) != 1 || list[0].Index != 1 || list[0].Term != 1 {
		t.Errorf("%v %v", list, err)
	}
}

func TestOneProcessOnly(t *testing.T) {
	t.Parallel()
	f := start(t, Config{})
	if g, err := Open(Config{Dir: f.cfg.Dir}); err == nil {
		g.Close()
		t.Error("opened twice")
	}
}
