package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/uuid"

	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/internal/trust"
)

// The layout of a data directory:
//
//	node.json               the node's name and server ID; written last, so that a
//	                        directory without it has never had a log
//	ballast                 the ballast file, see package server; may be missing
//	last-backup             its modification time is that of this node's newest backup; may be missing
//	lock                    locked while a process uses the directory
//	group-0/key             the node's private key, whose hash is its server ID
//	group-0/nodes           the nodes that it trusts; missing until it has formed or joined a cluster
//	group-0/raft.db         Raft's log, term and vote
//	group-0/raft.db.stage   the staging file, with the newest entries of the log
//	group-0/committed       identifies the newest entry that was applied
//	group-0/state/          the state machine's checkpoint
//	group-0/files/          attachments; the node copies missing ones from the others
//
// After Replace, node.json points to another subdirectory with the same layout as group-0. The old
// subdirectory stays, with a copy of its node.json inside.
//
// format is the version of this layout.
const format = 1

const (
	identityFile = "node.json"
	lockName     = "lock"
	firstData    = "group-0"

	laterDataPrefix = "data-" // followed by a UUID
)

// Dir is a node's data directory. It is locked against other processes until Close.
type Dir struct {
	path string
	lock io.Closer
	name string
	data string // the subdirectory with the log and the state, such as "group-0"

	Key    trust.Key // generated when the directory is first opened
	Server string    // the Raft server ID, which is the ID of Key
	Fresh  bool      // there was no identity file, so no node has ever run with this data
}

// identity is the content of node.json.
type identity struct {
	Format   int    `json:"format"`
	Name     string `json:"name"`
	Server   string `json:"server"`
	Data     string `json:"data"`
	Checksum string `json:"checksum"` // the CRC-32C of the other fields
}

func (id identity) sum() string {
	s := fmt.Sprintf("%d %q %q %q", id.Format, id.Name, id.Server, id.Data)
	return fmt.Sprintf("%08x", crc32.Checksum([]byte(s), castagnoli))
}

// OpenDir locks the data directory of the named node and reads its identity. It makes the
// directory if it is missing.
func OpenDir(path, name string) (*Dir, error) {
	d, err := lockDir(path)
	if err != nil {
		return nil, err
	}
	if err := d.readIdentity(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	switch {
	case d.Fresh:
		d.name, d.data = name, firstData
	case d.name != name:
		err := fmt.Errorf("data directory %s belongs to node %q, not %q", path, d.name, name)
		return nil, errors.Join(err, d.Close())
	}
	if err := makeDir(d.dataPath()); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	if err := d.loadKey(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func (d *Dir) dataPath() string  { return filepath.Join(d.path, d.data) }
func (d *Dir) statePath() string { return filepath.Join(d.dataPath(), "state") }

func lockDir(path string) (*Dir, error) {
	if err := makeDir(path); err != nil {
		return nil, err
	}
	lock, err := disk.Lock(filepath.Join(path, lockName), os.O_CREATE|os.O_RDWR)
	if err != nil {
		return nil, err
	}
	return &Dir{path: path, lock: lock}, nil
}

// readIdentity loads node.json. If that does not exist, it marks the directory as fresh.
func (d *Dir) readIdentity() error {
	path := filepath.Join(d.path, identityFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		d.Fresh = true
		return nil
	}
	if err != nil {
		return err
	}
	var id identity
	switch err := json.Unmarshal(b, &id); {
	case err != nil:
		return fmt.Errorf("%w: %s: %v", ErrDamaged, path, err)
	case id.Checksum != id.sum():
		return fmt.Errorf("%w: %s: checksum %s does not match", ErrDamaged, path, id.Checksum)
	case id.Format != format:
		return fmt.Errorf("%s has format %d, this binary knows format %d: use the version of Parley that wrote it",
			path, id.Format, format)
	}
	d.Server, d.name, d.data = id.Server, id.Name, id.Data
	return nil
}

// Commit atomically writes the identity file of a fresh directory. From then on, a missing log or
// state counts as corruption.
func (d *Dir) Commit() error {
	if !d.Fresh {
		return nil
	}
	if err := disk.Sync(d.dataPath()); err != nil { // make the state machine's new subdirectory durable first
		return err
	}
	id := identity{Format: format, Name: d.name, Server: d.Server, Data: d.data}
	id.Checksum = id.sum()
	b, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return err
	}
	return replaceFile(filepath.Join(d.path, identityFile), append(b, '\n'))
}

// OpenStore opens the log, term and vote. It sets cfg.Path and cfg.Fresh.
//
// First it fsyncs the log, the state and their directories. A process that dies between a write and its fsync
// leaves data that the next one can read, but that a power loss would still undo. Nothing may be built on that:
// a log entry would be in raft-boltdb but not in the staging file, and bbolt would overwrite pages that its
// last durable transaction needs. Package files does the same for the attachments.
func (d *Dir) OpenStore(cfg Config) (*Store, error) {
	if err := d.syncData(disk.Sync); err != nil {
		return nil, fmt.Errorf("cannot flush the node's data to its disk: %w", err)
	}
	cfg.Path, cfg.Fresh = filepath.Join(d.dataPath(), stableFile), d.Fresh
	return Open(cfg)
}

// syncData fsyncs the log, the state and their directories. sync is [disk.Sync], except in tests.
func (d *Dir) syncData(sync func(path string) error) error {
	return errors.Join(sync(d.path), syncFiles(d.dataPath(), sync), syncFiles(d.statePath(), sync))
}

// syncFiles fsyncs a directory and the files in it. It follows symbolic links. It skips what is missing or
// may not be read, because nothing can be built on that.
func syncFiles(dir string, sync func(path string) error) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return unlessUnreadable(err)
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		info, err := os.Stat(path)
		if err == nil && info.Mode().IsRegular() {
			err = sync(path)
		}
		if unlessUnreadable(err) != nil {
			return err
		}
	}
	return sync(dir)
}

