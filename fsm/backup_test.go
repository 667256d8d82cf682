package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/backupfile"
)

// TestBackup checks that a backup taken while the state changes restores to the same digest, and
// that any corruption of the backup file is detected.
func TestBackup(t *testing.T) {
	t.Parallel()
	file, _ := sampleCheckpoint(t)
	f, err := openFile(t, file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	want := mustDigest(t, f)
	l := newTestLog(t, f)
	var backup bytes.Buffer
	if err := f.Backup(writerFunc(func(p []byte) (int, error) {
		if backup.Len() == 0 {
			l.cmd(parley.CreateUser{Name: "later"})
			l.checkpoint()
		}
		return backup.Write(p)
	}), backupfile.Summary{}, time.Time{}, nil); err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(t.TempDir(), "backup")
	check := func(b []byte) (verified, copied error) {
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		to := filepath.Join(t.TempDir(), "state")
		info, verified := VerifyBackup(backupfile.Set{path}, func(parley.Message) {})
		if _, copied = RestoreBackup(backupfile.Set{path}, to); verified != nil || copied != nil {
			return verified, copied
		}
		if info.Users != 5 || !info.Time.Equal(epoch) {
			t.Errorf("%+v, want 5 users and the time %v", info, epoch)
		}
		if got := mustDigest(t, start(t, Config{Dir: to, CheckpointEvery: time.Hour})); got != want {
			t.Error("the copy has another digest")
		}
		return nil, nil
	}
	if verified, copied := check(backup.Bytes()); verified != nil || copied != nil {
		t.Fatal(verified, copied)
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range 200 {
		b := bytes.Clone(backup.Bytes())
		at := rng.IntN(len(b))
		switch i % 4 {
		case 0:
			b = b[:at]
		case 1:
			b = append(b, 0)
		default:
			b[at] ^= 1 << rng.IntN(8)
		}
		if verified, copied := check(b); !errors.Is(verified, ErrDamaged) || !errors.Is(copied, ErrDamaged) {
			t.Errorf("damage %d at byte %d: %v, %v", i, at, verified, copied)
		}
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// backUp writes an incremental backup on top of the last backup in set, or a full backup if set is
// empty. It returns the extended set, and the bytes of the new backup.
func backUp(l *testLog, set backupfile.Set) (backupfile.Set, []byte) {
	l.t.Helper()
	var since backupfile.Summary
	if len(set) > 0 {
		older, _ := os.ReadFile(set[len(set)-1])
		var err error
		if since, err = backupfile.Read(bytes.NewReader(older)); err != nil {
			l.t.Fatal(err)
		}
	}
	l.checkpoint()
	var b bytes.Buffer
	path := filepath.Join(l.t.TempDir(), "backup")
	if err := errors.Join(l.f.Backup(&b, since, time.Time{}, nil), os.WriteFile(path, b.Bytes(), 0o600)); err != nil {
		l.t.Fatal(err)
	}
	return append(slices.Clone(set), path), b.Bytes()
}

// TestIncrementalBackup checks that an incremental backup is small even if old records change, and
// that the backup set restores the whole state.
func TestIncrementalBackup(t *testing.T) {
	t.Parallel()
	l := newTestLog(t, start(t, Config{}))
	var ids []parley.MessageID
	for i := range 3000 {
		l.cmd(parley.CreateUser{Name: fmt.Sprint("u", i)})
		ids = append(ids, l.cmd(parley.Send{From: "u0", To: fmt.Sprint("u", i/100), Body: strings.Repeat("x", 1000)}).Message)
	}
	set, full := backUp(l, nil)
	if len(full) < restoreBytes {
		t.Fatalf("%d bytes are restored in one transaction", len(full))
	}
	redaction := parley.MakeAttributes(map[string]string{
		parley.AttrKind: parley.KindRedaction, parley.AttrRe: ids[1500].String(),
	})
	for _, c := range []parley.Command{
		parley.Send{To: "u7", Body: "new"}, parley.Ack{User: "u0", UpTo: ids[2]},
		parley.Send{From: "u0", To: "u15", Attributes: redaction}, parley.DeleteUser{Name: "u2000"},
	} {
		if r := l.cmd(c); r.Code != parley.CodeOK {
			t.Fatal(r)
		}
		var next []byte
		if set, next = backUp(l, set); len(next) > len(full)/50 {
			t.Errorf("after %+v, the backup has %d bytes, and the full one %d", c, len(next), len(full))
		}
	}
	dir := t.TempDir()
	if _, err := RestoreBackup(slices.Concat(set[2:], set[:2]), dir); err != nil {
		t.Fatal(err)
	}
	if mustDigest(t, start(t, Config{Dir: dir})) != mustDigest(t, l.f) {
		t.Error("the restored state has another digest")
	}

	other := newTestLog(t, start(t, Config{}))
	other.cmd(parley.CreateUser{Name: "ann"})
	foreign, _ := backUp(other, nil)
	for want, c := range map[string]backupfile.Set{
		set[1] + " is an incremental backup": set[1:],
		set[3] + " is an incremental backup": slices.Concat(set[:2], set[3:]),
		"are both full backups":              slices.Concat(set, foreign),
	} {
		if _, err := RestoreBackup(c, t.TempDir()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// TestBackupHasNothingDeleted checks that a backup does not contain deleted texts, although the
// free pages of the checkpoint file still do.
func TestBackupHasNothingDeleted(t *testing.T) {
	l := newTestLog(t, start(t, Config{}))
	l.cmd(parley.CreateUser{Name: "ann"})
	l.cmd(parley.Send{To: "ann", Body: "a secret"})
	_, before := backUp(l, nil)
	l.cmd(parley.DeleteUser{Name: "ann"})
	if _, after := backUp(l, nil); !bytes.Contains(before, []byte("a secret")) || bytes.Contains(after, []byte("a secret")) {
		t.Error("only the first backup must have the text")
	}
}

// TestBackupHasNoTicketKey checks that a backup omits the key that signs login tickets. With it,
// anybody who reads the backup could log in to the running cluster as any user.
func TestBackupHasNoTicketKey(t *testing.T) {
	const key = "the key for tickets"
	l := newTestLog(t, start(t, Config{}))
	var b Batch
	b.AddSetTicketKey(key)
	l.f.Apply(&raft.Log{Index: 1, Term: 1, Data: b.Encode(l.now)})
	set, backup := backUp(l, nil)
	if bytes.Contains(backup, []byte(key)) || l.f.TicketKey() != key {
		t.Error("only the node must have the key")
	}
	if _, err := VerifyBackup(set, func(parley.Message) {}); err != nil {
		t.Error(err)
	}
}
