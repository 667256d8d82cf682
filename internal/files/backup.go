package files

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// The files of backups are in a directory like that of a node. No node may use a directory here.

// content returns the description of a file, and its bytes with the preview.
func (s *store) content(f parley.File) (parley.File, io.Reader, error) {
	f, err := s.describe(f)
	if errors.Is(err, fs.ErrNotExist) {
		err = errLost
	}
	return f, newReader(f, partSize, s.read), err
}

// Report says what has become of some files.
type Report struct {
	Whole   Amount
	Lost    Amount   // missing or damaged
	Damaged []string // their names in the directory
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

// List returns the files that a directory has. It makes the directory if it is missing.
func List(dir string) ([]parley.FileID, error) {
	s := newStore(dir)
	err := s.open()
	return slices.DeleteFunc(s.list(), func(id parley.FileID) bool {
		f, _ := s.find(id)
		_, err := s.describe(f)
		return err != nil
	}), err
}

// exported is a line of JSON before the bytes of a file. A lost one has none.
type exported struct {
	File parley.File `json:"file"`
	Lost bool        `json:"lost,omitempty"`
}

// Export writes named files for [Import], apart from those that the backup has.
func (k *Replicator) Export(ctx context.Context, w io.Writer, named []parley.File, has []parley.FileID) error {
	skip := make(map[parley.FileID]bool)
	for _, id := range has {
		skip[id] = true
	}
	lines := json.NewEncoder(w)
	for _, f := range named {
		if skip[f.ID] {
			continue
		}
		found, content, err := k.open(ctx, f.ID, partSize)
		switch {
		case errors.Is(err, errLost):
			err = lines.Encode(exported{f, true})
		case err == nil:
			if err = lines.Encode(exported{found, false}); err == nil {
				_, err = io.Copy(w, content)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Import stores what [Keeper.Export] writes.
func Import(dir string, from io.Reader) (r Report, err error) {
	for s, in := newStore(dir), bufio.NewReaderSize(from, maxJSON); ; {
		var e exported
		line, err := in.ReadSlice('\n')
		if err == io.EOF && len(line) == 0 {
			return r, nil
		}
		if err = cmp.Or(err, json.Unmarshal(line, &e)); err == nil && !e.Lost {
			err = s.add(e.File, in)
		}
		switch {
		case err != nil:
			return r, err
		case e.Lost:
			r.Lost.add(e.File)
		default:
			r.Whole.add(e.File)
		}
	}
}

// Copy copies those of the named files that a directory lacks, from another one.
func Copy(dir string, named []parley.File, from string) (r Report, err error) {
	s := newStore(dir)
	if err := s.open(); err != nil {
		return r, err
	}
	for _, f := range named {
		if _, err := s.describe(f); err == nil {
			r.Whole.add(f)
			continue
		}
		found, content, err := newStore(from).content(f)
		if err == nil {
			err = s.add(found, content)
		}
		if err := r.add(f, err); err != nil {
			return r, err
		}
	}
	return r, nil
}

// Link is Copy within the data of a node. It needs no space if the file system has hard links.
func Link(dir string, named []parley.File, from string) (Report, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return Report{}, err
	}
	to, source := newStore(dir), newStore(from)
	for _, f := range named {
		_ = os.Link(source.pathOf(f), to.pathOf(f)) // Copy does the rest, and syncs the directory
	}
	return Copy(dir, named, from)
}

// Verify reads every byte of the named files in a directory.
func Verify(dir string, named []parley.File) (r Report, err error) {
	for _, f := range named {
		_, content, err := newStore(dir).content(f)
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
