//go:build unix

package disk

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestCloseReleasesALockThatAChildProcessShares(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	for range 2 {
		lock, err := Lock(path, os.O_CREATE|os.O_RDWR)
		if err != nil {
			t.Fatal(err)
		}
		shared, err := syscall.Dup(int(lock.(heldLock).file.Fd())) // as a fork does
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { os.NewFile(uintptr(shared), path).Close() })
		if err := lock.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
