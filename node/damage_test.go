package node

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// Any corruption of the data directory is detected at startup, and the error says what to do.
func TestDamagedData(t *testing.T) {
	marker := []byte("a text that is easily found in a file")
	stable := filepath.Join("group-0", "raft.db")
	entries := stable + ".stage"
	for _, damage := range []struct {
		name string
		do   func(t *testing.T, dir string)
	}{
		{"byte in the log", func(t *testing.T, dir string) { flip(t, filepath.Join(dir, entries), marker) }},
		{"vote", func(t *testing.T, dir string) { flip(t, filepath.Join(dir, stable), []byte("Vote")) }},
		{"term", func(t *testing.T, dir string) { flip(t, filepath.Join(dir, stable), []byte("CurrentTerm")) }},
		{"state", func(t *testing.T, dir string) { flip(t, largest(t, filepath.Join(dir, "group-0", "state")), marker) }},
		{"identity", func(t *testing.T, dir string) { flip(t, filepath.Join(dir, "node.json"), []byte(`"server": "`)) }},
		{"no log", func(t *testing.T, dir string) { remove(t, filepath.Join(dir, entries)) }},
		{"no vote", func(t *testing.T, dir string) { remove(t, filepath.Join(dir, stable)) }},
		{"no state", func(t *testing.T, dir string) { remove(t, filepath.Join(dir, "group-0", "state")) }},
		{"no identity", func(t *testing.T, dir string) { remove(t, filepath.Join(dir, "node.json")) }},
		{"log cut off", func(t *testing.T, dir string) {
			if err := os.Truncate(filepath.Join(dir, entries), 12<<10); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(damage.name, func(t *testing.T) { checkDamageIsDetected(t, string(marker), damage.do) })
	}
}

// checkDamageIsDetected corrupts a stopped node's data directory, and expects the next start to fail.
func checkDamageIsDetected(t *testing.T, text string, damage func(t *testing.T, dir string)) {
	c := newCluster(t, 1, nil)
	must(t, c.leader(), parley.CreateUser{Name: "anna"})
	must(t, c.leader(), parley.Send{To: "anna", Body: text})
	if err := c.nodes["n1"].fsm.Checkpoint(deadline(t, patience)); err != nil {
		t.Fatal(err)
	}
	c.stop("n1")
	damage(t, filepath.Join(c.dir, "n1"))
	n, err := Open(context.Background(), c.config("n1"))
	if err == nil {
		n.Shutdown(deadline(t, patience))
		t.Fatal("it was not found")
	}
	if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "--join") {
		t.Errorf("%v: want ErrDamaged and what to do", err)
	}
	t.Log(err)
}

// flip changes the byte after each occurrence of a text in a file.
func flip(t *testing.T, path string, text []byte) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for at := 0; ; found++ {
		i := bytes.Index(b[at:], text)
		if i < 0 {
			break
		}
		at += i + len(text)
		if at < len(b) {
			b[at] ^= 0x10
		}
	}
	if found == 0 {
		t.Fatalf("no %q in %s", text, path)
	}
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func largest(t *testing.T, dir string) (path string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	size := int64(-1)
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Size() > size {
			path, size = filepath.Join(dir, e.Name()), info.Size()
		}
	}
	return path
}

func remove(t *testing.T, path string) {
	t.Helper()
	if err := os.RemoveAll(path); err != nil {
		t.Fatal(err)
	}
}

// A node whose storage fails at run time stops and reports why. If it was the leader, it steps down.
func TestFailingDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, hasty)
	must(t, c.leader(), parley.CreateUser{Name: "anna"})
	leader := c.leader()
	if err := leader.store.Close(); err != nil { // every operation fails from now on
		t.Fatal(err)
	}
	_, err := parley.Do(deadline(t, patience), leader, parley.Request{Command: parley.CreateUser{Name: "bert"}})
	if err == nil {
		t.Error("a command was acknowledged by a node whose disk has failed")
	}
	select {
	case <-leader.Done():
	case <-deadline(t, patience).Done():
		t.Fatal("the node goes on")
	}
	if leader.Err() == nil {
		t.Error("no error")
	}
	must(t, c.leader(c.others(leader.cfg.Name)...), parley.CreateUser{Name: "carl"})
}
