package disk

import (
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// ReleasePages takes the pages of a bbolt file out of the memory of this process. They stay in the kernel's
// cache. Otherwise, each page that was read once counts as memory of the node, up to the size of the file.
func ReleasePages(db *bbolt.DB) {
	CatchPanic(func() error { //nolint:errcheck // whoever needs the file reports its errors
		return db.View(func(tx *bbolt.Tx) error { // meanwhile, bbolt cannot map the file elsewhere
			unix.Syscall(unix.SYS_MADVISE, db.Info().Data, uintptr(tx.Size()), unix.MADV_DONTNEED)
			return nil
		})
	})
}
