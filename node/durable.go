package node

import (
	"errors"
	"io"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/node/internal/store"
)

// durable wraps the state machine so that it applies an entry only once this node has it on disk.
// Raft may commit an entry before that on the leader, which writes its own log in parallel with
// replicating it.
type durable struct {
	*fsm.FSM
	store interface {
		Commit(store.EntryID) error
		WriteCommitted() error
		SetSnapshot(index, term uint64)
	}
	storeNodes func() error // stores the list of trusted nodes if the state has another one
}

var (
	_ raft.BatchingFSM        = durable{}
	_ raft.ConfigurationStore = durable{}
)

// Apply implements raft.FSM.
func (d durable) Apply(l *raft.Log) any { return d.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM.
func (d durable) ApplyBatch(logs []*raft.Log) []any {
	if err := d.store.Commit(store.IDOf(logs[len(logs)-1])); err != nil {
		return slices.Repeat([]any{err}, len(logs))
	}
	responses, onlyMessages := d.FSM.ApplyEntries(logs)
	if err := d.storeNodes(); err != nil {
		return slices.Repeat([]any{err}, len(logs))
	}
	if onlyMessages {
		return responses
	}
	// The entries may have revoked a login. Once that is acknowledged, this node must know it even if it is
	// killed at once, and restarts alone.
	if err := d.store.WriteCommitted(); err != nil {
		return slices.Repeat([]any{err}, len(logs))
	}
	return responses
}

// Restore implements raft.FSM.
func (d durable) Restore(r io.ReadCloser) error {
	if err := d.FSM.Restore(r); err != nil {
		return err
	}
	snapshots, err := d.FSM.Snapshots().List()
	if err != nil || len(snapshots) == 0 {
		return errors.Join(err, errors.New("the restored snapshot is missing"))
	}
	d.store.SetSnapshot(snapshots[0].Index, snapshots[0].Term)
	return d.storeNodes()
}
