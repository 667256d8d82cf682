package fsm

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/backupfile"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// checkBackupVersion returns an error if this binary is too old for the state in a backup.
func checkBackupVersion(h backupfile.Header) error {
	if h.Version > Version {
		return TooOld(h.Version)
	}
	return nil
}

// CheckBackup verifies the checksums of the backup files, and that together they have the whole state. It
// returns the summary of the newest one. It is much cheaper than VerifyBackup, because it loads no records.
func CheckBackup(set backupfile.Set) (backupfile.Summary, error) {
	return set.Walk(checkBackupVersion, func(*checkpoint.Bucket, []byte, []byte) error { return nil })
}

// FilesOfBackup verifies the checksum of one backup file. It returns its summary, and the uploaded
// files that its messages refer to. For an incremental backup, those that its bases list may be left out.
func FilesOfBackup(path string) (backupfile.Summary, []parley.File, error) {
	files := make(fileSet)
	s, err := backupfile.WalkFile(path, checkBackupVersion, files.add)
	if err != nil {
		return s, nil, err
	}
	return s, slices.Collect(maps.Keys(files)), nil
}

// BackupInfo describes the state in a backup.
type BackupInfo struct {
	Time      time.Time `json:"time"` // timestamp of the newest log entry in the backup
	Users     uint64    `json:"users"`
	Version   uint64    `json:"version"`        // format version of the state
	StaleAsOf time.Time `json:"as_of,omitzero"` // see [backupfile.Header.StaleAsOf]

	Files []parley.File `json:"-"` // uploaded files that the backup's messages refer to

	directory *directory
}

// Has reports whether the backup contains a user or a room with this name.
func (i BackupInfo) Has(name string) bool {
	key, _ := foldConversation(name)
	return i.directory.get(key) != nil
}

// VerifyBackup checks the backup files, and then every record as a starting node would. It needs as much
// memory as a node.
//
// It calls found once for each message, oldest first, without applying edits. The message's To is
// its room or its recipient.
func VerifyBackup(set backupfile.Set, found func(parley.Message)) (BackupInfo, error) {
	v := newVerifier()
	var last parley.MessageID
	newest, err := set.Walk(checkBackupVersion, func(b *checkpoint.Bucket, key, payload []byte) error {
		if err := v.load(b, key, payload); err != nil || b != checkpoint.Mail {
			return err
		}
		if m := v.message(beUint64(key), payload); m.ID != last { // skip further copies of a direct message
			last = m.ID
			found(m)
		}
		return nil
	})
	if err != nil {
		return BackupInfo{}, err
	}
	info := BackupInfo{
		Time:      time.Unix(0, v.now).UTC(),
		Users:     v.mailboxes - uint64(len(v.rooms)) - v.dmIndex.count,
		Version:   v.loadedVersion,
		StaleAsOf: newest.Head.StaleAsOf(),
		Files:     v.files.list(),
		directory: v.directory,
	}
	return info, v.complete()
}

// message decodes a message that the verifier has accepted, and fills in its recipient.
func (v *verifier) message(pos uint64, payload []byte) parley.Message {
	h, text, _ := readHeader(payload)
	m := (&message{h, string(text)}).public(pos)
	name, displayName := v.directory.names(v.boxes[h.box])
	if user, _, _ := splitDMName(name); pos&copyMask == copyReceived && v.directory.get(user) != nil {
		_, displayName = v.directory.names(v.directory.get(user))
	}
	m.To = displayName
	return m
}

// restoreBytes is the size of each transaction that RestoreBackup writes. It bounds memory, because
// bbolt buffers a transaction until it commits.
const restoreBytes = 8 << 20

// RestoreBackup writes the backup's state as a checkpoint in a new directory. It verifies only
// checksums: [Open] validates the records. It returns the header of the newest backup in the set.
func RestoreBackup(set backupfile.Set, dir string) (head backupfile.Header, err error) {
	path := filepath.Join(dir, checkpointName)
	if err := prepareDir(dir, path); err != nil {
		return head, err
	}
	db, err := checkpoint.Open(path)
	if err != nil {
		return head, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	records := recordBatch{packed: checkpoint.Mail}
	newest, err := set.Walk(checkBackupVersion, func(b *checkpoint.Bucket, key, payload []byte) (err error) {
		records.add(b, key, payload)
		if records.bytes >= restoreBytes {
			err = db.Update(records.write)
			records = recordBatch{packed: checkpoint.Mail}
		}
		return err
	})
	if err != nil {
		return head, err
	}
	return newest.Head, db.Update(records.write)
}
