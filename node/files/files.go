// Package files replicates uploaded files between the nodes of a cluster. The Raft log records only that a
// file exists, never its bytes. A message that refers to a file is acknowledged only once a majority of the
// voters has fsynced the file. A file is "referenced" while a retained message has it attached.
//
// Each rule in this package prevents a race. ADR 102 lists them, and the tests search for more.
//
//   - upload.go, pending.go: sending a new file to all voters, and the quotas for uploads
//   - voters.go: checking who has a file, before a message refers to it and before the voters change
//   - reconcile.go: each node deletes unreferenced files, and fetches the ones that it lacks
//   - download.go, rpc.go: reading files, and the calls between nodes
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

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/fair"
)

// Config configures a [Replicator]. All fields but Sync are required.
type Config struct {
	Dir    string
	Server raft.ServerID // of this node
	State  *fsm.FSM
	// Call sends a request to [Replicator.Handle] on the named node, and returns its response.
	// While bytes move, it must report that to ctx; see package progress.
	Call func(ctx context.Context, node string, head []byte, body *io.SectionReader) ([]byte, error)
	// Timeout returns the limit for a call that transfers no file. It must include the time to connect.
	Timeout func() time.Duration
	// Now returns an estimate of the cluster's time. Deletions never depend on it, only on the log.
	Now func() time.Time
	// Space returns how many bytes the disk has left for files.
	Space func() int64
	// Sync fsyncs a file or a directory. Tests replace it.
	Sync func(*os.File) error
	// Fatal is called when the disk cannot be trusted any more.
	Fatal  func(error)
	Logger *slog.Logger
}

// Replicator stores one node's files, and exchanges them with the other nodes. Its methods are safe for
// concurrent use, but only one goroutine may call Reconcile. It needs no Close: its own goroutines only
// make calls to other nodes, and exit when those time out.
type Replicator struct {
	cfg       Config
	store     *store
	pending   *pending
	starting  *fair.Semaphore // limits the uploads that have just started
	lingering chan struct{}   // semaphore for uploads that are answered, but still being sent to slow voters
	holds     atomic.Int32    // number of active calls of Hold
	fetching  chan struct{}   // semaphore that keeps Purge from missing a file that is about to be fetched

	mu         sync.Mutex
	health     Health
	reconciled uint64    // the state's FilesChanged at the last Reconcile
	nextDue    time.Time // when Reconcile is due even if nothing changes
}

var _ parley.Files = (*Replicator)(nil)

// Open returns a Replicator for the files in cfg.Dir. It deletes any incomplete ones.
func Open(cfg Config) (*Replicator, error) {
	s := newStore(cfg.Dir)
	s.fatal = cfg.Fatal
	if cfg.Sync != nil {
		s.sync = cfg.Sync
	}
	if err := s.open(); err != nil {
		return nil, err
	}
	return &Replicator{
		cfg: cfg, store: s, pending: newPending(cfg.State),
		starting: fair.NewSemaphore(maxStarting, "new uploads"), lingering: make(chan struct{}, maxLingering),
		fetching: make(chan struct{}, 1),
	}, nil
}
