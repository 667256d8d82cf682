package disk

import (
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// releaseStep is how many bytes ReleasePages releases before it lets other work run. A search maps
// hundreds of megabytes in a second, and releasing them all at once would delay messages.
const releaseStep = 4 << 20

// ReleasePages removes the mapped pages of a bbolt file from this process's resident set. They stay in the
// page cache. Otherwise every page that was ever read counts as the node's memory, up to the file's size.
func ReleasePages(db *bbolt.DB) {
	_ = CatchPanic(func() error { // whoever needs the file reports its errors
		return db.View(func(tx *bbolt.Tx) error { // the transaction keeps bbolt from remapping the file
			for at := int64(0); at < tx.Size(); at += releaseStep {
				began := time.Now()
				// This is only advice: if it fails, the pages stay mapped.
				_, _, _ = unix.Syscall(unix.SYS_MADVISE, db.Info().Data+uintptr(at), uintptr(min(releaseStep, tx.Size()-at)), unix.MADV_DONTNEED)
				if took := time.Since(began); took > 50*time.Microsecond && at+releaseStep < tx.Size() {
					time.Sleep(min(took, time.Millisecond))
				}
			}
			return nil
		})
	})
}
