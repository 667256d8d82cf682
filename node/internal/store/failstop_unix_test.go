//go:build unix

package store

import (
	"os/exec"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
)

// A process that is paused during an operation must not blame the disk.
func TestPausedProcessIsNoHang(t *testing.T) {
	t.Parallel()
	s := &failStop{timeout: time.Second, fatal: func(err error) { t.Error(err) }}
	s.attached.Store(true)
	done := make(chan error, 1)
	go func() {
		done <- s.do("syncing", exec.Command("sh", "-c", "kill -STOP $PPID; sleep 1.5; kill -CONT $PPID").Run)
		close(done)
	}()
	if err := wait.For(t, "the operation ends", done); err != nil {
		t.Error(err)
	}
}
