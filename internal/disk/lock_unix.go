//go:build unix

package disk

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// Lock opens a file with the flags of os.OpenFile, and takes an exclusive flock on it. The lock
// lasts until it is closed or the process exits. If somebody else holds it, Lock fails at
// once, and says that the file's directory is in use.
func Lock(path string, flags int) (io.Closer, error) {
	f, err := os.OpenFile(path, flags, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, fmt.Errorf("directory %s is in use by another process", filepath.Dir(path))
		}
		return nil, fmt.Errorf("cannot lock %s: %w", path, err)
	}
	return heldLock{f}, nil
}

type heldLock struct{ file *os.File }

// Close releases the lock. Closing the file would not be enough, because a child process that another
// goroutine is starting shares the lock until its exec.
func (l heldLock) Close() error {
	return errors.Join(syscall.Flock(int(l.file.Fd()), syscall.LOCK_UN), l.file.Close())
}
