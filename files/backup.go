package files

import (
	"errors"
	"io"
	"io/fs"
	"os"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// The files of backups are in a directory like that of a node. No node may use a directory here.

// Source returns the description of a file, and its bytes with the preview. The error has
// [parley.CodeFileLost] if the source does not have the file.
type Source func(parley.File) (parley.File, io.Reader, error)

// In returns the files in a directory. They are checked while they are read.
func In(dir string) Source {
	s := newStore(dir)
	return func(f parley.File) (parley.File, io.Reader, error) {
		f, err := s.describe(f)
		if errors.Is(err, fs.ErrNotExist) {
			err = errLost
		}
		return f, newReader(f, partSize, s.read), err
	}
}

// Report says what has become of some files.
type Report struct {
	Whole  Amount `json:"whole"`
	Copied Amount `json:"copied"` // of the whole ones
	Lost   Amount `json:"lost"`   // the source does not have them, or they are damaged

	Damaged []string `json:"damaged,omitempty"` // the names of those in the directory
}

// add counts a file with the outcome of reading it. It returns errors that say nothing about the file.
func (r *Report) add(f parley.File, err error) error {
	switch {
	case err == nil:
		r.Whole.add(f)
	case errors.Is(err, disk.ErrDamaged):
		r.Damaged = append(r.Damaged, newStore("").pathOf(f))
		fallthrough
	case errors.Is(err, errLost):
		r.Lost.add(f)
	default:
		return err
	}
	return nil
}

// Copy copies those of the named files that a directory lacks.
func Copy(dir string, named []parley.File, from Source) (r Report, err error) {
	s := newStore(dir)
	if err := s.open(); err != nil {
		return r, err
	}
	for _, f := range named {
		if _, err := s.describe(f); err == nil {
			r.Whole.add(f)
			continue
		}
		found, content, err := from(f)
		if err == nil {
			err = s.add(found, content)
		}
		if err == nil {
			r.Copied.add(f)
		}
		if err := r.add(f, err); err != nil {
			return r, err
		}
	}
	return r, nil
}

// Link is Copy from another directory of the same node. It needs no space if the file system has hard links.
func Link(dir string, named []parley.File, from string) (Report, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return Report{}, err
	}
	to, source := newStore(dir), newStore(from)
	for _, f := range named {
		_ = os.Link(source.pathOf(f), to.pathOf(f)) // Copy does the rest, and syncs the directory
	}
	return Copy(dir, named, In(from))
}

// Verify reads every byte of the named files in a directory.
func Verify(dir string, named []parley.File) (r Report, err error) {
	for _, f := range named {
		_, content, err := In(dir)(f)
		if err == nil {
			err = checkHash(f, content, func(r io.Reader) error {
				_, err := io.Copy(io.Discard, r)
				return err
			})
		}
		if err := r.add(f, err); err != nil {
			return r, err
		}
	}
	return r, nil
}

// Prune deletes all but the named files from a directory.
func Prune(dir string, named []parley.File) (deleted Amount, err error) {
	s := newStore(dir)
	if err := s.open(); err != nil {
		return deleted, err
	}
	for _, f := range named {
		delete(s.whole, f.ID)
	}
	for _, id := range s.list() {
		f, _ := s.find(id)
		f, _ = s.describe(f) // only for the size
		if err := s.remove(id); err != nil {
			return deleted, err
		}
		deleted.add(f)
	}
	return deleted, nil
}
