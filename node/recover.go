package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/files"
	"github.com/parley-chat/parley/node/internal/store"
)

// RecoverConfig says how to recover a cluster from the data of one node, or from a backup.
type RecoverConfig struct {
	Dir          string           // data directory of a node that does not run; with Backup, it may be missing
	Name         string           // name of that node
	Backup       fsm.BackupSet    // files from Node.Backup to use instead of the data in Dir, or nil
	Files        string           // directory with the files of Backup, or ""
	RevokeTokens bool             // revoke the tokens of all users
	Clock        func() time.Time // default time.Now
	// Confirm is called before anything changes, with the time of the newest entry in the data, and
	// the files that are missing. An error ends Recover. Default: nothing.
	Confirm func(newest time.Time, lost files.Amount) error
}

// Recover makes a node the only one of a new generation of its cluster. It applies the whole log,
// also entries that may not be committed. The previous data stays in the directory that Recover
// returns, or "" if there was none. See docs/adr/0072.
func Recover(cfg RecoverConfig) (previous string, err error) {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	if _, err := os.Stat(cfg.Dir); err != nil && cfg.Backup == nil {
		return "", err
	}
	d, err := store.OpenDir(cfg.Dir, cfg.Name)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, d.ChownToOwner(), d.Close()) }()
	if d.Fresh && cfg.Backup == nil {
		return "", fmt.Errorf("%s has no data of a cluster", cfg.Dir)
	}
	next, previous, err := d.Replace()
	if err != nil {
		return "", err
	}
	if err := cfg.writeGeneration(next, d); err != nil {
		return "", errors.Join(err, next.Discard())
	}
	return previous, errors.Join(next.Commit(), next.ChownToOwner())
}

// writeGeneration writes the log and the state of the new generation.
func (cfg *RecoverConfig) writeGeneration(next, d *store.Dir) (err error) {
	statePath, err := next.StatePath()
	if err != nil {
		return err
	}
	if cfg.Backup != nil {
		err = cfg.Backup.Restore(statePath)
	} else {
		var from string
		if from, err = d.StatePath(); err == nil {
			err = fsm.Copy(statePath, from)
		}
	}
	if err != nil {
		return err
	}
	f, err := fsm.Open(fsm.Config{Dir: statePath, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if cfg.Backup == nil {
		if err := replay(f, d); err != nil {
			return err
		}
	}
	if f.Applied() == 0 {
		return fmt.Errorf("%s has no data of a cluster", cfg.Dir)
	}
	if cfg.Files != "" {
		if _, err := files.Copy(next.FilesPath(), f.Files(), cfg.Files); err != nil {
			return err
		}
	}
	found, err := files.Link(next.FilesPath(), f.Files(), d.FilesPath()) // also those that a backup lacks
	if err != nil {
		return err
	}
	if cfg.Confirm != nil {
		if err := cfg.Confirm(f.Now(), found.Lost); err != nil {
			return err
		}
	}
	server := raft.Server{ID: raft.ServerID(next.Server), Address: raft.ServerAddress(cfg.Name)}
	if err := f.BeginGeneration(server, cfg.Clock(), cfg.RevokeTokens); err != nil {
		return err
	}
	s, err := next.OpenStore(store.Config{Timeout: diskTimeout})
	if err != nil {
		return err
	}
	return errors.Join(s.Stable().SetUint64([]byte("CurrentTerm"), 1), s.Close())
}

// replay applies the log entries after the checkpoint.
func replay(f *fsm.FSM, d *store.Dir) (err error) {
	s, err := d.OpenStore(store.Config{Timeout: diskTimeout})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	snapshots, err := f.Snapshots().List()
	if err != nil {
		return err
	}
	if len(snapshots) > 0 {
		if err := s.Reconcile(snapshots[0].Index, snapshots[0].Term); err != nil {
			return err
		}
	}
	last, err := s.Log().LastIndex()
	if err != nil {
		return err
	}
	for i := f.Applied() + 1; i <= last; i++ {
		var entry raft.Log
		if err := s.Log().GetLog(i, &entry); err != nil {
			return err
		}
		if entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration { // messages with files depend on the voters
			f.Apply(&entry)
		}
	}
	return f.Err()
}

// Backup writes a copy of the state, which has every command that any node acknowledged before the
// call. ctx limits the time until the first byte is written. For since, see [fsm.FSM.Backup].
func (n *Node) Backup(ctx context.Context, w io.Writer, since fsm.BackupSummary, named *[]parley.File) error {
	if err := n.checkpointAcknowledged(ctx); err != nil {
		return err
	}
	return n.fsm.Backup(w, since, named)
}

// checkpointAcknowledged waits until the checkpoint has every command that any node acknowledged before the call.
func (n *Node) checkpointAcknowledged(ctx context.Context) error {
	if err := n.waitReadIndex(ctx, true); err != nil {
		return err
	}
	return n.fsm.Checkpoint(ctx)
}

// Generation returns the generation of this node's data. It is 0 before the first recovery.
func (n *Node) Generation() uint64 { return n.fsm.Generation() }

// CheckGeneration ends this node if another node has data of a later generation. Otherwise there
// would be two clusters that both acknowledge messages.
func (n *Node) CheckGeneration(other string, generation uint64) error {
	if generation <= n.Generation() || n.raft.LastIndex() == 0 { // a node without data is going to join
		return nil
	}
	err := &adviceError{
		fmt.Errorf("%s has data of generation %d, this node of generation %d: this data was replaced by a restore", other, generation, n.Generation()),
		fmt.Sprintf("move %s away, and start this node with --join", n.cfg.Dir),
	}
	n.fatal(err)
	return err
}
