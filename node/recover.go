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

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/node/files"
	"github.com/parley-chat/parley/node/internal/store"
)

// RecoverConfig says how to recover a cluster from the data of one node, or from a backup.
type RecoverConfig struct {
	Dir          string           // the data directory of a stopped node; may be missing if Backup is set
	Name         string           // name of that node
	Backup       backupfile.Set   // a backup set to restore instead of the data in Dir, or nil
	Files        string           // the directory with the backup's attachments, or ""
	RevokeTokens bool             // revoke the tokens of all users
	Clock        func() time.Time // default time.Now
	// Confirm, if set, is called before the node's data is replaced. If it returns an error, Recover is aborted.
	Confirm func(RecoveredData) error
}

// RecoveredData describes the data with which a new generation would begin.
type RecoveredData struct {
	Newest    time.Time    // of the newest entry
	Lost      files.Amount // the attachments that are missing
	Issuer    string       // of single sign-on, even if that is off; "" if it was never set
	StaleAsOf time.Time    // see [backupfile.Header.StaleAsOf]; zero without a backup
	Access    AccessChange
}

// Recover makes a node the only member of a new generation of its cluster. It applies the whole log,
// including entries that may not have been committed. The node keeps its key, and trusts no other one
// and no join token. It returns the directory in which the previous data remains, or "" if there was none.
// See docs/adr/0072.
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
	data, err := cfg.writeGeneration(next, d)
	if err == nil {
		err = cfg.confirm(data, next, d)
	}
	if err != nil {
		return "", errors.Join(err, next.Discard())
	}
	return previous, errors.Join(next.Commit(), next.ChownToOwner())
}

// writeGeneration fills next with the state, the attachments and the Raft term of the new
// generation. They come from the backup, or from the node's current data in d.
func (cfg *RecoverConfig) writeGeneration(next, d *store.Dir) (data RecoveredData, err error) {
	statePath, err := next.StatePath()
	if err != nil {
		return data, err
	}
	var head backupfile.Header
	if cfg.Backup != nil {
		head, err = fsm.RestoreBackup(cfg.Backup, statePath)
	} else {
		var from string
		if from, err = d.StatePath(); err == nil {
			err = fsm.Copy(statePath, from)
		}
	}
	if err != nil {
		return data, err
	}
	f, err := fsm.Open(fsm.Config{Dir: statePath, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return data, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if cfg.Backup == nil {
		if err := replay(f, d); err != nil {
			return data, err
		}
	}
	if f.Applied() == 0 {
		return data, fmt.Errorf("%s has no data of a cluster", cfg.Dir)
	}
	if cfg.Files != "" {
		if _, err := files.Copy(next.FilesPath(), f.Files(), cfg.Files); err != nil {
			return data, err
		}
	}
	// Reuse the attachments that the node already has, which may include some that the backup lacks.
	found, err := files.Link(next.FilesPath(), f.Files(), d.FilesPath())
	if err != nil {
		return data, err
	}
	data = RecoveredData{Newest: f.Now(), Lost: found.Lost, Issuer: f.SSOSettings().Provider.Issuer, StaleAsOf: head.StaleAsOf()}
	if data.Access.Before, err = f.AccessList(); err != nil {
		return data, err
	}
	server := raft.Server{ID: raft.ServerID(next.Server), Address: raft.ServerAddress(cfg.Name)}
	if err := f.BeginGeneration(server, cfg.Clock(), cfg.RevokeTokens); err != nil {
		return data, err
	}
	if data.Access.After, err = f.AccessList(); err != nil {
		return data, err
	}
	list, _ := f.TrustedNodes()
	if err := next.SetNodes(list); err != nil {
		return data, err
	}
	s, err := next.OpenStore(store.Config{Timeout: diskTimeout})
	if err != nil {
		return data, err
	}
	return data, errors.Join(s.Stable().SetUint64([]byte("CurrentTerm"), 1), s.Close())
}

// confirm calls cfg.Confirm, if that is set. It runs after writeGeneration, so that the replaced state and the
// new one are not in memory together.
func (cfg *RecoverConfig) confirm(data RecoveredData, next, d *store.Dir) error {
	if cfg.Confirm == nil {
		return nil
	}
	if cfg.Backup != nil {
		statePath, err := next.StatePath()
		if err != nil {
			return err
		}
		if err := data.Access.compareWithReplaced(d, statePath+"-replaced"); err != nil {
			return err
		}
	}
	return cfg.Confirm(data)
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
	return applyLog(f, s.Log(), last)
}

// applyLog applies the log entries that the state lacks, up to the index last.
func applyLog(f *fsm.FSM, log raft.LogStore, last uint64) error {
	for i := f.Applied() + 1; i <= last && f.Err() == nil; i++ {
		var entry raft.Log
		if err := log.GetLog(i, &entry); err != nil {
			return err
		}
		// Configurations count too: whether a message with a file is accepted depends on the voters.
		if entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration {
			f.Apply(&entry)
		}
	}
	return f.Err()
}

// Backup writes a copy of the state that includes every command that any node acknowledged before
// the call. ctx applies only until the first byte is written. since selects an incremental backup,
// see [fsm.FSM.Backup].
//
// If ctx is from [parley.WithStale], a node without a majority writes what it has applied, and marks the
// backup as stale.
func (n *Node) Backup(ctx context.Context, w io.Writer, since backupfile.Summary, named *[]parley.File) error {
	if _, err := n.awaitBackup(ctx); err != nil {
		return err
	}
	if err := n.fsm.Checkpoint(ctx); err != nil {
		return err
	}
	return n.fsm.Backup(w, since, parley.StaleReadsOf(ctx).AsOf(), named)
}

// BackupOrigin describes this node and its cluster, for choosing the base of a backup. It needs a majority,
// unless ctx is from [parley.WithStale].
func (n *Node) BackupOrigin(ctx context.Context) (fsm.BackupOrigin, error) {
	stale, err := n.awaitBackup(ctx)
	if err != nil {
		return fsm.BackupOrigin{}, err
	}
	origin := n.fsm.BackupOrigin(string(n.server), n.Now())
	origin.Stale = stale
	return origin, nil
}

// awaitBackup is awaitRead without the policy for stale reads. That limits users whose rights may have ended,
// whereas root can read the disk anyway.
func (n *Node) awaitBackup(ctx context.Context) (stale bool, err error) {
	return n.awaitReadOrAllow(ctx, func(time.Time) *parley.Error { return n.checkHasClusterState() })
}

// checkpointAcknowledged writes a checkpoint that includes every command that any node acknowledged
// before the call.
func (n *Node) checkpointAcknowledged(ctx context.Context) error {
	if err := n.waitReadIndex(ctx, true); err != nil {
		return err
	}
	return n.fsm.Checkpoint(ctx)
}

// Generation returns the generation of this node's data. It is 0 before the first recovery.
func (n *Node) Generation() uint64 { return n.fsm.Generation() }

// CheckGeneration makes this node exit if another node has data of a later generation, which means
// that the cluster was restored without it. Otherwise two clusters could both acknowledge messages.
func (n *Node) CheckGeneration(other string, generation uint64) error {
	if generation <= n.Generation() || n.raft.LastIndex() == 0 { // a node without data is going to join
		return nil
	}
	err := &adviceError{
		fmt.Errorf("%s has data of generation %d, this node of generation %d: this data was replaced by a restore",
			other, generation, n.Generation()),
		fmt.Sprintf("move %s away, and %s", n.cfg.Dir, n.cfg.rejoinAdvice()),
	}
	n.exitReplaced(err)
	return err
}
