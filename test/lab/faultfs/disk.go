// Package faultfs is an in-memory file system that simulates power loss and disk faults.
//
// A [Disk] holds each file twice: as processes see it, and as of its last fsync. After
// [Disk.PowerLoss], the synced data are left, and a random part of the rest: any sectors of
// unsynced writes, and any unsynced changes to directory entries. A Disk promises only what
// POSIX promises, so a synced file may have no name if its directory was not synced.
//
// A [Mount] makes a Disk available to other processes through FUSE, which needs Linux and root.
// It can freeze, fail and be slow.
package faultfs

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
)

// Sector is the number of bytes that a disk writes completely or not at all.
const Sector = 512

// Disk is a file system. It is safe for concurrent use.
type Disk struct {
	mu    sync.Mutex
	nodes map[uint64]*node
	next  uint64 // id of the next node

	recording bool
	record    []op
}

// root is the id of the root directory.
const root = 1

// node is a file, a directory or a socket.
type node struct {
	id  uint64
	typ typ

	// For a file: the content that processes see, the durable content, and the writes since the
	// last fsync.
	content, durable []byte
	unsynced         []op

	// For a directory: the entries that processes see, the durable entries, and the changes since
	// the last fsync.
	names, durableNames map[string]uint64
	unsyncedNames       []op
}

type typ uint8

const (
	file typ = iota
	directory
	socket
)

// kind is what an op does.
type kind uint8

const (
	opWrite    kind = iota // write data to the file node at off
	opTruncate             // set the length of the file node to off
	opMake                 // create the node to, as name in the directory node
	opRemove               // remove name from the directory node
	opRename               // move name in the directory node to toName in the directory to
	opSync                 // fsync the file or directory node
)

// op is one change to a Disk. Processes see it at once, but it is durable only after an fsync.
type op struct {
	kind   kind
	node   uint64
	off    int64
	data   []byte
	name   string
	to     uint64
	toName string
	typ    typ    // opMake: the type of the new node
	moved  uint64 // opRename: the node that is renamed
}

// New returns an empty disk.
func New() *Disk {
	d := &Disk{nodes: make(map[uint64]*node), next: root + 1}
	d.nodes[root] = newDir(root)
	return d
}

func newDir(id uint64) *node {
	return &node{id: id, typ: directory, names: make(map[string]uint64), durableNames: make(map[string]uint64)}
}

// do carries out a change. mu is held.
func (d *Disk) do(o op) {
	if d.recording {
		d.record = append(d.record, o)
	}
	n := d.nodes[o.node]
	switch o.kind {
	case opWrite, opTruncate:
		n.content = changed(n.content, o)
		n.unsynced = append(n.unsynced, o)
	case opMake:
		made := &node{id: o.to, typ: o.typ}
		if o.typ == directory {
			made = newDir(o.to)
		}
		d.nodes[o.to] = made
		d.next = max(d.next, o.to+1)
		n.names[o.name] = o.to
		n.unsyncedNames = append(n.unsyncedNames, o)
	case opRemove:
		delete(n.names, o.name)
		n.unsyncedNames = append(n.unsyncedNames, o)
	case opRename:
		to := d.nodes[o.to]
		delete(n.names, o.name)
		to.names[o.toName] = o.moved
		n.unsyncedNames = append(n.unsyncedNames, o)
		if to != n {
			to.unsyncedNames = append(to.unsyncedNames, o)
		}
	case opSync:
		d.sync(n)
	}
}

// changed applies a write or a truncation to the content b, and returns the result.
func changed(b []byte, o op) []byte {
	if o.kind == opTruncate {
		return resized(b, o.off)
	}
	if end := o.off + int64(len(o.data)); end > int64(len(b)) {
		b = resized(b, end)
	}
	copy(b[o.off:], o.data)
	return b
}

// resized truncates b to size bytes, or extends it with zeros.
func resized(b []byte, size int64) []byte {
	if old := int64(len(b)); size <= old {
		clear(b[size:]) // so that a later extension yields zeros
		return b[:size]
	}
	if size > int64(cap(b)) {
		return append(make([]byte, 0, size+size/4), b...)[:size]
	}
	return b[:size]
}

// sync makes a file's content, or a directory's entries, durable. mu is held.
func (d *Disk) sync(n *node) {
	for _, o := range n.unsynced {
		n.durable = changed(n.durable, o)
	}
	n.unsynced = nil
	for _, o := range n.unsyncedNames {
		d.persistName(n, o)
	}
	n.unsyncedNames = nil
}

// persistName applies o to the durable entries of directory n. Each half of a rename between two
// directories becomes durable when its own directory is synced. mu is held.
func (d *Disk) persistName(n *node, o op) {
	switch o.kind {
	case opMake:
		n.durableNames[o.name] = o.to
	case opRemove:
		delete(n.durableNames, o.name)
	case opRename:
		if o.node == n.id && n.durableNames[o.name] == o.moved {
			delete(n.durableNames, o.name)
		}
		if o.to == n.id {
			n.durableNames[o.toName] = o.moved
		}
	}
}

// Record starts recording all changes, for [Disk.Replay].
func (d *Disk) Record() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.recording = true
}

// Changes is the number of changes recorded so far.
func (d *Disk) Changes() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.record)
}

// A Replay goes through the changes that a disk has recorded since it was empty.
type Replay struct {
	ops  []op
	disk *Disk
	at   int
}

// Replay returns a replay of the recorded changes, positioned at the empty disk.
func (d *Disk) Replay() *Replay {
	d.mu.Lock()
	defer d.mu.Unlock()
	return &Replay{ops: slices.Clone(d.record), disk: New()}
}

// To advances the replay to just after change n, and returns the disk as it was then. It cannot
// go backwards.
func (r *Replay) To(n int) *Disk {
	for ; r.at < n; r.at++ {
		r.disk.do(r.ops[r.at])
	}
	return r.disk
}

// CopyTo writes all files, as processes see them, into a real directory. Runs of zeros become
// holes in sparse files.
func (d *Disk) CopyTo(dir string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.writeDir(d.nodes[root], dir)
}

func (d *Disk) writeDir(n *node, path string) error {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	for name, id := range n.names {
		path, n := filepath.Join(path, name), d.nodes[id]
		var err error
		switch n.typ {
		case directory:
			err = d.writeDir(n, path)
		case file:
			err = writeSparse(path, n.content)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func writeSparse(path string, b []byte) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	const part = 64 << 10
	var zeros [part]byte
	for off := 0; off < len(b); off += part {
		p := b[off:min(off+part, len(b))]
		if bytes.Equal(p, zeros[:len(p)]) {
			continue
		}
		if _, err := f.WriteAt(p, int64(off)); err != nil {
			return err
		}
	}
	return f.Truncate(int64(len(b)))
}

// lookup finds a node by the slash-separated path from the root. mu is held.
func (d *Disk) lookup(path string) (*node, error) {
	n := d.nodes[root]
	for part := range bytes.SplitSeq([]byte(path), []byte("/")) {
		if len(part) == 0 || string(part) == "." {
			continue
		}
		id, ok := n.names[string(part)]
		if !ok {
			return nil, fmt.Errorf("%s: %w", path, fs.ErrNotExist)
		}
		n = d.nodes[id]
	}
	return n, nil
}

// ReadFile returns a file's content as processes see it.
func (d *Disk) ReadFile(path string) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.lookup(path)
	if err != nil {
		return nil, err
	}
	if n.typ == directory {
		return nil, fmt.Errorf("%s: %w", path, syscall.EISDIR)
	}
	return slices.Clone(n.content), nil
}
