//go:build unix

package node

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/backupfile"
)

// TestRecoverKeepsOwner: root recovers the data of another user, and that user can open all files.
// The same must be true if the recovery is not confirmed. Without root, all files have one owner.
func TestRecoverKeepsOwner(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	must(t, c.leader(), parley.CreateUser{Name: "ann"})
	backup := filepath.Join(t.TempDir(), "backup")
	out, err := os.Create(backup)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(c.leader().Backup(deadline(t, patience), out, backupfile.Summary{}, nil), out.Close()); err != nil {
		t.Fatal(err)
	}
	c.stop("n1")
	owner := os.Geteuid()
	if owner == 0 {
		owner = 65532
	}
	each := func(dir string, f func(path string) error) {
		t.Helper()
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error { return errors.Join(err, f(path)) })
		if err != nil {
			t.Fatal(err)
		}
	}
	data, empty, no := filepath.Join(c.dir, "n1"), t.TempDir(), errors.New("no")
	for _, dir := range []string{data, empty} {
		each(dir, func(path string) error { return os.Lchown(path, owner, -1) })
	}
	for _, test := range []struct {
		cfg  RecoverConfig
		want error
	}{
		{RecoverConfig{Dir: data, Confirm: func(RecoveredData) error { return no }}, no},
		{RecoverConfig{Dir: data}, nil},
		{RecoverConfig{Dir: data, Backup: backupfile.Set{backup}}, nil},
		{RecoverConfig{Dir: empty, Backup: backupfile.Set{backup}}, nil},
	} {
		test.cfg.Name = "n1"
		if _, err := Recover(test.cfg); !errors.Is(err, test.want) {
			t.Fatal(err)
		}
		each(test.cfg.Dir, func(path string) error {
			info, err := os.Lstat(path)
			if err == nil && int(info.Sys().(*syscall.Stat_t).Uid) != owner {
				t.Errorf("%s belongs to user %d, not %d", path, info.Sys().(*syscall.Stat_t).Uid, owner)
			}
			return err
		})
	}
}
