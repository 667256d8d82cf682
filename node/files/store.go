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

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// store is a directory of files:
//
//	ID.HASH      a complete, fsynced file, in the format of format.go
//	ID.part      an incomplete upload
//	ID.copy      an incomplete copy from another store
//	ID.damaged   a quarantined file
//
// No file stays open while waiting for a client or another node, so slow peers cannot use up the
// file descriptors.
type store struct {
	dir    string
	sync   func(*os.File) error
	fatal  func(error)
	opened chan struct{} // semaphore for open files

	mu       sync.Mutex
	complete map[parley.FileID]parley.FileHash
	damaged  map[parley.FileID]bool
}

const (
	extPart    = "part"
	extCopy    = "copy"
	extDamaged = "damaged"
)

// maxOpen limits the open file descriptors, and with them the threads that block on the disk.
const maxOpen = 24

// newStore returns a store without touching the directory. It can read files before open is called.
func newStore(dir string) *store {
	return &store{
		dir: filepath.Clean(dir), sync: (*os.File).Sync, fatal: func(error) {}, opened: make(chan struct{}, maxOpen),
		complete: make(map[parley.FileID]parley.FileHash), damaged: make(map[parley.FileID]bool),
	}
}

// open creates the directory if necessary, indexes its files, and deletes the incomplete ones.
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
			s.complete[f.ID] = f.Hash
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

// withFile opens a file, calls f with it, and closes it again.
func (s *store) withFile(path string, flags int, f func(*os.File) error) error {
	s.opened <- struct{}{}
	defer func() { <-s.opened }()
	file, err := os.OpenFile(path, flags|syscall.O_NONBLOCK, 0o600) // O_NONBLOCK has no effect on files, but saves Go four system calls
	if err != nil {
		return err
	}
	return cmp.Or(f(file), file.Close())
}

// flush fsyncs a file or a directory. A failed fsync is fatal, because nobody knows what is on the disk
// afterwards (ADR 13). The exception is a full disk, where the caller discards the file.
func (s *store) flush(path string) error {
	return s.withFile(path, os.O_RDONLY, func(f *os.File) error {
		err := s.sync(f)
		if err != nil && !isFull(err) {
			s.fatal(err)
		}
		return err
	})
}

// flushPart fsyncs a large file that is still growing, and drops its first uncached bytes from the page
// cache, where they would evict the node's state. Reusing that memory is also a quarter faster.
func (s *store) flushPart(path string, uncached int64) error {
	if err := s.flush(path); err != nil || uncached <= 0 {
		return err
	}
	return s.withFile(path, os.O_RDONLY, func(f *os.File) error {
		disk.Uncache(f, uncached)
		return nil
	})
}

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// writeAt writes b at an offset. Only a write at offset 0 creates the file, so a file that was deleted in
// the meantime does not come back with a hole.
func (s *store) writeAt(path string, b []byte, at int64) error {
	flags := os.O_WRONLY
	if at == 0 {
		flags |= os.O_CREATE
	}
	return s.withFile(path, flags, func(f *os.File) error {
		_, err := f.WriteAt(b, at)
		return err
	})
}

// readAt fills b. A file that is too short for that is damaged.
func (s *store) readAt(path string, b []byte, at int64) error {
	return s.withFile(path, os.O_RDONLY, func(f *os.File) error {
		_, err := f.ReadAt(b, at)
		if err == io.EOF {
			return fmt.Errorf("%w: %s is too short", disk.ErrDamaged, path)
		}
		return err
	})
}

// commit durably renames a temporary file to its final name. Only then does this node report that it has
// the file.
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
	s.complete[f.ID] = f.Hash
	s.removeDamaged(f.ID)
	return nil
}

// find returns the ID and the hash of a complete file.
func (s *store) find(id parley.FileID) (parley.File, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	hash, ok := s.complete[id]
	return parley.File{ID: id, Hash: hash}, ok
}

func (s *store) has(id parley.FileID) bool {
	_, ok := s.find(id)
	return ok
}

// list returns the IDs of the complete and the quarantined files.
func (s *store) list() []parley.FileID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.AppendSeq(slices.Collect(maps.Keys(s.complete)), maps.Keys(s.damaged))
}

// remove deletes a file. It needs no fsync: if a power loss brings the file back, it is deleted again.
func (s *store) remove(id parley.FileID) error {
	s.mu.Lock()
	hash, ok := s.complete[id]
	delete(s.complete, id)
	s.removeDamaged(id)
	s.mu.Unlock()
	if !ok {
		return nil
	}
	return os.Remove(s.path(id, hash.String()))
}

// removeDamaged deletes the quarantined copy of a file, if there is one. mu is held.
func (s *store) removeDamaged(id parley.FileID) {
	if s.damaged[id] {
		delete(s.damaged, id)
		_ = os.Remove(s.path(id, extDamaged)) // the next start finds it again
	}
}

// quarantine sets a complete file aside if err, from reading it, shows that it is damaged or gone. It
// reports whether it did.
func (s *store) quarantine(f parley.File, err error) bool {
	if !errors.Is(err, disk.ErrDamaged) && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.EIO) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.complete[f.ID] != f.Hash {
		return false
	}
	delete(s.complete, f.ID)
	s.damaged[f.ID] = true
	_ = os.Rename(s.pathOf(f), s.path(f.ID, extDamaged)) // if this fails, the new copy overwrites the file
	return true
}