func unlessUnreadable(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil
	}
	return err
}

// StatePath returns the directory of the state machine. It returns ErrDamaged if that is missing or
// empty, unless the data directory is fresh.
func (d *Dir) StatePath() (string, error) {
	path := d.statePath()
	if d.Fresh {
		return path, nil
	}
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0 {
		return "", fmt.Errorf("%w: %s is missing or empty", ErrDamaged, path)
	}
	return path, err
}

// FilesPath returns the directory for the attachments of messages.
func (d *Dir) FilesPath() string { return filepath.Join(d.dataPath(), "files") }

// Replace prepares a subdirectory that has only the node's key, for a restore or a recovery. The node
// switches to it atomically with next.Commit. old is where the current data remains, or "" if there
// is none. next shares d's lock, so only d must be closed.
func (d *Dir) Replace() (next *Dir, old string, err error) {
	next = &Dir{
		path: d.path, lock: d.lock, name: d.name, data: laterDataPrefix + uuid.NewString(),
		Key: d.Key, Server: d.Server, Fresh: true,
	}
	if d.Fresh {
		err = d.removeUnused()
	} else {
		old, err = d.dataPath(), d.copyIdentity()
	}
	if err == nil {
		err = makeDir(next.dataPath())
	}
	if err != nil {
		return nil, "", err
	}
	return next, old, next.writeKey()
}

// removeUnused deletes the subdirectory of a fresh directory. It fails if that has a log or a state.
func (d *Dir) removeUnused() error {
	entries, err := os.ReadDir(d.dataPath())
	if err != nil {
		return err
	}
	for _, e := range entries {
		if name := strings.TrimSuffix(e.Name(), newSuffix); name != keyFile && name != nodesFile {
			return fmt.Errorf("%s has data, but %s is missing: use an empty directory", d.path, identityFile)
		}
	}
	return os.RemoveAll(d.dataPath())
}

// copyIdentity copies the identity file into the subdirectory.
func (d *Dir) copyIdentity() error {
	b, err := os.ReadFile(filepath.Join(d.path, identityFile))
	if err != nil {
		return err
	}
	return replaceFile(filepath.Join(d.dataPath(), identityFile), b)
}

// PreviousData returns the paths of the subdirectories that Replace has left behind.
func (d *Dir) PreviousData() (paths []string, err error) {
	entries, err := os.ReadDir(d.path)
	for _, e := range entries {
		if name := e.Name(); name != d.data && (name == firstData || strings.HasPrefix(name, laterDataPrefix)) {
			paths = append(paths, filepath.Join(d.path, name))
		}
	}
	return paths, err
}

// Discard deletes a subdirectory that Replace has prepared. It must not be called after Commit.
func (d *Dir) Discard() error { return os.RemoveAll(d.dataPath()) }

// Close unlocks the directory.
func (d *Dir) Close() error { return d.lock.Close() }

// newSuffix ends the name of a file that is not finished yet.
const newSuffix = ".new"

// replaceFile writes a file atomically and durably. Only its owner can read it.
func replaceFile(path string, b []byte) error {
	f, err := os.OpenFile(path+newSuffix, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return disk.Rename(path+newSuffix, path)
}

// makeDir makes a directory and its missing parents, and syncs each parent. Otherwise, a power loss
// could delete a new directory with everything that was synced in it.
func makeDir(path string) error {
	parent := filepath.Dir(path)
	switch _, err := os.Stat(path); {
	case err == nil:
		_ = disk.Sync(parent) // it may not have been synced yet; this fails if the parent is not readable
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	if err := makeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return disk.Sync(parent)
}
