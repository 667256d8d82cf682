package node

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/node/internal/store"
)

// AccessChange says how a new generation changes who can log in, and which devices are notified. See ADR 141.
type AccessChange struct {
	Before fsm.AccessList // in the newest data at hand: that of the data directory, or else the backup
	After  fsm.AccessList // in the new generation
	// Unknown says why the changes since the backup are not known. If it is nil, Before is from the data directory.
	Unknown error
}

// compareWithReplaced replaces c.Before, which is from a backup, by the access list of the data in d, or else
// sets c.Unknown. It works on a copy in the new directory scratch, and fails only if it cannot delete that.
func (c *AccessChange) compareWithReplaced(d *store.Dir, scratch string) error {
	if d.Fresh {
		c.Unknown = errors.New("the data directory is empty")
		return nil
	}
	var replaced fsm.AccessList
	// The reason for the restore may be damage, or a log entry that crashes every node.
	err := disk.CatchPanic(func() (err error) {
		replaced, err = replayAccess(d, scratch)
		return err
	})
	switch {
	case err != nil:
		c.Unknown = fmt.Errorf("the data directory cannot be read: %w", err)
	case replaced.Index < c.Before.Index:
		c.Unknown = errors.New("the data directory is older than the backup")
	default:
		c.Before = replaced
	}
	return os.RemoveAll(scratch)
}

// replayAccess applies the log to a copy of the checkpoint, and returns the access list of the result.
func replayAccess(d *store.Dir, scratch string) (list fsm.AccessList, err error) {
	from, err := d.StatePath()
	if err != nil {
		return list, err
	}
	if err := fsm.Copy(scratch, from); err != nil {
		return list, err
	}
	f, err := fsm.Open(fsm.Config{Dir: scratch, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return list, err
	}
	err = d.ReadLog(func(e *raft.Log) {
		if e.Index > f.Applied() && (e.Type == raft.LogCommand || e.Type == raft.LogConfiguration) {
			f.Apply(&raft.Log{Index: e.Index, Term: e.Term, Type: e.Type, Data: slices.Clone(e.Data)})
		}
	})
	if err = cmp.Or(err, f.Err()); err == nil {
		list, err = f.AccessList()
	}
	return list, cmp.Or(err, f.Close()) // not deferred: after a panic in Apply, Close would wait for its lock for ever
}
