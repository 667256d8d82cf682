package slowsync_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/lab/slowsync"
)

func newDisk(t *testing.T) *slowsync.Disk {
	t.Helper()
	d, err := slowsync.New()
	if errors.Is(err, slowsync.ErrUnavailable) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	})
	return d
}

// runSync runs sync(1) for a file on the disk, and kills it after the timeout.
func runSync(t *testing.T, d *slowsync.Disk, timeout time.Duration, flags ...string) error {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	argv := d.Command(append([]string{"sync", file}, flags...))
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stderr = os.Stderr
	return errors.Join(cmd.Run(), ctx.Err())
}

const delay = 500 * time.Millisecond

func TestFsyncAndFdatasyncWaitForTheDelay(t *testing.T) {
	t.Parallel()
	d := newDisk(t)
	d.SetDelay(delay)
	for call, flags := range map[string][]string{"fsync": nil, "fdatasync": {"--data"}} {
		began := time.Now()
		err := runSync(t, d, wait.Timeout, flags...)
		if took := time.Since(began); err != nil || took < delay {
			t.Errorf("%s took %v: %v", call, took, err)
		}
	}
}

func TestStalledProcessCanBeKilledAndStartedAgain(t *testing.T) {
	t.Parallel()
	d := newDisk(t)
	d.SetDelay(slowsync.Forever)
	if err := runSync(t, d, delay); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("stalled: %v", err)
	}
	d.SetDelay(0)
	if err := runSync(t, d, wait.Timeout); err != nil {
		t.Errorf("repaired: %v", err)
	}
}
