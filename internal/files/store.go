package files

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// store is a directory with files:
//
//	ID.HASH      a whole file, which is synced; see format.go
//	ID.part      an upload that is not whole yet
//	ID.copy      a copy that is not whole yet
//	ID.damaged   a file that was set aside
//
// No file stays open while a client or another node is slow. Otherwise they could use up the descriptors.
type store struct {
	dir    string
	sync   func(*os.File) error
	fatal  func(error)
	opened chan struct{} // has a token for each open file

	mu      sync.Mutex
	whole   map[parley.FileID]parley.FileHash
	damaged map[parley.FileID]bool
}

const (
	extPart    = "part"
	extCopy    = "copy"
	extDamaged = "damaged"
)

// maxOpen limits descriptors, and threads that wait for the disk.
const maxOpen = 24

// newStore returns a store that can read, and has not changed the directory.
func newStore(dir string) *store {
	return &store{
		dir: filepath.Clean(dir), sync: (*os.File).Sync, fatal: func(error) {}, opened: make(chan struct{}, maxOpen),
		whole: make(map[parley.FileID]parley.FileHash), damaged: make(map[parley.FileID]bool),
	}
}

// open makes the directory, or finds the files in it. It deletes those that are not whole.
func (s *store) open() error {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		var f parley.File
		switch id, ext, _ := strings.Cut(e.Name(), "."); {
		case f.ID.UnmarshalText([]byte(id)) != nil:
		case f.Hash.UnmarshalText([]byte(ext)) == nil:
			s.whole[f.ID] = f.Hash
		case ext == extDamaged:
			s.damaged[f.ID] = true
		case ext == extPart, ext == extCopy:
			err = errors.Join(err, os.Remove(s.path(f.ID, ext)))
		}
	}
	// The previous process may have been killed after a rename, which a power loss would still undo.
	return errors.Join(err, s.flush(s.dir), s.flush(filepath.Dir(s.dir)))
}

func (s *store) path(id parley.FileID, ext string) string {
	return filepath.Join(s.dir, id.String()+"."+ext)
}

func (s *store) pathOf(f parley.File) string { return s.path(f.ID, f.Hash.String()) }

// use calls f with an open file.
func (s *store) use(path string, flags int, f func(*os.File) error) error {
	s.opened <- struct{}{}
	defer func() { <-s.opened }()
	file, err := os.OpenFile(path, flags|syscall.O_NONBLOCK, 0o600) // changes nothing, but saves Go four system calls
	if err != nil {
		return err
	}
	return cmp.Or(f(file), file.Close())
}

// flush syncs a file or a directory. After an error, nobody knows what is on the disk (ADR 13). Only a full
// disk is harmless, because the caller gives the file up.
func (s *store) flush(path string) error {
	return s.use(path, os.O_RDONLY, func(f *os.File) error {
		err := s.sync(f)
		if err != nil && !isFull(err) {
			s.fatal(err)
		}
		return err
	})
}

// flushPart syncs a large file while it grows. Its first bytes leave the kernel's cache, where they would
// replace the state. To use the same memory again is also a quarter faster.
func (s *store) flushPart(path string, uncached int64) error {
	if err := s.flush(path); err != nil || uncached <= 0 {
		return err
	}
	return s.use(path, os.O_RDONLY, func(f *os.File) error {
		disk.Uncache(f, uncached)
		return nil
	})
}

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// writeAt writes a piece of a file. Only the first piece makes the file, so it has no holes.
func (s *store) writeAt(path string, b []byte, at int64) error {
	flags := os.O_WRONLY
	if at == 0 {
		flags |= os.O_CREATE
	}
	return s.use(path, flags, func(f *os.File) error {
		_, err := f.WriteAt(b, at)
		return err
	})
}

// readAt fills b. A file that is too short for that is damaged.
func (s *store) readAt(path string, b []byte, at int64) error {
	return s.use(path, os.O_RDONLY, func(f *os.File) error {
		_, err := f.ReadAt(b, at)
		if err == io.EOF {
			return fmt.Errorf("%w: %s is too short", disk.ErrDamaged, path)
		}
		return err
	})
}

// commit makes a file whole. From then on, this node says that it has the file.
func (s *store) commit(temp string, f parley.File) error {
	if err := s.flush(temp); err != nil {
		return err
	}
	if err := os.Rename(temp, s.pathOf(f)); err != nil {
		return err
	}
	if err := s.flush(s.dir); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.whole[f.ID] = f.Hash
	s.removeDamaged(f.ID)
	return nil
}

// find returns the ID and the hash of a whole file.
func (s *store) find(id parley.FileID) (parley.File, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	hash, ok := s.whole[id]
	return parley.File{ID: id, Hash: hash}, ok
}

func (s *store) has(id parley.FileID) bool {
	_, ok := s.find(id)
	return ok
}

// list returns the whole files and the damaged ones.
func (s *store) list() []parley.FileID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.AppendSeq(slices.Collect(maps.Keys(s.whole)), maps.Keys(s.damaged))
}

// remove deletes a file. If a power loss undoes that, the file is deleted again.
func (s *store) remove(id parley.FileID) error {
	s.mu.Lock()
	hash, ok := s.whole[id]
	delete(s.whole, id)
	s.removeDamaged(id)
	s.mu.Unlock()
	if !ok {
		return nil
	}
	return os.Remove(s.path(id, hash.String()))
}

// removeDamaged deletes what was set aside of a file. mu is held.
func (s *store) removeDamaged(id parley.FileID) {
	if s.damaged[id] {
		delete(s.damaged, id)
		os.Remove(s.path(id, extDamaged))
	}
}

// setAside is called with the error of reading a file. It returns true if the file was whole, and is damaged.
func (s *store) setAside(f parley.File, err error) bool {
	if !errors.Is(err, disk.ErrDamaged) && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.EIO) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.whole[f.ID] != f.Hash {
		return false
	}
	delete(s.whole, f.ID)
	s.damaged[f.ID] = true
	_ = os.Rename(s.pathOf(f), s.path(f.ID, extDamaged)) // otherwise, the new copy replaces it
	return true
}
