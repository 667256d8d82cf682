// Package fsm is the replicated state of Parley: users, mailboxes, sessions, nodes and
// limits. Only entries of the Raft log change it. Every node applies the same entries and
// gets the same state.
//
// The state is in memory. Now and then a checkpoint writes the changes to a bbolt file,
// in one synced transaction. The same transaction stores the index of the last entry.
// After a restart, Raft applies the entries after that index again. The checkpoint is also
// the snapshot that Raft sends to other nodes. See ADR 2.
//
// A query reads the checkpoint and the changes since then. It holds the lock only while
// it copies what it needs from memory.
//
// Three errors are fatal: damaged data, a storage error, and an entry that this program
// cannot decode. Then the node must stop. Nothing is skipped or repaired.
//
// Where to look:
//
//   - op.go, entry.go: commands and their encoding as log entries
//   - version.go: the version of the state
//   - apply.go, authorize.go: what each command does, and who may do it
//   - state.go, directory.go, delta.go, recent.go: the state in memory
//   - checkpoint.go, write.go, record.go, verify.go: the checkpoint file
//   - backup.go, chain.go: writing and reading backups
//   - query.go, users.go, account_query.go, search.go: queries
//   - raft.go, snapshot.go: the interfaces of Raft
package fsm

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// ErrClosed is returned after Close.
var ErrClosed = errors.New("the state machine is closed")

// Config configures an FSM.
type Config struct {
	// Dir is the directory of the checkpoint file. It is created if it is missing.
	Dir string
	// CheckpointBytes is how many bytes of changes in memory, or of log entries, start a
	// checkpoint. Checkpoints that have mostly new mail are smaller. Default 64 MiB.
	CheckpointBytes int64
	// CheckpointEvery is the longest time until a change is in a checkpoint. Default 30 s.
	CheckpointEvery time.Duration

	// OnEvents is called with the events of each batch of entries, in the order of the log.
	// It must not block, and must not keep the slice.
	OnEvents func([]Event)
	// Fatal is called once, when the state cannot be trusted or stored any more. Then no
	// entry is applied and no query is answered. The process must end. Fatal must not call
	// Close.
	Fatal  func(error)
	Logger *slog.Logger // default: no logs
}

