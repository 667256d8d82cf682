package node

import (
	"context"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/files"
	"github.com/parley-chat/parley/internal/pause"
)

var _ parley.Files = (*Node)(nil)

func (n *Node) openFiles() (err error) {
	n.files, err = files.Open(files.Config{
		Dir: n.dir.FilesPath(), Server: n.server, State: n.fsm, Timeout: n.roundTimeout(),
		Now: n.Now, Space: n.spaceForFiles, Fatal: n.fatal, Logger: n.log,
		Call: func(ctx context.Context, name string, head []byte, body *io.SectionReader) ([]byte, error) {
			return n.cfg.Network.Peer(name).CallFiles(ctx, head, body)
		},
	})
	return err
}

// spaceForFiles leaves twice the reserve, so that files are refused long before messages.
func (n *Node) spaceForFiles() int64 {
	free, size, err := n.cfg.DiskSpace(n.cfg.Dir)
	if err != nil { // this system does not tell
		return math.MaxInt64
	}
	return int64(free) - 2*int64(Reserve(size))
}

// Upload implements [parley.Files].
func (n *Node) Upload(ctx context.Context, u parley.Upload) (parley.File, error) {
	if err := n.waitReadIndex(ctx, true); err != nil { // for the user, the limits and the voters
		return parley.File{}, err
	}
	return n.files.Upload(ctx, u)
}

// Download implements [parley.Files].
func (n *Node) Download(ctx context.Context, d parley.Download) (parley.File, io.ReaderAt, error) {
	if err := n.waitReadIndex(ctx, true); err != nil {
		return parley.File{}, nil, err
	}
	return n.files.Download(ctx, d)
}

// Files returns the files of this node, for backups.
func (n *Node) Files() *files.Replicator { return n.files }

// NamedFiles returns how many files the messages have.
func (n *Node) NamedFiles() files.Amount { return files.Sum(n.fsm.Files()) }

// HandleFiles answers [Peer].CallFiles of another node.
func (n *Node) HandleFiles(head []byte, body io.Reader) []byte {
	if n.stopping.Load() {
		return nil
	}
	return n.files.Handle(head, body)
}

// reconcileFiles deletes and copies files. Each turn looks at all files, so turns are rarer if there are many.
func (n *Node) reconcileFiles(ctx context.Context) {
	for wait := tick; pause.For(ctx, wait); {
		if n.files.Due() && n.files.Reconcile(ctx) && n.leader.Load().Self {
			_ = n.proposer.admin(ctx, func(*fsm.Batch) {}) // the next turn retries
		}
		wait = time.Second + time.Duration(n.files.Health().Named.Files)*20*time.Microsecond
	}
}

func (n *Node) fileWarnings() (all []warning) {
	h := n.files.Health()
	if h.Named.Files > 0 && !n.diskFull.Load() && n.spaceForFiles() <= 0 {
		all = append(all, warning{fileProblem, "the disk is too full for files, but still has space for messages: make space, or use a larger disk"})
	}
	if h.Damaged > 0 {
		all = append(all, warning{fileProblem, fmt.Sprintf("damaged files since the start: %d; the node copies them again, but check its disk", h.Damaged)})
	}
	return all
}

// changeVoters gives a server a vote, or removes it. It refuses if a file could be lost afterwards.
func (n *Node) changeVoters(ctx context.Context, s raft.Server, votes bool) (index uint64, err error) {
	for {
		prevIndex, err := n.files.CheckVoters(context.WithoutCancel(ctx), s.ID, votes) // a silent node may have used up ctx
		if err != nil {
			return 0, err
		}
		var done raft.IndexFuture
		if votes {
			done = n.raft.AddVoter(s.ID, s.Address, prevIndex, n.roundTimeout())
		} else {
			done = n.raft.RemoveServer(s.ID, prevIndex, n.roundTimeout())
		}
		if err = done.Error(); err == nil {
			return done.Index(), nil
		}
		if votes || !n.changedSince(ctx, prevIndex) { // the other change may have removed the learner
			return 0, n.proposeError(err)
		}
	}
}

// changedSince reports whether the log has a later configuration than the one at index.
func (n *Node) changedSince(ctx context.Context, index uint64) bool {
	err := n.proposer.admin(ctx, func(*fsm.Batch) {})
	_, now := n.fsm.Servers()
	return err == nil && now != index
}

// fileGate holds messages back while the leader asks the voters for their files. Later commands of the
// same session wait behind them, and no others do.
type fileGate struct {
	held atomic.Int64 // commands

	mu   sync.Mutex
	last map[parley.SessionID]chan struct{} // closed when the last held command of the session is in the queue
}

// holdForFile returns false if a command can go into the queue at once. Otherwise, it puts it there later.
func (p *proposer) holdForFile(c *proposal) bool {
	send, _ := c.req.Command.(parley.Send)
	if send.Attributes.Get(parley.AttrFile) == "" && p.fileGate.held.Load() == 0 {
		return false
	}
	file, hasFile := send.Attributes.File()
	before, leave := p.fileGate.enter(c.req.Session, hasFile)
	if leave == nil {
		return false
	}
	held := *c // only this copy needs memory of its own
	count := func() {
		defer leave()
		var err error
		if hasFile {
			if p.n.commitInTerm(held.ctx) != nil {
				err = p.n.notLeader()
			} else { // now the state knows the voters
				held.file, err = p.n.files.Count(held.ctx, file.ID)
			}
		}
		if before != nil {
			<-before
		}
		if err != nil {
			held.done(parley.Result{}, err)
			return
		}
		p.enqueue(held)
	}
	if n := p.fileGate.held.Load(); n > maxHeld || !p.n.background(count) {
		leave()
		c.done(parley.Result{}, parley.Errorf(parley.CodeOverloaded, "%d commands wait for files", n))
	}
	return true
}

// maxHeld is the maximum number of commands that are held back. Each has some goroutines.
const maxHeld = 2048

// enter makes a command the last one of its session. leave is nil if the command need not wait.
func (c *fileGate) enter(session parley.SessionID, hasFile bool) (before <-chan struct{}, leave func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if before = c.last[session]; before == nil && !hasFile {
		return nil, nil
	}
	mine := make(chan struct{})
	if c.held.Add(1); session != (parley.SessionID{}) {
		c.last[session] = mine
	}
	return before, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if close(mine); c.last[session] == mine {
			delete(c.last, session)
		}
		c.held.Add(-1)
	}
}
