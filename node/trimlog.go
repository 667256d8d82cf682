package node

// trimLog deletes the log entries that the checkpoint covers, but leaves the newest keep entries.
//
// Raft's own compaction is not enough. It runs only when the log has grown by snapshotThreshold
// entries since the last snapshot, which a node that restarts often may never reach. It also counts
// entries and not bytes, so it does not bound the size of the log.
func (n *Node) trimLog(keep uint64) error {
	snapshots, err := n.fsm.Snapshots().List()
	if err != nil || len(snapshots) == 0 {
		return err
	}
	log := n.store.Log()
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	last, err := log.LastIndex()
	if err != nil || last <= keep {
		return err
	}
	to := min(snapshots[0].Index, last-keep)
	if n.raft != nil {
		// After a restart, the state and its next checkpoint are ahead of Raft. Raft reads those entries
		// again once they are known to be committed, and panics if one is missing.
		to = min(to, n.raft.AppliedIndex())
	}
	if first != 0 && first <= to {
		return log.DeleteRange(first, to)
	}
	return nil
}
