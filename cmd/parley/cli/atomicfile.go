package cli

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/parley-chat/parley/internal/disk"
)

// WriteFileAtomic calls write with a temporary file, fsyncs that file and renames it to path. After
// an error, path is unchanged. Only the current user can read the file.
func WriteFileAtomic(path string, write func(io.Writer) error) error {
	temp, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.part") // mode 0600
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temp.Name()) }() // a no-op after a successful rename
	if err := errors.Join(write(temp), temp.Sync(), temp.Close()); err != nil {
		return err
	}
	return disk.Rename(temp.Name(), path)
}
