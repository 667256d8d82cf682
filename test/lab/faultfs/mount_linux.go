package faultfs

import (
	"errors"
	"log"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// Mount is a Disk that is mounted with FUSE, for other processes. This process must not mmap its
// files, because a page fault would deadlock with the FUSE server.
//
// A process that is killed while the disk is frozen exits only after Thaw or Fail.
type Mount struct {
	unmount func() error // runs once
	slow    sync.Mutex   // serializes delayed operations

	mu       sync.Mutex
	thawed   sync.Cond
	disk     *Disk
	frozen   bool
	dead     bool
	freezeAt int           // number of changes before the disk freezes by itself; 0: never
	froze    chan struct{} // closed when the disk has frozen by itself
	trouble  Trouble
	changes  int
}

// Open mounts a disk on an existing directory. The caller must call [Mount.Close].
func Open(d *Disk, dir string) (*Mount, error) {
	m := &Mount{disk: d}
	m.thawed.L = &m.mu
	server, err := fuse.NewServer(&files{RawFileSystem: fuse.NewDefaultRawFileSystem(), m: m}, dir, &fuse.MountOptions{
		DirectMountStrict: true, FsName: "faultfs", Name: "faultfs",
		DisableXAttrs: true, DisableReadDirPlus: true, MaxWrite: 1 << 20,
		Logger: log.New(quiet{}, "", 0),
	})
	if err != nil {
		return nil, err
	}
	m.unmount = sync.OnceValue(func() error { return unmount(server, dir) })
	go server.Serve()
	if err := server.WaitMount(); err != nil {
		return nil, err
	}
	return m, nil
}

// quiet drops the messages of go-fuse about killed processes.
type quiet struct{}

func (quiet) Write(p []byte) (int, error) { return len(p), nil }

// Close fails the disk, so that nothing can change it any more, and unmounts it. It can be called again.
func (m *Mount) Close() error {
	m.Fail()
	return m.unmount()
}

// unmount frees dir. Any process on the machine can keep a mount busy, for example one that searches
// the temporary directory. Such a mount is detached, and ends with its last user.
func unmount(server *fuse.Server, dir string) error {
	err := server.Unmount()
	if errors.Is(err, syscall.EBUSY) {
		return syscall.Unmount(dir, syscall.MNT_DETACH)
	}
	return err
}

// Disk returns the disk.
func (m *Mount) Disk() *Disk { return m.disk }

// Freeze makes all operations wait, including the pending ones.
func (m *Mount) Freeze() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.frozen = true
}

// FreezeAt freezes the disk after n more writes, syncs and changes of names. Then it closes
// the channel.
func (m *Mount) FreezeAt(n int) <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.freezeAt, m.froze = n, make(chan struct{})
	return m.froze
}

// Thaw ends a freeze.
func (m *Mount) Thaw() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.frozen = false
	m.thawed.Broadcast()
}

// Fail makes all operations return an error, without an effect. That includes operations
// that wait because the disk is frozen.
func (m *Mount) Fail() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.frozen, m.dead = false, true
	m.thawed.Broadcast()
}

// Set replaces the fault of the disk.
func (m *Mount) Set(t Trouble) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.trouble = t
}

// Changes returns the number of changes so far.
func (m *Mount) Changes() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changes
}

// run executes an operation on the disk, subject to the current delay, freeze or error.
func (m *Mount) run(k Kind, operation func(*Disk) syscall.Errno) fuse.Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t := m.trouble; t.On&k != 0 && t.Delay > 0 {
		m.mu.Unlock()
		m.slow.Lock() // a slow disk serves one request at a time
		time.Sleep(t.Delay)
		m.slow.Unlock()
		m.mu.Lock()
	}
	for m.frozen {
		m.thawed.Wait()
	}
	switch t := m.trouble; {
	case m.dead:
		return fuse.EIO
	case t.On&k != 0 && t.Err != 0:
		return fuse.Status(t.Err)
	}
	m.disk.mu.Lock()
	err := operation(m.disk)
	m.disk.mu.Unlock()
	if k != Reads && err == 0 {
		m.changes++
		if m.freezeAt--; m.freezeAt == 0 {
			m.frozen = true
			close(m.froze)
		}
	}
	return fuse.Status(err)
}
