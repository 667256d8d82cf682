package fsm

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/internal/pause"
)

// Checkpoint waits until a synced checkpoint has everything that was applied before the
// call.
func (f *FSM) Checkpoint(ctx context.Context) error {
	index := f.Applied()
	if f.stored.get() < index {
		f.requestCheckpoint()
	}
	return f.stored.wait(ctx, index)
}

// requestCheckpoint wakes the checkpointer. It never blocks.
func (f *FSM) requestCheckpoint() { pause.Notify(f.wake) }

// checkpointer writes checkpoints on request, and every CheckpointEvery.
func (f *FSM) checkpointer() {
	defer close(f.stopped)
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
			return // the FSM has failed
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
	f.cfg.Logger.Debug("checkpoint", "index", d.index, "sessions", len(d.sessions), "bytes", d.memory(), "took", time.Since(start))
	return nil
}

// rotate starts a new delta and returns the previous one, which must be stored. It
// returns nil if nothing has changed.
func (f *FSM) rotate() (*delta, *bbolt.DB, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.usable(); err != nil { // perhaps an entry was applied in part
		return nil, nil, err
	}
	if f.st.raftMeta == f.st.older.raftMeta { // every change has an index
		return nil, nil, nil
	}
	select {
	case <-f.wake: // this checkpoint is the requested one
	default:
	}
	return f.st.rotate(), f.st.db, nil
}

// New mail is appended to the file. Many small checkpoints of it write no more than a
// large one, and the Raft log waits less for the disk. Other changes write a page of the
// file for almost every user that has changed.
const (
	smallCheckpointDivisor  = 64 // of CheckpointBytes
	smallCheckpointInterval = 100 * time.Millisecond
)

// checkpointDue returns whether it is time to store a delta.
func (f *FSM) checkpointDue(d *delta) bool {
	size, limit := d.memory(), f.cfg.CheckpointBytes
	return size >= int64(d.dueFraction*float64(limit)) || d.logged >= limit ||
		size >= limit/smallCheckpointDivisor && d.isMostlyAppends() && time.Since(d.begun) >= smallCheckpointInterval
}

// maxUnstored is how many times CheckpointBytes can be in memory and not stored yet.
const maxUnstored = 4

// applyBackpressure delays Apply when the state changes faster than checkpoints can store it.
// Many short delays replace one long stop when memory is full.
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

// maxThrottle is the delay before each batch of entries when memory is almost full.
const maxThrottle = 50 * time.Millisecond

// throttle returns the delay for a number of bytes that are not stored yet. It grows from
// half of the limit on.
func throttle(unstored, limit int64) time.Duration {
	return time.Duration(max(0, 2*float64(unstored)/float64(limit)-1) * float64(maxThrottle))
}
