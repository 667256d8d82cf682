package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/node/files"
)

const (
	// compactPoll is how long a poll waits for the end of a compaction.
	compactPoll = 500 * time.Millisecond
	// compactLease is how long a compaction continues without a poll.
	compactLease = 15 * time.Second
	// catchUpTimeout is how long a compaction waits for a node that lags.
	catchUpTimeout = time.Minute
)

// compactor runs the compactions of this node's data directory, one at a time.
type compactor struct {
	mu     sync.Mutex
	latest *compactJob // nil before the first one
}

// compactJob is one run of [Node.compactData], in a background goroutine.
type compactJob struct {
	index    uint64      // it removes what was erased before this log entry
	lease    *time.Timer // cancels the job, unless polls keep resetting it
	progress atomic.Pointer[Compaction]

	done      chan struct{} // closed at the end, when the fields below are valid
	outcome   Compaction
	abandoned bool // the lease has expired
}

func (j *compactJob) ended() bool {
	select {
	case <-j.done:
		return true
	default:
		return false
	}
}

// compactUpTo has this node remove what was erased before the log entry at index. It returns the outcome if
// no work is left. Otherwise it returns the progress, after compactPoll at most, and must be called again.
func (n *Node) compactUpTo(ctx context.Context, index uint64) (Compaction, error) {
	job, settled := n.compactJobFor(index)
	switch {
	case job == nil:
		return Compaction{}, errStopping
	case settled:
		return job.outcome, nil
	}
	select {
	case <-job.done:
	case <-ctx.Done():
	case <-time.After(compactPoll):
	}
	return *job.progress.Load(), nil
}

// compactJobFor returns the job that runs, and renews its lease. If none runs, it returns the latest one as
// settled if its outcome holds for index, and otherwise starts a new one. It returns nil if the node is stopping.
func (n *Node) compactJobFor(index uint64) (job *compactJob, settled bool) {
	n.compactor.mu.Lock()
	defer n.compactor.mu.Unlock()
	job = n.compactor.latest
	switch {
	case n.stopping.Load():
		return nil, false
	case job == nil:
	case !job.ended():
		job.lease.Reset(compactLease)
		return job, false
	case job.index < index, job.abandoned:
	case job.outcome.Step == CompactFailed, n.fsm.IsCompacted():
		return job, true
	}
	n.compactor.latest = n.startCompactJob(index)
	return n.compactor.latest, false
}

// startCompactJob returns a running job, or nil if the node is stopping.
func (n *Node) startCompactJob(index uint64) *compactJob {
	ctx, cancel := context.WithCancel(n.lifetime)
	job := &compactJob{
		index: index, lease: time.AfterFunc(compactLease, cancel), done: make(chan struct{}),
		outcome: failedCompaction(n.cfg.Name, errStopping), // stays if a disk error terminates the goroutine
	}
	report := func(c Compaction) {
		c.Node = n.cfg.Name
		job.progress.Store(&c)
	}
	report(Compaction{Step: CompactCatchUp})
	run := func() {
		defer close(job.done)
		defer job.lease.Stop()
		defer cancel()
		before := n.dataSize()
		if err := n.compactData(ctx, index, report); err != nil {
			n.log.Warn("cannot compact the data", "error", err)
			job.outcome, job.abandoned = failedCompaction(n.cfg.Name, err), ctx.Err() != nil
			return
		}
		after := n.dataSize()
		n.log.Info("compacted the data", "bytes_before", before, "bytes_after", after)
		job.outcome = Compaction{Node: n.cfg.Name, Step: CompactDone, Before: before, After: after}
	}
	if !n.background(run) {
		return nil
	}
	return job
}

// dataSize returns the bytes of the log and the state on disk.
func (n *Node) dataSize() int64 { return n.store.FileSize() + n.fsm.FileSize() }

// compactData removes what was erased before the log entry at index from this node's data directory. It calls
// report between any two writes. The state comes last, because its copy needs the space that the others free.
func (n *Node) compactData(ctx context.Context, index uint64, report func(Compaction)) error {
	proceed := func(c Compaction) error {
		report(c)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return n.checkSpaceToCompact()
	}
	if err := n.catchUpTo(ctx, index); err != nil {
		return err
	}
	if err := n.purgeFiles(ctx, report); err != nil {
		return err
	}
	report(Compaction{Step: CompactCheckpoint})
	keep, err := n.prepareLogCut(ctx) // only now, because the log grows while purgeFiles waits for a backup
	if err != nil {
		return err
	}
	if err := n.store.Compact(keep, func() error { return proceed(Compaction{Step: CompactLog}) }); err != nil {
		return err
	}
	err = n.fsm.Compact(ctx, func(p fsm.CompactProgress) error {
		if p.Waiting {
			return proceed(Compaction{Step: CompactTransfer})
		}
		return proceed(Compaction{Step: CompactState, Percent: int(100 * p.Copied / max(p.Total, 1))})
	})
	if err != nil {
		return err
	}
	previous, err := n.dir.PreviousData()
	if len(previous) > 0 { // it may be the only copy of some messages, so that is for the operator to decide
		return fmt.Errorf("its data from before a restore or a recovery may have the texts too: delete %s",
			strings.Join(previous, " and "))
	}
	return err
}

// appliedByBoth returns the index of the last entry that both the state and Raft count as applied. Raft lags
// after a restart, and still reads the entries after its index.
func (n *Node) appliedByBoth() uint64 { return min(n.fsm.Applied(), n.raft.AppliedIndex()) }

// catchUpTo waits until this node has applied the entry at index, but for no longer than catchUpTimeout.
func (n *Node) catchUpTo(ctx context.Context, index uint64) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	for n.appliedByBoth() < index {
		if !pause.For(ctx, tick/10) {
			return fmt.Errorf("it has not caught up, and has applied log entry %d of %d: "+
				"wait until 'parley status' shows that it has", n.appliedByBoth(), index)
		}
	}
	return nil
}

// prepareLogCut writes a checkpoint, and returns the oldest entry that the log must keep: the last one that
// was applied before the call.
func (n *Node) prepareLogCut(ctx context.Context) (keep uint64, err error) {
	keep = n.appliedByBoth()
	if err := n.padLog(ctx, keep); err != nil {
		return 0, err
	}
	// Give the others a moment to get this far, so that they need no snapshot. After padLog, one is enough.
	others, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	_, _ = n.Unapplied(others)
	return keep, n.fsm.Checkpoint(ctx)
}

// purgeFiles deletes the files of deleted messages. It waits for backups that may need them.
func (n *Node) purgeFiles(ctx context.Context, report func(Compaction)) error {
	report(Compaction{Step: CompactFiles})
	for {
		err := n.files.Purge(ctx)
		if !errors.Is(err, files.ErrHeld) {
			return err
		}
		report(Compaction{Step: CompactTransfer})
		if !pause.For(ctx, tick) {
			return context.Cause(ctx)
		}
	}
}

// checkSpaceToCompact returns an error if the disk is so full that a compaction could make the node's own
// writes fail. It may use a part of the reserve, because a nearly full disk needs a compaction most.
func (n *Node) checkSpaceToCompact() error {
	free, size, err := n.cfg.DiskSpace(n.cfg.Dir)
	margin := Reserve(size) / 2
	if err != nil || free >= margin { // an error means that the operating system cannot report disk space
		return nil
	}
	return fmt.Errorf("its disk is too full: make space for a copy of its state, which has at most %s, and for %s more",
		parley.FormatSize(n.fsm.FileSize()), parley.FormatSize(int64(margin)))
}
