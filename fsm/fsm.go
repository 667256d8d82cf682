package fsm

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/disk"
)

// ErrClosed is returned after Close.
var ErrClosed = errors.New("the state machine is closed")

// Config configures an FSM.
type Config struct {
	// Dir is the directory of the checkpoint file. It is created if it is missing.
	Dir string
	// CheckpointBytes is the amount of changes in memory, or of applied log entries, that triggers
	// a checkpoint. One that mostly appends new messages is triggered earlier. Default 64 MiB.
	CheckpointBytes int64
	// CheckpointEvery is the interval of periodic checkpoints. Default 30 s.
	CheckpointEvery time.Duration

	// Now returns the cluster's time, by which queries tell who is active and what is due. Commands never
	// use it. It is called without the state's lock. Default time.Now.
	Now func() time.Time

	// OnEvents is called with the events of each applied batch of entries, in log order. It must
	// not block, and must not retain the slice.
	OnEvents func([]Event)
	// Fatal is called once, when the state can no longer be trusted or stored. After that, no
	// entry is applied and no query is answered, and the process must exit. Fatal must not call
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
	if c.Now == nil {
		c.Now = time.Now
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

// FSM is the replicated state machine. Raft applies entries and restores snapshots from a single
// goroutine. Queries may run concurrently with that, and with each other.
//
// The FSM runs two background goroutines, which write checkpoints and update the search index. Close
// stops them.
type FSM struct {
	cfg  Config
	path string // path of the checkpoint file

	mu       sync.RWMutex
	st       *state        // protected by mu
	revision atomic.Uint64 // incremented whenever an account or the policy changes
	version  atomic.Uint64 // format version of the state

	applied watermark     // index of the last entry that was applied
	stored  watermark     // index of the last entry in the checkpoint
	once    sync.Once     // ensures that only the first failure sets err
	err     error         // why the FSM has failed; set before failed is closed
	failed  chan struct{} // closed when the FSM has failed or is closed

	urgentChanged chan struct{} // see UrgentChanged

	searchIndex  atomic.Pointer[searchIndex]
	unindexed    chan struct{} // tells the indexer that the checkpoint has changed
	appliedBytes atomic.Int64  // total size of the applied entries, by which the indexer tells that the node is busy

	snaps *snapshots // Raft's snapshot store, backed by the checkpoint file

	// checkpoints is held while a checkpoint is written or a snapshot replaces the state. It must
	// be locked before mu.
	checkpoints sync.Mutex
	rewrite     *rewrite       // the new file while Compact runs, or nil; protected by checkpoints
	wake        chan struct{}  // asks the checkpointer for a checkpoint
	stop        chan struct{}  // closed by Close to stop the background goroutines
	background  sync.WaitGroup // the checkpointer and the indexer
	closing     atomic.Bool    // Close has been called
	closed      chan struct{}  // closed at the end of Close

	// Decoding buffers, reused for each batch by the goroutine that applies entries.
	entries []decoded
	ops     []op
}

// checkpointName is the name of the checkpoint file.
const checkpointName = "state.db"

// Open loads the state from cfg.Dir, or creates an empty one. It verifies the whole checkpoint file.
func Open(cfg Config) (*FSM, error) {
	if cfg.Dir == "" {
		return nil, errors.New("fsm: Config.Dir is required")
	}
	f := newFSM(cfg)
	if err := f.open(); err != nil {
		return nil, fmt.Errorf("fsm: %w", err)
	}
	f.background.Go(f.checkpointer)
	f.background.Go(f.indexer)
	return f, nil
}

func newFSM(cfg Config) *FSM {
	f := &FSM{
		cfg:    cfg.withDefaults(),
		path:   filepath.Join(cfg.Dir, checkpointName),
		failed: make(chan struct{}),
		wake:   make(chan struct{}, 1),
		stop:   make(chan struct{}),
		closed: make(chan struct{}),

		urgentChanged: make(chan struct{}, 1),
		unindexed:     make(chan struct{}, 1),
	}
	f.searchIndex.Store(newSearchIndex())
	f.snaps = &snapshots{fsm: f}
	return f
}

func (f *FSM) open() error {
	if err := prepareDir(f.cfg.Dir, f.path); err != nil {
		return err
	}
	c, err := verify(f.path, f.cfg.Logger)
	if err != nil {
		return err
	}
	db, err := checkpoint.Open(f.path)
	if err != nil {
		return err
	}
	f.st = newState(db, c, &f.revision, &f.version)
	f.applied.advance(c.index)
	f.stored.advance(c.index)
	return nil
}

// prepareDir removes temporary files that a crash has left. It creates an empty checkpoint if
// there is none.
func prepareDir(dir, path string) error {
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
	f.background.Wait()
	err := f.checkpoint()
	f.snaps.close()
	f.once.Do(func() {
		f.err = ErrClosed
		close(f.failed)
	})
	f.applied.fail(ErrClosed)
	f.stored.fail(ErrClosed)
	if errors.Is(err, ErrDamaged) {
		return err // do not close the file: bbolt may have panicked while holding its locks
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return errors.Join(err, f.st.db.Close())
}

// fail puts the FSM into its permanent failed state, wakes all waiters and calls Config.Fatal.
// Only the first call has an effect.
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

// usable returns nil if the state may be used, and otherwise the reason. Unlike Err, it also sees a
// storage error that has not been passed to fail yet. The caller must hold f.mu.
func (f *FSM) usable() error {
	if err := f.Err(); err != nil {
		return err
	}
	return f.st.err
}

// Applied returns the index of the last applied entry. Raft passes only commands and
// configurations to the FSM, so this can lag behind Raft's own applied index.
func (f *FSM) Applied() uint64 { return f.applied.get() }

// WaitApplied waits until Applied is at least index.
func (f *FSM) WaitApplied(ctx context.Context, index uint64) error { return f.applied.wait(ctx, index) }

// Now returns the state's clock: the latest timestamp of any applied entry. Unlike the wall clock,
// it is the same on all nodes at the same log index.
func (f *FSM) Now() time.Time {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return time.Unix(0, f.st.now)
}

// IsNew reports whether the state has applied no entry yet, apart from Raft's configurations. A
// restored state is never new.
func (f *FSM) IsNew() bool { return f.Now().UnixNano() == 0 }

// Size counts what the state contains.
type Size struct {
	Users, Sessions uint64
	Messages, Bytes uint64 // totals over all mailboxes, rooms and DM histories
}

// Size returns the current numbers of users, sessions and stored messages.
func (f *FSM) Size() Size {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return Size{
		Users:    f.st.users(),
		Sessions: uint64(len(f.st.sessions)),
		Messages: f.st.messages,
		Bytes:    f.st.textBytes,
	}
}

// EventKind is the kind of an [Event].
type EventKind uint8

// The kinds of events.
const (
	EventMail    EventKind = 1 // a user or a room has a new message
	EventDeleted EventKind = 2 // the user was deleted
	EventRooms   EventKind = 4 // the user has joined or left a room
	EventReset   EventKind = 3 // a snapshot has replaced the state, so watches must reread their mailboxes

	EventForUser    EventKind = 5 // a [parley.Event] for the user
	EventForMembers EventKind = 6 // a [parley.Event] for the room's members, except the one with Incarnation
)

// Event tells watches about a change to a mailbox. Its strings share memory with the whole log
// entry, so a receiver that retains them should copy them.
type Event struct {
	Kind        EventKind
	Key         string // folded name of the user or the room
	Incarnation parley.Incarnation
	Message     parley.Message // set for EventMail, EventForUser and EventForMembers
}

// NewInMemory returns an empty FSM for tests. It never writes a checkpoint, so it is cheap, runs
// no goroutine and needs no Close. For the same reason, snapshots and Digest do not work.
// It uses only Now and OnEvents of cfg.
func NewInMemory(cfg Config) (*FSM, error) {
	db, err := emptyDB()
	if err != nil {
		return nil, err
	}
	f := newFSM(Config{Now: cfg.Now, OnEvents: cfg.OnEvents, CheckpointBytes: 1 << 50})
	c := newContents()
	c.limits, c.loadedVersion = firstLimits(), firstVersion
	f.st = newState(db, &c, &f.revision, &f.version)
	return f, nil
}

// emptyDB returns the empty, read-only checkpoint that all in-memory FSMs share. The file is
// unlinked at once, and the operating system keeps it for as long as it is open.
var emptyDB = sync.OnceValues(func() (*bbolt.DB, error) {
	dir, err := os.MkdirTemp("", "parley")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // at worst, a small temporary file stays
	path := filepath.Join(dir, checkpointName)
	if err := createDB(path); err != nil {
		return nil, err
	}
	return bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
})
