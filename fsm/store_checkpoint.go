package fsm

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/internal/pause"
)

// Checkpoint waits until everything applied before the call is in an fsynced checkpoint.
func (f *FSM) Checkpoint(ctx context.Context) error {
	index := f.Applied()
	if f.stored.get() < index {
		f.requestCheckpoint()
	}
	return f.stored.wait(ctx, index)
}

// requestCheckpoint wakes the checkpointer. It never blocks.
func (f *FSM) requestCheckpoint() { pause.Notify(f.wake) }

// checkpointer is the goroutine that writes checkpoints, on request and every
// Config.CheckpointEvery.
func (f *FSM) checkpointer() {
	ticker := time.NewTicker(f.cfg.CheckpointEvery)
	defer ticker.Stop()
	for {
		select {
		case <-f.stop:
			return
		case <-f.failed:
			return
		case <-f.wake:
		case <-ticker.C:
		}
		if err := f.checkpoint(); err != nil {
			return // checkpoint has already reported the fatal error
		}
	}
}

// checkpoint stores the changes since the last checkpoint. An error is fatal: after a
// failed write or sync, the contents of the disk are unknown.
func (f *FSM) checkpoint() error {
	f.checkpoints.Lock()
	defer f.checkpoints.Unlock()
	d, db, err := f.rotate()
	if d == nil || err != nil {
		return err
	}
	start := time.Now()
	if err := disk.CatchPanic(func() error { return db.Update(d.write) }); err != nil {
		err = fmt.Errorf("write checkpoint %s: %w", f.path, err)
		f.fail(err)
		return err
	}
	f.mu.Lock()
	d.stored = true
	f.mu.Unlock()
	f.stored.advance(d.index)
	pause.Notify(f.unindexed)
	if f.rewrite != nil {
		f.rewrite.update(d.write)
	}
	f.cfg.Logger.Debug("checkpoint",
		"index", d.index, "sessions", len(d.sessions), "bytes", d.memory(), "took", time.Since(start))
	return nil
}

// rotate starts a new delta, and returns the previous one for the caller to write. It returns a
// nil delta if nothing has changed since the last checkpoint.
func (f *FSM) rotate() (*delta, *bbolt.DB, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.usable(); err != nil { // never store a state in which an entry may be half applied
		return nil, nil, err
	}
	if f.st.raftMeta == f.st.older.raftMeta { // no entry was applied, so nothing has changed
		return nil, nil, nil
	}
	select {
	case <-f.wake: // this checkpoint also satisfies a pending request
	default:
	}
	return f.st.rotate(), f.st.db, nil
}

// A delta that mostly appends messages is written early. Many small appends write no more data
// than a large one, and delay the Raft log's fsyncs on the same disk less. Other changes dirty
// about one page for each mailbox, so they are better batched.
const (
	smallCheckpointDivisor  = 64                     // an early checkpoint needs CheckpointBytes divided by this
	smallCheckpointInterval = 100 * time.Millisecond // minimum age of a delta for an early checkpoint
)

// checkpointDue reports whether a delta has grown enough to be written.
func (f *FSM) checkpointDue(d *delta) bool {
	size, limit := d.memory(), f.cfg.CheckpointBytes
	if size >= int64(d.dueFraction*float64(limit)) || d.logged >= limit {
		return true
	}
	return size >= limit/smallCheckpointDivisor && d.isMostlyAppends() &&
		time.Since(d.begun) >= smallCheckpointInterval
}

// maxUnstored limits the changes that wait in memory for a checkpoint, as a multiple of
// Config.CheckpointBytes.
const maxUnstored = 4

// applyBackpressure slows down Apply when the state changes faster than checkpoints can store it.
// It adds short delays as memory fills up, to avoid one long stall at the limit. At the limit, it
// waits for a checkpoint.
func (f *FSM) applyBackpressure() error {
	f.mu.RLock()
	unstored := f.st.unstoredBytes()
	f.mu.RUnlock()
	limit := maxUnstored * f.cfg.CheckpointBytes
	if unstored >= limit {
		return f.Checkpoint(context.Background())
	}
	if delay := throttle(unstored, limit); delay > 0 {
		f.requestCheckpoint()
		pause.For(context.Background(), delay)
	}
	return f.Err()
}

// maxThrottle is the longest backpressure delay before a batch of entries.
const maxThrottle = 50 * time.Millisecond

// throttle returns the backpressure delay for a backlog of unstored bytes. It rises linearly, from
// 0 at half of the limit to maxThrottle at the limit.
func throttle(unstored, limit int64) time.Duration {
	return time.Duration(max(0, 2*float64(unstored)/float64(limit)-1) * float64(maxThrottle))
}