func (c Config) withDefaults() Config {
	if c.CheckpointBytes <= 0 {
		c.CheckpointBytes = 64 << 20
	}
	if c.CheckpointEvery <= 0 {
		c.CheckpointEvery = 30 * time.Second
	}
	if c.OnEvents == nil {
		c.OnEvents = func([]Event) {}
	}
	if c.Fatal == nil {
		c.Fatal = func(error) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// FSM is the state machine. Raft applies entries and restores snapshots in one goroutine.
// Queries may be called concurrently.
//
// The FSM owns one goroutine, which writes checkpoints. Close ends it.
type FSM struct {
	cfg  Config
	path string // of the checkpoint file

	mu       sync.RWMutex
	st       *state        // protected by mu
	revision atomic.Uint64 // see Revision
	version  atomic.Uint64 // see Version

	applied watermark     // index of the last entry that was applied
	stored  watermark     // index of the last entry in the checkpoint
	once    sync.Once     // for err
	err     error         // why the FSM has failed; set before failed is closed
	failed  chan struct{} // closed when the FSM has failed or is closed

	snaps *snapshots

	checkpoints sync.Mutex    // held while a checkpoint is written or the state is replaced; locked before mu
	wake        chan struct{} // requests a checkpoint
	stop        chan struct{} // closed by Close
	stopped     chan struct{} // closed by the checkpointer
	closing     atomic.Bool
	closed      chan struct{} // closed at the end of Close

	// Memory that is used again for each batch, by the goroutine that applies.
	entries []decoded
	ops     []op
}

// checkpointName is the name of the checkpoint file.
const checkpointName = "state.db"

// Open opens the state in cfg.Dir, or creates it. It verifies the whole file.
func Open(cfg Config) (*FSM, error) {
	if cfg.Dir == "" {
		return nil, errors.New("fsm: Config.Dir is required")
	}
	f := newFSM(cfg)
	if err := f.open(); err != nil {
		return nil, fmt.Errorf("fsm: %w", err)
	}
	go f.checkpointer()
	return f, nil
}

func newFSM(cfg Config) *FSM {
	f := &FSM{
		cfg: cfg.withDefaults(), path: filepath.Join(cfg.Dir, checkpointName),
		failed: make(chan struct{}), wake: make(chan struct{}, 1),
		stop: make(chan struct{}), stopped: make(chan struct{}), closed: make(chan struct{}),
	}
	f.snaps = &snapshots{fsm: f}
	return f
}

func (f *FSM) open() error {
	if err := prepare(f.cfg.Dir, f.path); err != nil {
		return err
	}
	c, err := verify(f.path, f.cfg.Logger)
	if err != nil {
		return err
	}
	db, err := openDB(f.path)
	if err != nil {
		return err
	}
	f.st = newState(db, c, &f.revision, &f.version)
	f.applied.advance(c.index)
	f.stored.advance(c.index)
	return nil
}

// prepare removes temporary files that a crash has left. It creates an empty checkpoint if
// there is none.
func prepare(dir, path string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	left, err := filepath.Glob(path + "*" + tempSuffix)
	if err != nil {
		return err
	}
	for _, name := range left {
		if err := os.Remove(name); err != nil {
			return err
		}
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := createDB(path); err != nil {
		return err
	}
	return disk.Sync(filepath.Dir(filepath.Clean(dir)))
}

// Close writes a last checkpoint, so that the next start is quick, and closes the file.
// Raft must have been shut down. Close waits for queries that have begun.
func (f *FSM) Close() error {
	if f.closing.Swap(true) {
		<-f.closed
		return nil
	}
	defer close(f.closed)
	close(f.stop)
	<-f.stopped
	err := f.checkpoint()
	f.snaps.close()
	f.once.Do(func() { f.err = ErrClosed; close(f.failed) })
	f.applied.fail(ErrClosed)
	f.stored.fail(ErrClosed)
	if errors.Is(err, ErrDamaged) {
		return err // bbolt may have panicked while it held its locks
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return errors.Join(err, f.st.db.Close())
}

// fail ends the use of the state because of err.
func (f *FSM) fail(err error) {
	f.once.Do(func() {
		f.err = err
		close(f.failed)
		f.applied.fail(err)
		f.stored.fail(err)
		f.cfg.Fatal(err)
	})
}

// Err returns the error that Fatal was called with, ErrClosed after Close, or nil.
func (f *FSM) Err() error {
	select {
	case <-f.failed:
		return f.err
	default:
		return nil
	}
}

// usable returns why the state must not be used, or nil. It also finds an error that fail
// is not called with yet. The lock is held.
func (f *FSM) usable() error {
	if err := f.Err(); err != nil {
		return err
	}
	return f.st.err
}

// Applied returns the index of the last entry that was applied. Raft shows the FSM only
// commands and configurations, so other entries do not count.
func (f *FSM) Applied() uint64 { return f.applied.get() }

// WaitApplied waits until Applied is at least index.
func (f *FSM) WaitApplied(ctx context.Context, index uint64) error { return f.applied.wait(ctx, index) }

// Nodes returns the nodes of the cluster, sorted by ID. Only ID, Server, Client, Peer,
// Program and Newest are set.
func (f *FSM) Nodes() []parley.Node {
	f.mu.RLock()
	defer f.mu.RUnlock()
	nodes := make([]parley.Node, 0, len(f.st.nodes))
	for _, n := range f.st.nodes {
		if !isRemoved(n) {
			n.Barred = time.Time{}
			nodes = append(nodes, n)
		}
	}
	slices.SortFunc(nodes, func(a, b parley.Node) int { return strings.Compare(a.ID, b.ID) })
	return nodes
}

// Barred returns the names of which a node was removed for good. Only ID, Server and Barred are set.
// Server is the removed server, or "" if another node has the name since.
func (f *FSM) Barred() (barred []parley.Node) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, n := range f.st.nodes {
		if !n.Barred.IsZero() {
			b := parley.Node{ID: n.ID, Barred: n.Barred}
			if isRemoved(n) {
				b.Server = n.Server
			}
			barred = append(barred, b)
		}
	}
	return barred
}

// Now returns the time of the state: the latest time stamp of an entry that was applied.
func (f *FSM) Now() time.Time {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return time.Unix(0, f.st.now)
}

// Size says how much is in the state.
type Size struct {
	Users, Sessions uint64
	Messages, Bytes uint64 // in all mailboxes and rooms
}

// Size returns how much is in the state.
func (f *FSM) Size() Size {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return Size{f.st.users(), uint64(len(f.st.sessions)), f.st.messages, f.st.textBytes}
}

// Limits returns the limits that are in force.
func (f *FSM) Limits() Limits {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.limits
}

// EventKind is the kind of an [Event].
type EventKind uint8

// The kinds of events.
const (
	EventMail    EventKind = 1 // the mailbox has a new Message
	EventDeleted EventKind = 2 // the user was deleted
	EventRooms   EventKind = 4 // the user has joined or left a room
	EventReset   EventKind = 3 // a snapshot has replaced the state: read all mailboxes again
)

// Event is a change of a mailbox. Its texts share memory with the whole log entry, so copy
// them to keep them.
type Event struct {
	Kind        EventKind
	Key         string // folded name of the user
	Incarnation parley.Incarnation
	Message     parley.Message // EventMail
}

// NewInMemory returns an empty state for tests. All of it stays in memory, so it is cheap: it has no
// goroutine, and it needs no Close. It cannot write checkpoints. So it has no snapshots and no Digest.
func NewInMemory(onEvents func([]Event)) (*FSM, error) {
	db, err := emptyDB()
	if err != nil {
		return nil, err
	}
	f := newFSM(Config{OnEvents: onEvents, CheckpointBytes: 1 << 50})
	c := newContents()
	c.limits, c.version = firstLimits(), firstVersion
	f.st = newState(db, &c, &f.revision, &f.version)
	return f, nil
}

// emptyDB returns the checkpoint of all states in memory. Nothing is ever written to it. The file is
// deleted at once, because the operating system keeps it for as long as it is open.
var emptyDB = sync.OnceValues(func() (*bbolt.DB, error) {
	dir, err := os.MkdirTemp("", "parley")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, checkpointName)
	if err := createDB(path); err != nil {
		return nil, err
	}
	return bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
})
