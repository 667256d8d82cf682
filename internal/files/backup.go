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

// A backup stores its files in a directory with the same layout as a node's. The functions in this
// file that take a directory must not be given one that a running node manages.

// content returns a file's metadata, and a reader for its bytes followed by its preview.
func (s *store) content(f parley.File) (parley.File, io.Reader, error) {
	f, err := s.describe(f)
	if errors.Is(err, fs.ErrNotExist) {
		err = errLost
	}
	return f, newReader(f, partSize, s.read), err
}

// Report summarizes how many of the files in a copy or verification were intact.
type Report struct {
	Whole   Amount
	Lost    Amount   // missing or damaged
	Damaged []string // file names of the damaged ones
}

// add records the outcome err of reading a file. It returns err if that means neither that the file
// is missing nor that it is damaged.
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

// List returns the IDs of the readable files in dir, which it creates if necessary.
func List(dir string) ([]parley.FileID, error) {
	s := newStore(dir)
	err := s.open()
	return slices.DeleteFunc(s.list(), func(id parley.FileID) bool {
		f, _ := s.find(id)
		_, err := s.describe(f)
		return err != nil
	}), err
}

// exported is the line of JSON that precedes each file in an export. No bytes follow a lost file.
type exported struct {
	File parley.File `json:"file"`
	Lost bool        `json:"lost,omitempty"`
}

// Export streams the referenced files to w for [Import]. It skips those in has, which the backup
// already contains.
func (r *Replicator) Export(ctx context.Context, w io.Writer, referenced []parley.File, has []parley.FileID) error {
	skip := make(map[parley.FileID]bool)
	for _, id := range has {
		skip[id] = true
	}
	lines := json.NewEncoder(w)
	for _, f := range referenced {
		if skip[f.ID] {
			continue
		}
		found, content, err := r.open(ctx, f.ID, partSize)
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

// Import stores the files from a stream that [Replicator.Export] has written.
func Import(dir string, from io.Reader) (r Report, err error) {
	s := newStore(dir)
	in := bufio.NewReaderSize(from, maxJSON)
	for {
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

// Copy copies the referenced files that dir lacks from the directory from.
func Copy(dir string, referenced []parley.File, from string) (r Report, err error) {
	s := newStore(dir)
	if err := s.open(); err != nil {
		return r, err
	}
	for _, f := range referenced {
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

// Link is like Copy, but uses hard links where the file system allows it, which needs no extra space.
func Link(dir string, referenced []parley.File, from string) (Report, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return Report{}, err
	}
	to, source := newStore(dir), newStore(from)
	for _, f := range referenced {
		_ = os.Link(source.pathOf(f), to.pathOf(f)) // Copy does the rest, and syncs the directory
	}
	return Copy(dir, referenced, from)
}

// Verify reads the referenced files in dir in full, and checks their checksums and hashes.
func Verify(dir string, referenced []parley.File) (r Report, err error) {
	for _, f := range referenced {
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

// Prune deletes all files from dir except the referenced ones.
func Prune(dir string, referenced []parley.File) (deleted Amount, err error) {
	s := newStore(dir)
	if err := s.open(); err != nil {
		return deleted, err
	}
	for _, f := range referenced {
		delete(s.complete, f.ID)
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
