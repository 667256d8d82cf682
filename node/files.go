package node

import (
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/node/files"
)

var _ parley.Files = (*Node)(nil)

func (n *Node) openFiles() (err error) {
	n.files, err = files.Open(files.Config{
		Dir: n.dir.FilesPath(), Server: n.server, State: n.fsm, Timeout: n.roundTimeout,
		Now: n.Now, Space: n.spaceForFiles, Fatal: n.fatal, Logger: n.log,
		Call: func(ctx context.Context, name string, head []byte, body *io.SectionReader) ([]byte, error) {
			return n.cfg.Network.Peer(name).CallFiles(ctx, head, body)
		},
	})
	return err
}

// spaceForFiles returns how many more bytes of files this node may store. It keeps twice the disk's
// reserve free, so that uploads are refused long before messages are.
func (n *Node) spaceForFiles() int64 {
	free, size, err := n.cfg.DiskSpace(n.cfg.Dir)
	if err != nil { // the operating system cannot report disk space
		return math.MaxInt64
	}
	return int64(free) - 2*int64(Reserve(size))
}

// Upload implements [parley.Files].
func (n *Node) Upload(ctx context.Context, u parley.Upload) (parley.File, error) {
	// The upload is checked against the current user, quotas and voters.
	if err := n.waitReadIndex(ctx, true); err != nil {
		return parley.File{}, err
	}
	return n.files.Upload(ctx, u)
}

// Download implements [parley.Files].
func (n *Node) Download(ctx context.Context, d parley.Download) (parley.File, io.ReaderAt, error) {
	stale, err := n.awaitRead(ctx)
	if err != nil {
		return parley.File{}, nil, err
	}
	f, content, err := n.files.Download(ctx, d)
	if stale && parley.CodeOf(err) == parley.CodeNoQuorum {
		err = parley.Errorf(parley.CodeNoSuchFile, "%s does not have this file, and reaches no node that has it: "+
			"try another node, or start more nodes", n.cfg.Name).WithReason(parley.ReasonFileNotOnNode)
	}
	return f, content, err
}

// Files returns this node's file store, from which backups copy attachments.
func (n *Node) Files() *files.Replicator { return n.files }

// NamedFiles returns the number and the total size of the files that messages refer to.
func (n *Node) NamedFiles() files.Amount { return files.Sum(n.fsm.Files()) }

// HandleFiles serves a [Peer].CallFiles from another node.
func (n *Node) HandleFiles(head []byte, body io.Reader) []byte {
	if n.stopping.Load() {
		return nil
	}
	return n.files.Handle(head, body)
}

// reconcileFiles periodically deletes the files that no message refers to, and copies missing ones
// from other nodes. Each pass visits every file, so the interval grows with their number.
func (n *Node) reconcileFiles(ctx context.Context) {
	for wait := tick; pause.For(ctx, wait); {
		if n.files.Due() && n.files.Reconcile(ctx) && n.leader.Load().Self {
			_ = n.proposer.admin(ctx, func(*fsm.Batch) {}) // on an error, the next pass retries
		}
		wait = time.Second + time.Duration(n.files.Health().Named.Files)*20*time.Microsecond
	}
}

func (n *Node) fileWarnings() (all []warning) {
	h := n.files.Health()
	if h.Named.Files > 0 && !n.diskFull.Load() && n.spaceForFiles() <= 0 {
		all = append(all, warning{fileProblem,
			"the disk is too full for files, but still has space for messages: make space, or use a larger disk"})
	}
	if h.Damaged > 0 {
		all = append(all, warning{fileProblem,
			fmt.Sprintf("damaged files since the start: %d; the node copies them again, but check its disk", h.Damaged)})
	}
	return all
}

// changeVoters promotes a learner to a voter if votes is set, and otherwise removes a server. It refuses a
// change after which a file could be lost.
func (n *Node) changeVoters(ctx context.Context, s raft.Server, votes bool) error {
	for {
		// Waiting for an unreachable node may already have used up ctx's deadline.
		prevIndex, err := n.files.CheckVoters(context.WithoutCancel(ctx), s.ID, votes)
		if err != nil {
			return err
		}
		if votes {
			return n.promote(s, prevIndex)
		}
		err = n.raft.RemoveServer(s.ID, prevIndex, n.roundTimeout()).Error()
		if err == nil {
			return nil
		}
		if !n.changedSince(ctx, prevIndex) {
			return n.proposeError(err)
		}
	}
}

// promote gives a learner its vote, if the configuration is still the one at prevIndex, and has the learner.
// Raft would also add a server that is missing, and so bring back a key that has just been removed.
func (n *Node) promote(learner raft.Server, prevIndex uint64) error {
	if servers, index := n.fsm.Servers(); index != prevIndex || !slices.Contains(servers, learner) {
		return errMembersChanged
	}
	if err := n.raft.AddVoter(learner.ID, learner.Address, prevIndex, n.roundTimeout()).Error(); err != nil {
		return n.proposeError(err)
	}
	return nil
}

// changedSince reports whether Raft's configuration has changed since the one at the given log index.
func (n *Node) changedSince(ctx context.Context, index uint64) bool {
	err := n.proposer.admin(ctx, func(*fsm.Batch) {})
	_, now := n.fsm.Servers()
	return err == nil && now != index
}

// fileGate holds back a message with an attachment while the leader checks which voters have the
// file. To keep their order, later commands of the same session wait behind it. Other sessions do not.
type fileGate struct {
	held atomic.Int64 // the number of commands that are held back

	mu   sync.Mutex
	last map[parley.SessionID]chan struct{} // closed when the session's last held command has been queued
}

// holdForFile reports whether a command has to wait at the fileGate. If so, it takes the command
// over, and later queues or refuses it. Otherwise the caller must queue it.
func (p *proposer) holdForFile(c *proposal) bool {
	send, _ := parley.MessageOf(c.req.Command)
	if send.Attributes.Get(parley.AttrFile) == "" && p.fileGate.held.Load() == 0 {
		return false
	}
	file, hasFile := send.Attributes.File()
	before, leave := p.fileGate.enter(c.req.Session, hasFile)
	if leave == nil {
		return false
	}
	held := *c // a copy, so that c does not escape to the heap on the fast path
	count := func() {
		defer leave()
		var err error
		if hasFile {
			if p.n.commitInTerm(held.ctx) != nil {
				err = p.n.notLeader()
			} else { // after a commit in this term, the state has the current voters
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

// maxHeld is the most commands that may wait at the fileGate. Each of them costs a few goroutines.
const maxHeld = 2048

// enter puts a command at the end of its session's line. The command must wait for before, unless
// that is nil, and then call leave. If leave is nil, the command need not wait at all.
func (c *fileGate) enter(session parley.SessionID, hasFile bool) (before <-chan struct{}, leave func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if before = c.last[session]; before == nil && !hasFile {
		return nil, nil
	}
	mine := make(chan struct{})
	c.held.Add(1)
	if session != (parley.SessionID{}) {
		c.last[session] = mine
	}
	return before, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		close(mine)
		if c.last[session] == mine {
			delete(c.last, session)
		}
		c.held.Add(-1)
	}
}
