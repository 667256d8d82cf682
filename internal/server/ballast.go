package server

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/node"
)

// The spare file takes space in the data directory. If the disk is full at the start, the node
// deletes it. Then there is space for the newest log entries and for the first checkpoints, and the
// node can start. The next start with enough space makes a new one.
const (
	ballastFile  = "spare"
	ballastBytes = 64 << 20
)

// manageBallast deletes the spare file if the disk is full, and makes one if there is space.
func (v *server) manageBallast() {
	dir := v.settings.Node.Dir
	free, size, err := disk.Space(dir)
	if err != nil { // the directory is new, or this system does not tell
		return
	}
	path := filepath.Join(dir, ballastFile)
	_, missing := os.Stat(path)
	switch {
	case missing == nil && free < ballastBytes:
		v.log.Warn("the disk is full, deleting the spare file to have space for the start: make space now", "free", free, "file", path)
		err = os.Remove(path)
	case errors.Is(missing, os.ErrNotExist) && free > node.Reserve(size)+ballastBytes:
		err = createBallast(path)
	}
	if err != nil {
		v.log.Warn("cannot change the spare file", "file", path, "error", err)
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
