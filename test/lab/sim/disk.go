package sim

import (
	"bytes"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
)

// disk knows what a loss of power would leave of a directory. Of a file, that is the
// content at the last flush, and a random part of what was written later. Of a directory,
// that is the names at the last flush, and some of the later changes.
type disk struct {
	dir    string // with a separator at the end
	rng    *rand.Rand
	outage *outage

	base  map[uint64]file   // flushed content, by inode
	names map[string]uint64 // flushed names: inodes by path in dir

	after image // what is left after the outage
	lost  int   // number of files that have lost something
	err   error
}

// outage is a loss of power or an error of one or more disks.
type outage struct {
	disks   []*disk
	left    int           // fsyncs that still succeed before the outage begins
	refuse  syscall.Errno // error of all later flushes; 0 for a loss of power
	total   bool          // nothing that was not flushed survives, instead of a random part
	onBegin func()        // called when it begins, by any goroutine; may be nil
	over    atomic.Bool
}

// disks are the disks that are tracked. flush must be called before each flush.
type disks struct {
	mu  sync.Mutex
	all map[*disk]struct{}
	any atomic.Bool
}

// track begins to track disks. It is called while nobody writes to them.
func (ds *disks) track(some ...*disk) error {
	for _, d := range some {
		current, err := d.current()
		if err != nil {
			return err
		}
		d.names, d.base = current.names, current.files
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if ds.all == nil {
		ds.all = make(map[*disk]struct{})
	}
	for _, d := range some {
		ds.all[d] = struct{}{}
		d.outage.disks = append(d.outage.disks, d)
	}
	ds.any.Store(true)
	return nil
}

// finish begins the outage now if it has not begun yet, and no longer tracks the disks.
func (ds *disks) finish(some ...*disk) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, d := range some {
		d.outage.happen()
		delete(ds.all, d)
	}
	ds.any.Store(len(ds.all) > 0)
}

// flush is called before each flush of a file or directory. It returns the error of the flush.
func (ds *disks) flush(path string) syscall.Errno {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for d := range ds.all {
		if name, ok := strings.CutPrefix(path+string(filepath.Separator), d.dir); ok {
			return d.flush(filepath.Clean(name)) // "." is the directory itself
		}
	}
	return 0
}

func (d *disk) flush(name string) syscall.Errno {
	f := d.outage
	if f.left--; f.left < 0 {
		f.happen()
		return f.refuse
	}
	d.note(d.flushed(name))
	return 0
}

// happen begins the outage.
func (f *outage) happen() {
	if f.over.Swap(true) {
		return
	}
	if f.onBegin != nil {
		f.onBegin()
	}
	for _, d := range f.disks {
		d.lose()
	}
}

func (d *disk) over() bool { return d.outage.over.Load() }

// note keeps the first error.
func (d *disk) note(err error) {
	if d.err == nil {
		d.err = err
	}
}

// flushed records that a file, or the names in a directory, are on disk.
func (d *disk) flushed(name string) error {
	path := filepath.Join(d.dir, name)
	stat, err := os.Stat(path)
	switch {
	case err != nil:
		return ignoreMissing(err) // the file was unlinked
	case !stat.IsDir():
		d.base[inode(stat)], err = readFile(path)
		return ignoreMissing(err)
	}
	for known := range d.names {
		if filepath.Dir(known) == name {
			delete(d.names, known)
		}
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() {
			continue
		}
		info, err := e.Info()
		if err == nil {
			d.names[filepath.Join(name, e.Name())] = inode(info)
		} else if ignoreMissing(err) != nil { // another upload may rename its file meanwhile
			return err
		}
	}
	return nil
}

func ignoreMissing(err error) error {
	if os.IsNotExist(err) {
		return nil
	}
	return err
}

func inode(info fs.FileInfo) uint64 { return info.Sys().(*syscall.Stat_t).Ino }

// listing is a directory as processes see it.
type listing struct {
	names map[string]uint64
	files map[uint64]file
}

