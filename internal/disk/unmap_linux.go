package disk

import (
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// releaseStep is how much is released before other work gets the processor. A search maps hundreds of
// megabytes in a second, and messages would wait while all of them are released.
const releaseStep = 4 << 20

// ReleasePages takes the pages of a bbolt file out of the memory of this process. They stay in the kernel's
// cache. Otherwise, each page that was read once counts as memory of the node, up to the size of the file.
func ReleasePages(db *bbolt.DB) {
	CatchPanic(func() error { //nolint:errcheck // whoever needs the file reports its errors
		return db.View(func(tx *bbolt.Tx) error { // meanwhile, bbolt cannot map the file elsewhere
			for at := int64(0); at < tx.Size(); at += releaseStep {
				began := time.Now()
				unix.Syscall(unix.SYS_MADVISE, db.Info().Data+uintptr(at), uintptr(min(releaseStep, tx.Size()-at)), unix.MADV_DONTNEED)
				if took := time.Since(began); took > 50*time.Microsecond && at+releaseStep < tx.Size() {
					time.Sleep(min(took, time.Millisecond))
				}
			}
			return nil
		})
	})
}
