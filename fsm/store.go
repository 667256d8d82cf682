package fsm

import (
	"errors"
	"fmt"
	"syscall"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/internal/disk"
)

// ErrDamaged is wrapped by every error that reports corrupt stored data.
var ErrDamaged = disk.ErrDamaged

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

// mapBytes is the address space reserved for bbolt's memory map, which costs no memory. If the
// file outgrows it, bbolt must remap and waits for all readers, including a snapshot that is being
// sent. That would stall checkpoints, and eventually all writes.
const mapBytes = 128 << 30

// minMapBytes is the smallest map that is tried where address space is short.
const minMapBytes = 512 << 20

// openDB opens a checkpoint file that has been verified.
func openDB(path string) (*bbolt.DB, error) {
	db, err := openMapped(path, mapBytes)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	disk.ReleasePages(db) // rebuilding the freelist has paged in the whole file
	return db, nil
}

// openMapped opens a bbolt file with a map of size bytes, or a smaller one if the process lacks the
// address space: under 'ulimit -v', in an emulator, or with the 39-bit addresses of some arm64 kernels.
func openMapped(path string, size int) (db *bbolt.DB, err error) {
	err = disk.CatchPanic(func() (err error) {
		db, err = bbolt.Open(path, 0o600, &bbolt.Options{
			Timeout:         time.Second, // how long to wait for the file lock if another process holds it
			NoFreelistSync:  true,        // cheaper commits; bbolt rebuilds the list when it opens the file
			FreelistType:    bbolt.FreelistMapType,
			InitialMmapSize: size,
			NoStatistics:    true,
		})
		return err
	})
	if errors.Is(err, syscall.ENOMEM) && size > minMapBytes {
		return openMapped(path, size/4)
	}
	return db, err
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
	db, err := openDB(tmp)
	if err != nil {
		return err
	}
	empty := newDelta(0)
	empty.limits, empty.version = firstLimits(), firstVersion
	err = db.Update(func(tx *bbolt.Tx) error {
		if err := createBuckets(tx); err != nil {
			return err
		}
		return empty.write(tx)
	})
	if err := errors.Join(err, db.Close()); err != nil {
		return fmt.Errorf("create %s: %w", path, err)
	}
	return disk.Rename(tmp, path)
}

func createBuckets(tx *bbolt.Tx) error {
	for _, b := range buckets {
		if _, err := tx.CreateBucket(b.name); err != nil {
			return err
		}
	}
	return nil
}

// tempSuffix ends the names of temporary files, which Open deletes after a crash.
const tempSuffix = ".tmp"
