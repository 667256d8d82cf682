package test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley"
)

// TestBackupCommands makes a backup of a running cluster, and begins a new cluster with it.
func TestBackupCommands(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	s := newClient(t, c.Servers()...).Session()
	must(t, s, parley.CreateUser{Name: "ann"})
	must(t, s, parley.Send{To: "ann", Body: "kept"})
	dir := t.TempDir()
	file := filepath.Join(dir, "backup")
	rest := others(c, leader(t, c))
	wantAdmin(t, rest[0], "admin", "backup", file)
	piped := wantAdmin(t, rest[1], "admin", "backup", "-")
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("files after the backup: %v", files)
	}
	verify := func(file string) (status int, out string) {
		status, out, errs := parleyCmd(t, "backup", "verify", file)
		return status, out + errs
	}
	if status, out := verify(file); status != 0 || !strings.HasPrefix(out, "complete: 1 users") {
		t.Errorf("verify: status %d, %s", status, out)
	}
	cut := filepath.Join(dir, "cut")
	if err := os.WriteFile(cut, []byte(piped[:len(piped)-1]), 0o600); err != nil {
		t.Fatal(err)
	}
	if status, out := verify(cut); status != 1 || !strings.Contains(out, "the end of the backup is missing") {
		t.Errorf("verify without the end: status %d, %s", status, out)
	}

	must(t, s, parley.Send{To: "ann", Body: "later"})
	next := filepath.Join(dir, "next")
	wantAdmin(t, rest[1], "admin", "backup", "--since", file, next)

	n := rest[0]
	for _, other := range others(c, n) {
		other.Kill()
	}
	if status, _, errs := admin(t, n, "admin", "backup", file); status != 3 {
		t.Errorf("a backup without a majority: status %d, %s", status, errs)
	}
	n.Kill()
	if err := os.RemoveAll(n.Data); err != nil {
		t.Fatal(err)
	}
	restore := func(files ...string) (status int, out string) {
		status, out, errs := parleyCmd(t, append([]string{"restore", "--data", n.Data, "--name", n.Name}, files...)...)
		return status, out + errs
	}
	if status, out := restore(cut); status != 1 || !strings.Contains(out, "the end of the backup is missing") {
		t.Errorf("restore without the end: status %d, %s", status, out)
	}
	if status, out := restore(file, next); status != 0 || !strings.Contains(out, "Passwords, invitations and tokens will be those of that time") {
		t.Fatalf("restore: status %d, %s", status, out)
	}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error { return n.Ready(t.Context()) })
	r, err := newClient(t, n.Client).Get(t.Context(), parley.Inbox{User: "ann"})
	if err != nil || len(r.Messages) != 2 || r.Messages[0].Body != "kept" || r.Messages[1].Body != "later" {
		t.Errorf("after the restore: %+v, %v", r, err)
	}
}
