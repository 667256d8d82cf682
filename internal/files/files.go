// Package files keeps the bytes of files on the nodes of a cluster. The log says that a file exists, and
// never has its bytes. A message that names a file is acknowledged only when a majority of the voters has
// the file synced.
//
// Each rule here closes a race. ADR 102 lists them, and the tests search for more.
//
//   - upload.go, pending.go: a new file goes to all voters, within limits
//   - voters.go: who has a file, before a message names it and before the voters change
//   - tend.go: each node deletes what no message names, and copies what it lacks
//   - download.go, calls.go: reading, and the calls between nodes
//   - store.go, format.go, backup.go: files on disk
package files

import (
	"context"
	"io"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
)

// Config configures a [Keeper]. Only Sync may be missing.
type Config struct {
	Dir    string
	Server raft.ServerID // of this node
	State  *fsm.FSM
	// Call reaches [Keeper.Handle] on the node with a name.
	Call func(ctx context.Context, node string, head []byte, body *io.SectionReader) ([]byte, error)
	// Timeout is the maximum time for an answer that needs no disk.
	Timeout time.Duration
	// Now returns the cluster's time. It never decides what is deleted.
	Now func() time.Time
	// Space returns how many bytes the disk has left for files.
	Space func() int64
	// Sync flushes a file or a directory. Tests replace it.
	Sync func(*os.File) error
	// Fatal is called when the disk cannot be trusted any more.
	Fatal  func(error)
	Logger *slog.Logger
}

// Replicator keeps the files of one node. Its methods are safe for concurrent use, but only one goroutine
// calls Tend. Its own goroutines only make calls, and end with the timeouts of these.
type Replicator struct {
	cfg       Config
	store     *store
	pending   *pending
	starting  *fair.Semaphore // see awaitStart
	lingering chan struct{}   // has a token for each upload that is answered, and still sent to slow voters
	holds     atomic.Int32    // see Hold

	mu      sync.Mutex
	health  Health
	tended  uint64    // FilesChanged of the state at the last Tend
	nextDue time.Time // of Tend, if nothing changes
}

var _ parley.Files = (*Replicator)(nil)

// Open finds the files in cfg.Dir.
func Open(cfg Config) (*Replicator, error) {
	s := newStore(cfg.Dir)
	if s.fatal = cfg.Fatal; cfg.Sync != nil {
		s.sync = cfg.Sync
	}
	if err := s.open(); err != nil {
		return nil, err
	}
	return &Replicator{
		cfg: cfg, store: s, pending: newPending(cfg.State),
		starting: fair.NewSemaphore(maxStarting, "new uploads"), lingering: make(chan struct{}, maxLingering),
	}, nil
}
