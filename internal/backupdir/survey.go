package backupdir

import (
	"errors"
	"fmt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

var errNoBase = errors.New("a backup that it is based on is missing or damaged")

// findings is the result of reading backups in full.
type findings struct {
	faults map[string]error         // by path: why a backup cannot be restored
	files  map[string][]parley.File // by path: see [fsm.FilesOfBackup]
}

// survey verifies the checksums and bases of backups, which must be sorted oldest first.
func survey(backups []backup) findings {
	found := findings{faults: make(map[string]error), files: make(map[string][]parley.File)}
	restorable := make(map[[32]byte]bool) // by checksum
	for _, b := range backups {
		s, files, err := fsm.FilesOfBackup(b.path)
		found.files[b.path] = files
		switch {
		case err != nil:
			found.faults[b.path] = err
		case !s.IsFull() && !restorable[s.Head.Base]:
			found.faults[b.path] = fmt.Errorf("%s: %w", b.path, errNoBase)
		default:
			restorable[s.Sum] = true
		}
	}
	return found
}

// summarize returns an error that counts those of the backups that cannot be restored, or nil.
func (f findings) summarize(backups []backup) error {
	var faults []error
	for _, b := range backups {
		if err := f.faults[b.path]; err != nil {
			faults = append(faults, err)
		}
	}
	if len(faults) == 0 {
		return nil
	}
	return fmt.Errorf("%d of %d backups cannot be restored, such as %w", len(faults), len(backups), faults[0])
}

// CheckAll verifies the checksums and bases of all backups in dir. The error says how many cannot be
// restored, and why not the oldest of them.
func CheckAll(dir string) error {
	backups, err := list(dir)
	if err != nil {
		return err
	}
	return survey(backups).summarize(backups)
}
