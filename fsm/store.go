package fsm

import (
	"errors"
	"fmt"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/disk"
)

// ErrDamaged is wrapped by every error that reports corrupt stored data.
var ErrDamaged = disk.ErrDamaged

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

// ReleasePages removes the checkpoint's memory-mapped pages from the process's resident memory.
// See [disk.ReleasePages].
func (f *FSM) ReleasePages() {
	f.mu.RLock()
	db := f.st.db
	f.mu.RUnlock()
	disk.ReleasePages(db)
}

// createDB creates an empty checkpoint atomically, by renaming a temporary file. A crash leaves
// either a complete file or none.
func createDB(path string) error {
	tmp := path + tempSuffix
	db, err := checkpoint.Open(tmp)
	if err != nil {
		return err
	}
	empty := newDelta(0)
	empty.limits, empty.version = firstLimits(), firstVersion
	err = db.Update(func(tx *bbolt.Tx) error {
		if err := checkpoint.CreateBuckets(tx); err != nil {
			return err
		}
		return empty.write(tx)
	})
	if err := errors.Join(err, db.Close()); err != nil {
		return fmt.Errorf("create %s: %w", path, err)
	}
	return disk.Rename(tmp, path)
}

// tempSuffix ends the names of temporary files, which Open deletes after a crash.
const tempSuffix = ".tmp"
