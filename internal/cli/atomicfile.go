package cli

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/parley-chat/parley/internal/disk"
)

// WriteFileAtomic writes a file, which appears when it is complete.
func WriteFileAtomic(path string, write func(io.Writer) error) error {
	temp, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.part") // only for this user
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name()) // fails after the rename
	if err := errors.Join(write(temp), temp.Sync(), temp.Close()); err != nil {
		return err
	}
	return disk.Rename(temp.Name(), path)
}
