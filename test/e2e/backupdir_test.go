package e2e

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/test/internal/harness"
)

// TestBackupDirectoryOutlivesLostFiles loses and damages files of messages, in the cluster and in the
// backup. Backups, verification, pruning, an export and a restore must all go on with the rest.
func TestBackupDirectoryOutlivesLostFiles(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1, harness.LongTimeoutFlags()...)
	n, dir := c.Nodes()[0], filepath.Join(t.TempDir(), "backup")
	harness.MustDo(t, harness.NewClient(t, n.Client).Session(), parley.CreateUser{Name: "ann"})
	ann := harness.NewClientWith(t, client.Config{Servers: c.Servers(), Credentials: client.Static(parley.Credentials{User: "ann"})})
	s := ann.Session()
	send := func(name string, content []byte) (parley.File, parley.MessageID) {
		t.Helper()
		f, err := ann.Upload(t.Context(), name, content)
		if err != nil {
			t.Fatal(err)
		}
		attributes := parley.MakeAttributes(map[string]string{parley.AttrFile: f.ID.String()})
		return f, harness.MustDo(t, s, parley.Send{From: "ann", To: "ann", Attributes: attributes}).Message
	}
	want := func(status int, stdout, stderr string, args ...string) {
		t.Helper()
		if args[0] == "admin" {
			args = append(args, "--admin-socket", harness.AdminSocket(n))
		}
		got, out, errs := harness.RunParley(t, args...)
		if got != status || !strings.Contains(out, stdout) || !strings.Contains(errs, stderr) || stderr == "" && errs != "" {
			t.Fatalf("%v: status %d, want %d with %q and %q\n%s%s", args, got, status, stdout, stderr, out, errs)
		}
	}
	backup, verify := []string{"admin", "backup", "--dir", dir}, []string{"backup", "verify", dir}

	content := bytes.Repeat([]byte("intact\n"), 1000)
	intact, _ := send("intact.txt", content)
	gone, _ := send("gone.txt", []byte("gone"))
	rotten, _ := send("rotten.txt", bytes.Repeat([]byte("x"), 3<<20)) // its damage shows after a part has been sent
	_, deleted := send("deleted.txt", []byte("deleted"))
	removeStoredFile(t, n.Data, gone)
	damageStoredFile(t, n.Data, rotten)
	want(0, "full backup", "the backup lacks 2 files", backup...)
	want(0, "it lacks 2 files", "", backup...)
	want(0, "complete: 2 files", "lacks 2 files", verify...)

	// A copy that the backup loses fails verify, until the next backup replaces it.
	removeStoredFile(t, dir, intact)
	want(1, "", "missing in", verify...)
	want(0, "incremental backup", "", backup...)
	damageStoredFile(t, dir, intact)
	want(1, "", "missing or damaged in", verify...)
	want(0, "incremental backup", "damaged files in", backup...)
	want(0, "complete: 2 files", "lacks 2 files", verify...)

	// A backup that was made by hand, or set aside, keeps its files.
	byHand := filepath.Join(dir, "by-hand")
	want(0, "", "", "admin", "backup", byHand, "--files", filepath.Join(dir, "files"))
	redaction := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindRedaction, parley.AttrRe: deleted.String()})
	harness.MustDo(t, s, parley.Send{From: "ann", To: "ann", Attributes: redaction})
	want(0, "expired backups deleted: 4, with 0 files", "", append(backup, "--keep", "0")...)
	aside := filepath.Join(dir, "old", "aside.parley")
	if err := errors.Join(os.Mkdir(filepath.Dir(aside), 0o700), os.Rename(byHand, aside)); err != nil {
		t.Fatal(err)
	}
	want(0, "expired backups deleted: 1, with 0 files", "", append(backup, "--keep", "0")...)
	if err := os.Remove(aside); err != nil {
		t.Fatal(err)
	}
	want(0, "expired backups deleted: 1, with 1 file (7 B)", "", append(backup, "--keep", "0")...)

	out := filepath.Join(t.TempDir(), "export")
	want(1, "/intact.txt", "the export lacks 2 files", "backup", "export", dir, "--user", "ann", "--files", out)
	exported, _ := os.ReadFile(filepath.Join(out, intact.ID.String(), "intact.txt"))
	if entries, _ := os.ReadDir(out); len(entries) != 1 || !bytes.Equal(exported, content) {
		t.Errorf("the export has %v, and %d of %d bytes of the intact file", entries, len(exported), len(content))
	}

	// The restored node has a new key, and still takes the directory for its cluster's.
	n.Kill()
	if err := os.RemoveAll(n.Data); err != nil {
		t.Fatal(err)
	}
	want(0, "is ready", "Missing or damaged: 2 files", "restore", dir, "--data", n.Data, "--name", n.Name)
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	harness.WaitReady(t, c)
	want(0, "full backup", "", backup...)
}

// findStoredFile returns the path of a file of a message, below a data directory or a directory of backups.
func findStoredFile(t *testing.T, dir string, f parley.File) (found string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) == f.ID.String()+"."+f.Hash.String() {
			found = path
		}
		return nil // a running node may delete other files meanwhile
	})
	if found == "" {
		t.Fatalf("%s lacks %v: %v", dir, f, err)
	}
	return found
}

func removeStoredFile(t *testing.T, dir string, f parley.File) {
	t.Helper()
	if err := os.Remove(findStoredFile(t, dir, f)); err != nil {
		t.Fatal(err)
	}
}

func damageStoredFile(t *testing.T, dir string, f parley.File) {
	t.Helper()
	path := findStoredFile(t, dir, f)
	b, err := os.ReadFile(path)
	if err == nil {
		b[f.Size/2] ^= 1
		err = os.WriteFile(path, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}
