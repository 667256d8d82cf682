package backupfile

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/disk"
)

// Set lists the files of one full backup and of incremental backups that build on it, in any
// order. It represents the state in the newest of them.
type Set []string

// Walk verifies the backup files, and then calls visit with each record of the newest state, in
// the same order as [checkpoint.Walk]. It returns the summary of the newest backup.
//
// Before the first record, it calls accept with that backup's header, and stops if that returns an error.
func (c Set) Walk(accept func(Header) error, visit checkpoint.Visitor) (newest Summary, err error) {
	var heads []Header
	sums := make(map[Sum]bool)
	chunks := make(map[chunkID]*io.SectionReader)
	for _, path := range c {
		f, err := os.Open(path)
		if err != nil {
			return newest, err
		}
		defer f.Close()
		content, err := randomAccess(f)
		if err != nil {
			return newest, err
		}
		s, err := readBackup(content, func(c chunkHeader, offset int64) {
			chunks[c.ID] = io.NewSectionReader(content, offset, int64(c.Size))
		})
		if err != nil {
			return newest, fmt.Errorf("%s: %w", path, err)
		}
		heads = append(heads, s.Head)
		sums[s.Sum] = true
		if s.Head.Index >= newest.Head.Index {
			newest = s
		}
	}
	if err := c.checkBases(heads, sums); err != nil {
		return newest, err
	}
	if err := accept(newest.Head); err != nil {
		return newest, err
	}
	for _, id := range newest.chunkIDs() {
		if chunks[id] == nil {
			return newest, fmt.Errorf("%w: no backup has chunk %x", disk.ErrDamaged, id)
		}
		if err := walkChunk(chunks[id], visit); err != nil {
			return newest, err
		}
	}
	return newest, nil
}

// randomAccess returns a reader for all of a file. A pipe is read into memory, because a container that
// restores from stdin may have no place for temporary files.
func randomAccess(f *os.File) (*io.SectionReader, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Mode()&(os.ModeNamedPipe|os.ModeSocket) == 0 {
		return io.NewSectionReader(f, 0, info.Size()), nil
	}
	content, err := io.ReadAll(f)
	return io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content))), err
}

// checkBases checks that the set has the base of every incremental backup, and only one full
// backup. This detects both a missing file and one that belongs to another set.
func (c Set) checkBases(heads []Header, sums map[Sum]bool) error {
	full := ""
	for i, h := range heads {
		switch {
		case sums[h.Base]:
		case h.Base != Sum{}:
			return fmt.Errorf("%s is an incremental backup, and its base is missing (newest entry: %s): "+
				"name that file too, and all back to the full backup", c[i], h.formatBaseTime())
		case full != "":
			return fmt.Errorf("%s and %s are both full backups: name only one, and its incremental backups", full, c[i])
		default:
			full = c[i]
		}
	}
	return nil
}

// FindSet returns the backup in path and all that it is based on, the full one first. It looks
// for them in the same directory, under any name. It reads only the first and last bytes of files, so
// it does not detect all damage.
func FindSet(path string) (Set, error) {
	s, err := Peek(path)
	if err != nil {
		return nil, err
	}
	dir := filepath.Dir(path)
	unread, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	type candidate struct {
		Summary
		path string
	}
	candidates := make(map[Sum]candidate)
	set := Set{path}
	for !s.IsFull() {
		base, found := candidates[s.Head.Base]
		switch {
		case found:
			delete(candidates, base.Sum) // so that crafted files cannot form a cycle
			s = base.Summary
			set = append(set, base.path)
		case len(unread) == 0:
			return nil, fmt.Errorf("%s is an incremental backup, and its base (newest entry: %s) is not in %s, or damaged",
				set[len(set)-1], s.Head.formatBaseTime(), dir)
		default: // names usually sort by age, so the last ones are the likeliest
			other := filepath.Join(dir, unread[len(unread)-1].Name())
			unread = unread[:len(unread)-1]
			if summary, err := Peek(other); err == nil {
				candidates[summary.Sum] = candidate{summary, other}
			}
		}
	}
	slices.Reverse(set)
	return set, nil
}
