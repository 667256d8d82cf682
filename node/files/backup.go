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
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// A backup stores its files in a directory with the same layout as a node's. The functions in this
// file that take a directory must not be given one that a running node manages.

// extLost ends the name of an empty marker, ID.lost, for a file that could not be backed up because no
// node had it. The marker distinguishes that from a copy that has disappeared from the backup.
const extLost = "lost"

func (s *store) isMarkedLost(id parley.FileID) bool {
	_, err := os.Stat(s.path(id, extLost))
	return err == nil
}

func (s *store) markLost(id parley.FileID) error {
	if err := s.writeAt(s.path(id, extLost), nil, 0); err != nil {
		return err
	}
	return s.flush(s.dir)
}

func (s *store) unmarkLost(id parley.FileID) error {
	if err := os.Remove(s.path(id, extLost)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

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
	Whole     Amount
	Lost      Amount   // missing or damaged
	KnownLost Amount   // the part of Lost that an earlier [Import] could get from no node
	Damaged   []string // file names of the damaged ones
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
// already contains. If ctx has recorded a stale read, a file that no reachable node has counts as lost.
func (r *Replicator) Export(ctx context.Context, w io.Writer, referenced []parley.File, has []parley.FileID) error {
	skip := make(map[parley.FileID]bool)
	for _, id := range has {
		skip[id] = true
	}
	stale := !parley.StaleReadsOf(ctx).AsOf().IsZero()
	isLost := func(err error) bool {
		return errors.Is(err, errLost) || stale && parley.CodeOf(err) == parley.CodeNoQuorum
	}
	lines := json.NewEncoder(w)
	for _, f := range referenced {
		if skip[f.ID] {
			continue
		}
		found, content, err := r.open(ctx, f.ID, partSize)
		switch {
		case isLost(err):
			err = lines.Encode(exported{f, true})
		case err == nil:
			if err = lines.Encode(exported{found, false}); err == nil {
				err = copyOrPad(w, content, isLost)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// copyOrPad copies a file to w. If isLost accepts an error that occurs halfway, zeros take the place
// of the rest. [Import] then rejects this file by its hash, and still gets the following ones.
// The hash does not cover the preview, so a file whose damage is only there is saved without a usable one.
func copyOrPad(w io.Writer, content *io.SectionReader, isLost func(error) bool) error {
	copied, err := io.Copy(w, content)
	if !isLost(err) {
		return err
	}
	zeros := make([]byte, blockSize)
	for rest := content.Size() - copied; rest > 0; rest -= blockSize {
		if _, err := w.Write(zeros[:min(rest, blockSize)]); err != nil {
			return err
		}
	}
	return nil
}

// Import stores the files from a stream that [Replicator.Export] has written. For a file that no node
// has, it stores a marker.
func Import(dir string, from io.Reader) (r Report, err error) {
	s := newStore(dir)
	if err := s.open(); err != nil { // so that a new copy replaces a quarantined one
		return r, err
	}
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
		case e.Lost, errors.Is(err, disk.ErrDamaged):
			r.Lost.add(e.File)
			if s.isMarkedLost(e.File.ID) {
				r.KnownLost.add(e.File)
			}
			err = s.markLost(e.File.ID)
		case err == nil:
			r.Whole.add(e.File)
			err = s.unmarkLost(e.File.ID)
		}
		if err != nil {
			return r, err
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
		err := Extract(io.Discard, dir, f)
		if errors.Is(err, errLost) && newStore(dir).isMarkedLost(f.ID) {
			r.KnownLost.add(f)
		}
		if err := r.add(f, err); err != nil {
			return r, err
		}
	}
	return r, nil
}

// Extract writes the file in dir that has the ID and hash of f to w, as it was sent. If the file is
// missing or damaged, [IsLost] is true for the error, and w may have received a part of it.
func Extract(w io.Writer, dir string, f parley.File) error {
	f, content, err := newStore(dir).content(f)
	if err != nil {
		return err
	}
	return checkHash(f, content, func(r io.Reader) error {
		if _, err := io.CopyN(w, r, f.Size); err != nil {
			return err
		}
		_, err := io.Copy(io.Discard, r) // the preview
		return err
	})
}

// IsLost reports whether err means that a file is missing or damaged.
func IsLost(err error) bool { return errors.Is(err, errLost) || errors.Is(err, disk.ErrDamaged) }

// Scrub reads the files in dir that were not modified before since, and renames the damaged ones to
// ID.damaged, so that the next [Import] replaces them. It returns their number. They are not deleted, because
// the cluster may not have them any more, and a read error may pass.
func Scrub(dir string, since time.Time) (damaged int, err error) {
	s := newStore(dir)
	if err := s.open(); err != nil {
		return 0, err
	}
	for _, id := range s.list() {
		f, _ := s.find(id)
		if info, err := os.Stat(s.pathOf(f)); err != nil || info.ModTime().Before(since) {
			continue
		}
		switch err := Extract(io.Discard, dir, f); {
		case s.quarantine(f, err):
			damaged++
		case err != nil:
			return damaged, err
		}
	}
	return damaged, nil
}

// Prune deletes all files from dir except the referenced ones.
func Prune(dir string, referenced []parley.File) (deleted Amount, err error) {
	s := newStore(dir)
	if err := s.open(); err != nil {
		return deleted, err
	}
	needed := make(map[parley.FileID]bool)
	for _, f := range referenced {
		delete(s.complete, f.ID)
		delete(s.damaged, f.ID)
		needed[f.ID] = true
	}
	for _, id := range s.list() {
		f, _ := s.find(id)
		f, _ = s.describe(f) // only for the size
		if err := s.remove(id); err != nil {
			return deleted, err
		}
		deleted.add(f)
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		var id parley.FileID
		name, isMarker := strings.CutSuffix(e.Name(), "."+extLost)
		if isMarker && id.UnmarshalText([]byte(name)) == nil && !needed[id] {
			err = errors.Join(err, s.unmarkLost(id))
		}
	}
	return deleted, err
}
