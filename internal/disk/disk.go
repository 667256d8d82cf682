// Package disk has the helpers for durable storage that the Raft log and the state share: fsync,
// preallocation, page cache advice, and integrity checks for bbolt files.
package disk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
)

// ErrDamaged is in the chain of every error that says that stored bytes are not
// what was written.
var ErrDamaged = errors.New("stored data is damaged")

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

// CatchPanic calls a function that uses bbolt, and turns a panic into ErrDamaged.
// On damaged pages, bbolt panics or reads outside of its memory map.
func CatchPanic(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w\n%s", damaged("%v", r), debug.Stack())
		}
	}()
	return f()
}

// Rename renames a file within its directory, and fsyncs the directory so that a power loss cannot undo it.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return Sync(filepath.Dir(to))
}

// CheckReplaceable returns an error if path is a symbolic link. A [Rename] to it would replace only the link, so
// the old content would stay where the link points, and the new one might be on another disk.
func CheckReplaceable(path string) error {
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&os.ModeSymlink != 0 {
		return fmt.Errorf("%s is a symbolic link, whose target would keep the old content: "+
			"stop the node and move the file itself there, or link its whole directory instead", path)
	}
	return err
}

// Sync fsyncs a file or a directory.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
