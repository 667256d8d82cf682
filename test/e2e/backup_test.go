package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/test/internal/harness"
)

// TestBackupCommands takes a full and an incremental backup of a running cluster, verifies the full
// one, and restores a new cluster from both.
func TestBackupCommands(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	s := harness.NewClient(t, c.Servers()...).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "ann"})
	harness.MustDo(t, s, parley.Send{To: "ann", Body: "kept"})
	harness.MustDo(t, s, parley.CreateRoom{Name: "#ops", By: "ann"})
	first := harness.MustDo(t, s, parley.Send{From: "ann", To: "#ops", Body: "0"}).Message
	editor := harness.NewClient(t, c.Servers()...)
	session, err := parley.Ask(t.Context(), editor, parley.OpenSession{})
	if err != nil {
		t.Fatal(err)
	}
	edit := func(seq uint64) parley.Request {
		re := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindEdit, parley.AttrRe: first.String()})
		send := parley.Send{From: "ann", To: "#ops", Body: fmt.Sprint(seq), Attributes: re}
		return parley.Request{Session: session.Session, Seq: seq, Command: send}
	}
	for _, seq := range []uint64{1, 2, 1} {
		harness.Eventually(t, func() error { _, err := parley.Do(t.Context(), editor, edit(seq)); return err })
	}
	dir := t.TempDir()
	file := filepath.Join(dir, "backup")
	rest := harness.OtherNodes(c, harness.Leader(t, c))
	harness.MustAdmin(t, rest[0], "admin", "backup", file)
	piped := harness.MustAdmin(t, rest[1], "admin", "backup", "-")
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("files after the backup: %v", files)
	}
	verify := func(file string) (status int, out string) {
		status, out, errs := harness.RunParley(t, "backup", "verify", file)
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

	backups := filepath.Join(dir, "backups")
	harness.MustAdmin(t, rest[0], "admin", "backup", "--dir", backups)
	harness.MustDo(t, s, parley.Send{To: "ann", Body: "later"})
	harness.MustAdmin(t, rest[1], "admin", "backup", "--dir", backups)

	n := rest[0]
	for _, other := range harness.OtherNodes(c, n) {
		other.Kill()
	}
	if status, _, errs := harness.RunAdmin(t, n, "admin", "backup", file); status != 3 {
		t.Errorf("a backup without a majority: status %d, %s", status, errs)
	}
	n.Kill()
	if err := os.RemoveAll(n.Data); err != nil {
		t.Fatal(err)
	}
	restore := func(backup string) (status int, out string) {
		status, out, errs := harness.RunParley(t, "restore", "--data", n.Data, "--name", n.Name, backup)
		return status, out + errs
	}
	if status, out := restore(cut); status != 1 || !strings.Contains(out, "the end of the backup is missing") {
		t.Errorf("restore without the end: status %d, %s", status, out)
	}
	const warning = "Passwords, invitations and tokens will be those of that time"
	if status, out := restore(backups); status != 0 || !strings.Contains(out, warning) || strings.Contains(out, "Single sign-on") {
		t.Fatalf("restore: status %d, %s", status, out)
	}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, func() error { return n.Ready(t.Context()) })
	r, err := harness.NewClient(t, n.Client).Get(t.Context(), parley.Inbox{User: "ann"})
	if err != nil || len(r.Messages) != 2 || r.Messages[0].Body != "kept" || r.Messages[1].Body != "later" {
		t.Errorf("after the restore: %+v, %v", r, err)
	}
	editor = harness.NewClient(t, n.Client)
	parley.Do(t.Context(), editor, edit(1)) // a late retry must have no effect
	harness.MustDo(t, editor.Session(), edit(3).Command)
	for asSent, want := range map[bool]string{true: "0123", false: "3"} {
		r, err := editor.Get(t.Context(), parley.History{Of: "#ops", By: "ann", AsSent: asSent})
		got := ""
		for _, m := range r.Messages {
			got += m.Body
		}
		if got != want {
			t.Errorf("texts of an edited message after the restore: %q, %v, want %q", got, err, want)
		}
	}
}
