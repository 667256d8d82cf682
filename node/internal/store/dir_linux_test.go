package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/parley-chat/parley/internal/wait"
)

// newLinkedDir returns a data directory whose state directory is a symbolic link. That contains state.db,
// a link to it, and a dangling link.
func newLinkedDir(t *testing.T) *Dir {
	t.Helper()
	d, err := OpenDir(t.TempDir(), "n1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	err = errors.Join(
		os.Symlink(t.TempDir(), d.statePath()),
		os.WriteFile(filepath.Join(d.statePath(), "state.db"), nil, 0o600),
		os.Symlink("state.db", filepath.Join(d.statePath(), "linked")),
		os.Symlink("missing", filepath.Join(d.statePath(), "dangling")),
		os.WriteFile(filepath.Join(d.dataPath(), stableFile), nil, 0o600),
		d.Commit(),
	)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// failSyncOf returns a replacement for disk.Sync that fails for one path.
func failSyncOf(failing string, err error) func(string) error {
	return func(path string) error {
		if path == failing {
			return err
		}
		return nil
	}
}

func TestStartSyncsEachFileAndDirectory(t *testing.T) {
	t.Parallel()
	d := newLinkedDir(t)
	for _, path := range []string{
		d.path,
		d.dataPath(),
		filepath.Join(d.dataPath(), keyFile),
		filepath.Join(d.dataPath(), stableFile),
		d.statePath(),
		filepath.Join(d.statePath(), "state.db"),
		filepath.Join(d.statePath(), "linked"),
	} {
		if err := d.syncData(failSyncOf(path, syscall.EIO)); !errors.Is(err, syscall.EIO) {
			t.Errorf("%s is not synced, or its error is lost: %v", path, err)
		}
	}
}

func TestStartSkipsWhatIsMissingOrUnreadable(t *testing.T) {
	t.Parallel()
	d := newLinkedDir(t)
	sync := failSyncOf(filepath.Join(d.statePath(), "linked"), fs.ErrPermission)
	if err := d.syncData(sync); err != nil {
		t.Errorf("with a dangling link and an unreadable file: %v", err)
	}
	if err := errors.Join(os.Remove(d.statePath()), d.syncData(sync)); err != nil {
		t.Errorf("without a state directory: %v", err)
	}
}

func TestFailedSyncStopsAStartButNotARestore(t *testing.T) {
	t.Parallel()
	d := newLinkedDir(t)
	// The files of procfs are regular, but fsync fails for them with EINVAL.
	if err := errors.Join(os.Symlink("/proc/version", filepath.Join(d.statePath(), "bad")), d.Close()); err != nil {
		t.Fatal(err)
	}
	d, err := OpenDir(d.path, "n1")
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if _, err := d.OpenStore(Config{Timeout: wait.Timeout}); !errors.Is(err, syscall.EINVAL) {
		t.Fatalf("opening the old data: %v, want the error of fsync", err)
	}
	next, _, err := d.Replace()
	if err != nil {
		t.Fatal(err)
	}
	s, err := next.OpenStore(Config{Timeout: wait.Timeout})
	if err != nil {
		t.Fatalf("opening the new data: %v", err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}
