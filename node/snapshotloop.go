package node

import (
	"context"
	"fmt"
	"strconv"
	"time"
)

// A follower that installs a snapshot which ends among its uncommitted entries accepts no further entries, and gets
// that snapshot again and again (hashicorp/raft #697). This file prevents that, and detects it if it happens anyway.

// uncommittedLimit exceeds the number of uncommitted entries that a leader leaves behind: those of the proposer,
// and a few of Raft's own.
func (n *Node) uncommittedLimit() uint64 { return uint64(max(n.cfg.InFlight, maxPipelined)) + 8 }

// padLog commits entries until this node has applied uncommittedLimit of them after index. If a follower then needs
// a snapshot because the log was cut at index, that snapshot ends beyond the follower's whole log.
func (n *Node) padLog(ctx context.Context, index uint64) error {
	for n.fsm.Applied() < index+n.uncommittedLimit() {
		if _, err := n.commitCompactionEntry(ctx); err != nil {
			return fmt.Errorf("it cannot commit the entries that must follow the cut of its log (%w): "+
				"try again when it reaches a majority", err)
		}
	}
	return nil
}

// snapshotLoopTimeout is how long a node waits for a newer snapshot, which would also end the loop.
const snapshotLoopTimeout = 10 * time.Second

// checkSnapshotLoop makes the node exit if Raft's last entry has been one that a snapshot has replaced for
// snapshotLoopTimeout. It returns since when that is so, or the zero time, for the caller to pass to the next call.
func (n *Node) checkSnapshotLoop(since time.Time) time.Time {
	stats := n.raft.Stats()
	number := func(key string) uint64 {
		value, _ := strconv.ParseUint(stats[key], 10, 64) // Raft has formatted it from a uint64
		return value
	}
	last, snapshot := number("last_log_index"), number("last_snapshot_index")
	switch {
	case last < snapshot, number("last_log_term") >= number("last_snapshot_term"):
		return time.Time{}
	case since.IsZero():
		return time.Now()
	case time.Since(since) >= snapshotLoopTimeout:
		n.fatal(&adviceError{
			fmt.Errorf("this node accepts no more log entries: a snapshot up to entry %d has replaced its log, "+
				"but Raft still expects the log to end at entry %d", snapshot, last),
			"start it again; its data is intact",
		})
	}
	return since
}
