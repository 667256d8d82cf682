package fsm

import (
	"cmp"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// BackupOrigin describes the node and the cluster that a backup is about to be taken from.
type BackupOrigin struct {
	Now        time.Time `json:"now"`        // the cluster's time, which one wrong clock does not affect
	Index      uint64    `json:"index"`      // of the last applied log entry
	Generation uint64    `json:"generation"` // see [FSM.Generation]
	Server     string    `json:"server"`     // the node's server ID
	// Servers has the IDs of all present and former nodes, also of those before a restore. No other
	// cluster has any of them, so they identify this one.
	Servers []string `json:"servers"`
	// Stale means that the node reaches no majority, so that Index may be behind the cluster's.
	Stale bool `json:"stale,omitempty"`
}

// BackupOrigin returns the origin of a backup that the given node takes at the cluster's time now.
func (f *FSM) BackupOrigin(server string, now time.Time) BackupOrigin {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return BackupOrigin{Now: now, Index: f.st.index, Generation: f.st.generation, Server: server, Servers: f.st.allKeys()}
}

// Backup writes the latest checkpoint to w, without blocking later checkpoints. If since is zero,
// it writes a full backup. Otherwise it writes an incremental backup with since as its base. Unless
// staleAsOf is zero, the backup is marked as stale; see [backupfile.Header].
//
// If attached is not nil, Backup sets it to the files that the messages in the backup refer to.
func (f *FSM) Backup(w io.Writer, since backupfile.Summary, staleAsOf time.Time, attached *[]parley.File) error {
	if since.Head.Index > f.Applied() {
		return parley.Errorf(parley.CodeBadRequest, "the older backup is not of this cluster: make a full backup")
	}
	r, err := f.snaps.stream(func(tx *bbolt.Tx, out io.Writer) error {
		return writeBackup(out, f.path, tx, since, staleAsOf, attached)
	})
	if err != nil {
		return err
	}
	defer r.Close()
	if _, err = io.Copy(w, r); errors.Is(err, ErrDamaged) {
		f.fail(err)
	}
	return err
}

func writeBackup(out io.Writer, path string, tx *bbolt.Tx, since backupfile.Summary, staleAsOf time.Time, attached *[]parley.File) error {
	meta := newVerifier()
	err := checkpoint.Meta.ForEach(tx, func(k, payload []byte) error { return meta.load(checkpoint.Meta, k, payload) })
	if err != nil {
		return err
	}
	head := backupfile.Header{Version: meta.loadedVersion, Index: meta.index, Time: meta.now, AsOf: stampOf(staleAsOf)}
	w := backupfile.NewWriter(out, head, since)
	files := make(fileSet)
	err = checkpoint.WalkTx(path, tx, func(b *checkpoint.Bucket, key, payload []byte) error {
		kept, err := applyBackupRule(b, key, payload)
		if err != nil || kept == nil {
			return err
		}
		return cmp.Or(files.add(b, key, kept), w.Add(b, key, kept))
	})
	if err != nil {
		return err
	}
	if attached != nil {
		*attached = slices.Collect(maps.Keys(files))
	}
	return w.Finish()
}

// applyBackupRule returns the payload that a backup gets for a record, or nil if it gets none.
func applyBackupRule(b *checkpoint.Bucket, key, payload []byte) ([]byte, error) {
	t, err := findRecordType(b, key)
	if err != nil {
		return nil, err
	}
	kept, ok := t.backup(payload)
	if !ok {
		return nil, b.Malformed(key)
	}
	return kept, nil
}
