package fsm

import (
	"errors"
	"fmt"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/internal/disk"
)

// ErrDamaged is in the chain of every error about stored data that is not what was
// written.
var ErrDamaged = disk.ErrDamaged

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

// mapBytes is the address space for the checkpoint file, which needs no memory. If the
// file grows beyond it, checkpoints wait for all readers, also for a snapshot that is
// being sent. Then everything else waits, too.
const mapBytes = 128 << 30

// openDB opens a checkpoint file that has been verified.
func openDB(path string) (db *bbolt.DB, err error) {
	err = disk.CatchPanic(func() (err error) {
		db, err = bbolt.Open(path, 0o600, &bbolt.Options{
			Timeout:         time.Second, // if another process has opened it
			NoFreelistSync:  true,        // cheaper commits; bbolt rebuilds the list when it opens the file
			FreelistType:    bbolt.FreelistMapType,
			InitialMmapSize: mapBytes,
			NoStatistics:    true,
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	disk.ReleasePages(db) // bbolt has looked at all of them
	return db, nil
}

// ReleasePages is [disk.ReleasePages] for the checkpoint.
func (f *FSM) ReleasePages() {
	f.mu.RLock()
	db := f.st.db
	f.mu.RUnlock()
	disk.ReleasePages(db)
}

// createDB creates an empty checkpoint as a temporary file and renames it. A crash leaves
// a complete file or none.
func createDB(path string) error {
	tmp := path + tempSuffix
	db, err := openDB(tmp)
	if err != nil {
		return err
	}
	empty := newDelta(0)
	empty.limits, empty.version = firstLimits(), firstVersion
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, b := range buckets {
			if _, err := tx.CreateBucket(b.name); err != nil {
				return err
			}
		}
		return empty.write(tx)
	})
	if err := errors.Join(err, db.Close()); err != nil {
		return fmt.Errorf("create %s: %w", path, err)
	}
	return disk.Rename(tmp, path)
}

// tempSuffix is the end of the names of temporary files.
const tempSuffix = ".tmp"