func (d *disk) current() (listing, error) {
	l := listing{make(map[string]uint64), make(map[uint64]file)}
	err := filepath.WalkDir(d.dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return ignoreMissing(err)
		}
		name, err := filepath.Rel(d.dir, path)
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return ignoreMissing(err)
		}
		f, err := readFile(path)
		if err != nil {
			return ignoreMissing(err)
		}
		l.names[name], l.files[inode(info)] = inode(info), f
		return nil
	})
	return l, err
}

// lose picks at random which unsynced changes survive the outage, and stores the result in d.after.
func (d *disk) lose() {
	now, err := d.current()
	d.note(err)
	d.after = make(image)
	if d.outage.total {
		for name, was := range d.names {
			d.after[name] = d.base[was]
		}
		return
	}
	for name, was := range d.names {
		// A rename is atomic: a name that it has replaced has its old file or the new one, and never none.
		if _, ok := now.names[name]; ok || d.rng.IntN(2) == 0 {
			d.after[name] = d.torn(was, now)
		}
	}
	for name, is := range now.names {
		if was, ok := d.names[name]; (!ok || was != is) && d.rng.IntN(2) == 0 {
			d.after[name] = d.torn(is, now)
		}
	}
}

// torn returns a file as after torn writes: its synced content, and a random part of the sectors
// that were written since.
func (d *disk) torn(inode uint64, now listing) file {
	was, is := d.base[inode], now.files[inode]
	if is.blocks == nil || was.equal(is) {
		return was // unchanged, or it has no name, so it cannot be read
	}
	f := file{size: was.size, blocks: make(map[int64][]byte)}
	if d.rng.IntN(2) == 0 {
		f.size = is.size
	}
	arrived := d.some(was.differs(is))
	for _, at := range was.used(is) {
		if at >= f.size {
			continue
		}
		b := make([]byte, min(block, f.size-at))
		copy(b, was.blocks[at])
		for i := 0; i < len(b); i += sector {
			if arrived[at+int64(i)] {
				clear(b[i:min(i+sector, len(b))])
				copy(b[i:min(i+sector, len(b))], tail(is.blocks[at], i))
			}
		}
		f.blocks[at] = b
	}
	if !f.equal(is) {
		d.lost++
	}
	return f
}

// sector is the unit that a disk writes completely or not at all.
const sector = 512

// some chooses which of the written sectors are on disk: none, all, the first ones, or any.
func (d *disk) some(written []int64) map[int64]bool {
	arrived := make(map[int64]bool)
	how, first := d.rng.IntN(4), d.rng.IntN(len(written)+1)
	for i, at := range written {
		switch how {
		case 0:
		case 1:
			arrived[at] = true
		case 2:
			arrived[at] = i < first
		default:
			arrived[at] = d.rng.IntN(2) == 0
		}
	}
	return arrived
}

// used returns the positions of the blocks that are not empty in one of two files.
func (f file) used(g file) (at []int64) {
	all := maps.Clone(f.blocks)
	if all == nil {
		all = make(map[int64][]byte)
	}
	maps.Copy(all, g.blocks)
	return slices.Sorted(maps.Keys(all))
}

// differs returns the positions of the sectors in which two files differ.
func (f file) differs(g file) (at []int64) {
	for _, b := range f.used(g) {
		for i := 0; i < block; i += sector {
			x, y := head(tail(f.blocks[b], i)), head(tail(g.blocks[b], i))
			if !bytes.Equal(x, y) && !(isZero(x) && isZero(y)) {
				at = append(at, b+int64(i))
			}
		}
	}
	return at
}

// tail returns b from i on. head returns the first sector of b. An empty block is nil.
func tail(b []byte, i int) []byte { return b[min(i, len(b)):] }
func head(b []byte) []byte        { return b[:min(sector, len(b))] }

func isZero(b []byte) bool { return bytes.Equal(b, empty[:len(b)]) }
