package server

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/node"
)

// The ballast file reserves disk space in the data directory. If the disk is full at startup, the
// node deletes the file, which frees enough space for the newest log entries and the first
// checkpoints. The next start with enough free space creates it again.
const (
	ballastFile  = "ballast"
	ballastBytes = 64 << 20
)

// manageBallast deletes the ballast file if the disk is full, and makes one if there is space.
func (v *server) manageBallast() {
	dir := v.settings.Node.Dir
	free, size, err := disk.Space(dir)
	if err != nil { // the directory does not exist yet, or free space is unknown on this system
		return
	}
	path := filepath.Join(dir, ballastFile)
	_, statErr := os.Stat(path)
	switch {
	case statErr == nil && free < ballastBytes:
		v.log.Warn("the disk is full, deleting the ballast file to have space for the start: make space now",
			"free", free, "file", path)
		err = os.Remove(path)
	case errors.Is(statErr, os.ErrNotExist) && free > node.Reserve(size)+ballastBytes:
		err = createBallast(path)
	}
	if err != nil {
		v.log.Warn("cannot change the ballast file", "file", path, "error", err)
	}
}

func createBallast(path string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(disk.Allocate(f, ballastBytes), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
