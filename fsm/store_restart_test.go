package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// describeDirectory describes all mailboxes and the positions of their messages as text.
func describeDirectory(f *FSM) string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	var lines []string
	table := f.st.directory
	for _, block := range table.blocks {
		for i := range block.mailboxes {
			if box := &block.mailboxes[i]; box.keyLen != 0 {
				name, displayName := table.names(box)
				lines = append(lines, fmt.Sprintln(name, displayName, box.mailboxMeta, positionsOf(table, box)))
			}
		}
	}
	slices.Sort(lines)
	return fmt.Sprintln(lines, f.st.counts)
}

func positionsOf(t *directory, box *mailbox) (all []uint64) {
	for i := range int(box.count()) {
		all = append(all, t.position(box, i))
	}
	return all
}

// TestDirectoryIsRebuiltAfterRestart checks that the directory of mailboxes is the same after a
// restart as before, whenever checkpoints were written.
func TestDirectoryIsRebuiltAfterRestart(t *testing.T) {
	t.Parallel()
	for seed := range uint64(6) {
		rng := rand.New(rand.NewPCG(seed, 22))
		h := generate(t, rng, 400)
		dir := t.TempDir()
		f := start(t, Config{Dir: dir, CheckpointEvery: time.Hour})
		unread := uint64(0)
		for i := 0; i < len(h.logs); {
			n := min(1+rng.IntN(60), len(h.logs)-i)
			f.ApplyBatch(h.logs[i : i+n])
			i += n
			if rng.IntN(3) == 0 {
				if err := f.Checkpoint(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if rng.IntN(3) > 0 && i < len(h.logs) {
				continue
			}
			f.mu.Lock()
			// These counts are updated only when a checkpoint begins.
			f.st.counts.sessions, f.st.counts.nodes = uint64(len(f.st.sessions)), uint64(len(f.st.nodes))
			f.mu.Unlock()
			before := describeDirectory(f)
			unread = max(unread, f.st.messages)
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
			f = start(t, Config{Dir: dir, CheckpointEvery: time.Hour})
			if after := describeDirectory(f); after != before {
				t.Fatalf("seed %d: was\n%s\nis\n%s", seed, before, after)
			}
		}
		if unread < 15 {
			t.Errorf("seed %d: at most %d unread messages", seed, unread)
		}
	}
}

// TestRemovedMessagesLeaveNothing checks that messages disappear from the file and from memory when
// they are acknowledged or their user is deleted, whether they were in a delta or in the checkpoint.
func TestRemovedMessagesLeaveNothing(t *testing.T) {
	const messages = 2000
	for _, what := range []string{"ack", "delete"} {
		for _, where := range []string{"active", "older", "file"} {
			t.Run(what+"/"+where, func(t *testing.T) {
				f := start(t, Config{CheckpointEvery: time.Hour})
				l := newTestLog(t, f)
				l.cmd(parley.CreateUser{Name: "ann"})
				l.cmd(parley.CreateUser{Name: "bob"})
				var sent []parley.MessageID
				for range messages {
					sent = append(sent, l.cmd(parley.Send{From: "stranger", To: "bob", Body: "secret"}).Message)
				}
				l.cmd(parley.Send{From: "stranger", To: "ann", Body: "keep"})
				for range map[string]int{"active": 0, "older": 1, "file": 3}[where] {
					l.checkpoint()
					l.cmd(parley.DeleteUser{Name: "nobody"})
				}
				if what == "ack" {
					l.cmd(parley.Ack{User: "bob", UpTo: sent[messages-2]})
					l.cmd(parley.Ack{User: "bob", UpTo: sent[messages-1]})
				} else {
					l.cmd(parley.DeleteUser{Name: "bob"})
				}
				l.checkpoint()
				if err := f.st.db.View(func(tx *bbolt.Tx) error {
					return checkpoint.Mail.ForEach(tx, func(k, v []byte) error {
						if !strings.HasSuffix(string(v), "keep") {
							return fmt.Errorf("%x is left", k)
						}
						return nil
					})
				}); err != nil {
					t.Error(err)
				}
				if n := len(f.st.directory.queues); n != 0 {
					t.Errorf("%d queues of positions for an empty mailbox", n)
				}
				if f.st.messages != 1 {
					t.Errorf("%d unread messages", f.st.messages)
				}
			})
		}
	}
}

// TestOtherVersion checks that Open refuses a checkpoint whose format version it does not support.
func TestOtherVersion(t *testing.T) {
	for version, want := range map[byte]error{0: ErrDamaged, Version + 1: ErrVersion} {
		dir := t.TempDir()
		f := start(t, Config{Dir: dir})
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		db, err := checkpoint.Open(filepath.Join(dir, checkpointName))
		if err != nil {
			t.Fatal(err)
		}
		if err := db.Update(func(tx *bbolt.Tx) error {
			w := checkpoint.NewWriter(tx)
			w.Put(checkpoint.Meta, []byte(keyFormat), []byte{version})
			return w.Finish()
		}); err != nil {
			t.Fatal(err)
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
		_, err = Open(Config{Dir: dir})
		if !errors.Is(err, want) {
			t.Errorf("version %d: %v", version, err)
		}
	}
}

// BenchmarkOpen opens a state of a million users, each with three unread messages of 100 bytes.
func BenchmarkOpen(b *testing.B) {
	const users, messages = 1_000_000, 3
	dir := b.TempDir()
	w := newWorldAt(b, dir, users)
	for range users * messages / 256 {
		w.apply(w.entries(1, load{})[0])
	}
	if err := w.f.Close(); err != nil {
		b.Fatal(err)
	}
	info, err := os.Stat(w.f.path)
	if err != nil {
		b.Fatal(err)
	}
	b.SetBytes(info.Size())
	for b.Loop() {
		f, err := Open(Config{Dir: dir})
		if err != nil {
			b.Fatal(err)
		}
		b.StopTimer()
		if err := f.Close(); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
	}
}
