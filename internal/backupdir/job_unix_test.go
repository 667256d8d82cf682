//go:build unix

package backupdir

import (
	"io"
	"testing"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/files"
)

func TestSecondRunAtOnceIsRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "aaaaaaaa")
	second := c.job
	c.job.Fetch = func(w io.Writer, base fsm.BackupSummary, filesDir string) (files.Amount, error) {
		_, err := second.Run()
		wantError(t, err, "is in use by another process")
		return second.Fetch(w, base, filesDir)
	}
	c.backUpAfter(0)
	c.want("1F")
}
