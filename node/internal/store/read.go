package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/disk"
)

// Read calls f with each entry of the log in a data directory, in order, and checks them. An entry
// is valid until f returns. The node must not be running.
//
// Read changes nothing in the directory. If the log is damaged, f gets the entries before the
// damage, and the error says where it is.
func Read(path string, f func(*raft.Log)) error {
	d := &Dir{path: path}
	if err := d.readIdentity(); err != nil {
		return err
	}
	if d.Fresh {
		return fmt.Errorf("%s does not hold a node's data: it has no %s", path, identityFile)
	}
	switch lock, err := disk.Lock(filepath.Join(path, lockName), os.O_RDONLY); {
	case err == nil:
		defer lock.Close()
	case !errors.Is(err, fs.ErrNotExist): // a copy of the directory may lack the lock file
		return err
	}
	return d.ReadLog(f)
}

// ReadLog is [Read] for a directory that is open, and whose store is not.
func (d *Dir) ReadLog(f func(*raft.Log)) error {
	return readLog(filepath.Join(d.dataPath(), stableFile), f)
}

// readLog reads the log in raft-boltdb's file and in the staging file.
func readLog(path string, f func(*raft.Log)) error {
	last := uint64(0)
	next := func(e *raft.Log) error {
		if last != 0 && e.Index != last+1 {
			return fmt.Errorf("%w: log entry %d follows entry %d", ErrDamaged, e.Index, last)
		}
		last = e.Index
		f(e)
		return nil
	}
	var stage stage
	var staged []*raft.Log
	var stageErr error
	err := walkFile(path, func(key, value []byte) error {
		if string(key) != keyStage {
			return nil
		}
		v, err := openValue(key, value)
		if err == nil {
			staged, _, stageErr = stage.read(stagePath(path), v)
		}
		return err
	}, func(_, value []byte) error {
		var e raft.Log
		if err := codec.NewDecoderBytes(value, new(codec.MsgpackHandle)).Decode(&e); err != nil {
			return fmt.Errorf("%w: the log entry after entry %d: %v", ErrDamaged, last, err)
		}
		if err := Verify(&e); err != nil {
			return err
		}
		stage.moved.markFound(&e)
		return next(&e)
	})
	if err == nil {
		err = stage.moved.checkComplete()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	for _, e := range staged {
		if e.Index <= last { // it was already read from raft-boltdb
			continue
		}
		if err := next(e); err != nil {
			return fmt.Errorf("%s: %w", stagePath(path), err)
		}
	}
	if stageErr != nil {
		return fmt.Errorf("%s: %w", stagePath(path), stageErr)
	}
	return nil
}
