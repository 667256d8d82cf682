//go:build unix

package backupdir

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/node/files"
)

func TestSecondRunAtOnceIsRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	second := c.job
	c.job.Fetch = func(w io.Writer, base backupfile.Summary, filesDir string) (files.Amount, error) {
		_, err := second.Run(t.Context())
		wantError(t, err, "is in use by another process")
		return second.Fetch(w, base, filesDir)
	}
	c.backUpAfter(0)
	c.want("1F")
}

// TestPlantedLinkIsNotFollowed matters because the job runs as root, and the directory may be another user's.
func TestPlantedLinkIsNotFollowed(t *testing.T) {
	t.Parallel()
	for name, link := range map[string]func(target, path string) error{"symbolic": os.Symlink, "hard": os.Link} {
		c := newCluster(t, "aaaaaaaa")
		victim := filepath.Join(t.TempDir(), "shadow")
		c.must(os.WriteFile(victim, []byte("precious"), 0o600))
		c.must(os.Mkdir(c.job.Dir, 0o700))
		c.must(link(victim, filepath.Join(c.job.Dir, partName)))
		c.backUpAfter(0)
		if got, _ := os.ReadFile(victim); string(got) != "precious" {
			t.Errorf("the target of a %s link has become %.20q", name, got)
		}
	}
}

func TestUnreadableBackupStopsPruning(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	c.backUpAfter(0)
	unreadable := filepath.Join(c.job.Dir, "by-hand.parley")
	c.must(os.Symlink(unreadable, unreadable)) // not even root can read this
	c.job.Keep = 0
	_, err := c.job.Run(t.Context())
	wantError(t, err, unreadable)
	c.want("1F 2F")
}
