package backupdir

import (
	"errors"
	"fmt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/fsm/backupfile"
)

var errNoBase = errors.New("a backup that it is based on is missing or damaged")

// findings is the result of reading backups in full.
type findings struct {
	faults   map[string]error    // by path: why a backup cannot be restored
	contents map[string]contents // by path
}

// contents is what pruning must know about a backup.
type contents struct {
	path      string
	sum, base backupfile.Sum // base is zero for a full backup
	files     []parley.File  // see [fsm.FilesOfBackup]
}

// readContents reads a backup in full. After an error, the result has only the path.
func readContents(path string) (contents, error) {
	s, files, err := fsm.FilesOfBackup(path)
	if err != nil {
		return contents{path: path}, err
	}
	return contents{path, s.Sum, s.Head.Base, files}, nil
}

// survey verifies the checksums and bases of backups, which must be sorted oldest first.
func survey(backups []backup) findings {
	found := findings{faults: make(map[string]error), contents: make(map[string]contents)}
	restorable := map[backupfile.Sum]bool{{}: true} // a full backup needs no base
	for _, b := range backups {
		c, err := readContents(b.path)
		found.contents[b.path] = c
		switch {
		case err != nil:
			found.faults[b.path] = err
		case !restorable[c.base]:
			found.faults[b.path] = fmt.Errorf("%s: %w", b.path, errNoBase)
		default:
			restorable[c.sum] = true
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
