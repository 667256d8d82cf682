package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// BackupSet lists the files of one full backup and of incremental backups that build on it, in any
// order. It represents the state in the newest of them.
type BackupSet []string

// walk verifies the backup files, and then calls visit with each record of the newest state, in
// the same order as [checkpoint.Walk]. It returns the summary of the newest backup.
func (c BackupSet) walk(visit checkpoint.Visitor) (newest BackupSummary, err error) {
	var heads []backupHeader
	sums := make(map[backupSum]bool)
	chunks := make(map[chunkID]*io.SectionReader)
	for _, path := range c {
		f, err := os.Open(path)
		if err != nil {
			return newest, err
		}
		defer f.Close()
		content, err := randomAccess(f)
		if err != nil {
			return newest, err
		}
		s, err := readBackup(content, func(c chunkHeader, offset int64) {
			chunks[c.ID] = io.NewSectionReader(content, offset, int64(c.Size))
		})
		if err != nil {
			return newest, fmt.Errorf("%s: %w", path, err)
		}
		heads = append(heads, s.Head)
		sums[s.Sum] = true
		if s.Head.Index >= newest.Head.Index {
			newest = s
		}
	}
	if err := c.checkBases(heads, sums); err != nil {
		return newest, err
	}
	if newest.Head.Version > Version {
		return newest, TooOld(newest.Head.Version)
	}
	for _, id := range newest.chunkIDs() {
		if chunks[id] == nil {
			return newest, damaged("no backup has chunk %x", id)
		}
		if err := walkChunk(chunks[id], visit); err != nil {
			return newest, err
		}
	}
	return newest, nil
}

// randomAccess returns a reader for all of a file. A pipe is read into memory, because a container that
// restores from stdin may have no place for temporary files.
func randomAccess(f *os.File) (*io.SectionReader, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Mode()&(os.ModeNamedPipe|os.ModeSocket) == 0 {
		return io.NewSectionReader(f, 0, info.Size()), nil
	}
	content, err := io.ReadAll(f)
	return io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content))), err
}

// checkBases checks that the set has the base of every incremental backup, and only one full
// backup. This detects both a missing file and one that belongs to another set.
func (c BackupSet) checkBases(heads []backupHeader, sums map[backupSum]bool) error {
	full := ""
	for i, h := range heads {
		switch {
		case sums[h.Base]:
		case h.Base != backupSum{}:
			return fmt.Errorf("%s is an incremental backup, and its base is missing (newest entry: %s): "+
				"name that file too, and all back to the full backup", c[i], h.formatBaseTime())
		case full != "":
			return fmt.Errorf("%s and %s are both full backups: name only one, and its incremental backups", full, c[i])
		default:
			full = c[i]
		}
	}
	return nil
}

// walkChunk calls visit with each record in a chunk of a backup.
func walkChunk(chunk *io.SectionReader, visit checkpoint.Visitor) error {
	data := make([]byte, chunk.Size())
	if _, err := chunk.ReadAt(data, 0); err != nil {
		return err
	}
	r := reader{s: string(data)}
	name := r.string(len(data))
	i := slices.IndexFunc(checkpoint.Buckets, func(b *checkpoint.Bucket) bool { return b.String() == name })
	for !r.done() {
		key, value := r.string(len(data)), r.string(len(data))
		if r.bad || i < 0 {
			return damaged("a chunk of bucket %.20q is malformed", name)
		}
		payload, err := checkpoint.Buckets[i].Open([]byte(key), []byte(value))
		if err != nil {
			return err
		}
		if err := visit(checkpoint.Buckets[i], []byte(key), payload); err != nil {
			return err
		}
	}
	return nil
}

// Check verifies the checksums of the backup files, and that together they have the whole state. It
// returns the summary of the newest one. It is much cheaper than Verify, because it loads no records.
func (c BackupSet) Check() (BackupSummary, error) {
	return c.walk(func(*checkpoint.Bucket, []byte, []byte) error { return nil })
}

// FindBackupSet returns the backup in path and all that it is based on, the full one first. It looks
// for them in the same directory, under any name. It reads only the first and last bytes of files, so
// it does not detect all damage.
func FindBackupSet(path string) (BackupSet, error) {
	s, err := PeekBackup(path)
	if err != nil {
		return nil, err
	}
	dir := filepath.Dir(path)
	unread, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	type candidate struct {
		BackupSummary
		path string
	}
	candidates := make(map[backupSum]candidate)
	set := BackupSet{path}
	for !s.IsFull() {
		base, found := candidates[s.Head.Base]
		switch {
		case found:
			delete(candidates, base.Sum) // so that crafted files cannot form a cycle
			s = base.BackupSummary
			set = append(set, base.path)
		case len(unread) == 0:
			return nil, fmt.Errorf("%s is an incremental backup, and its base (newest entry: %s) is not in %s, or damaged",
				set[len(set)-1], s.Head.formatBaseTime(), dir)
		default: // names usually sort by age, so the last ones are the likeliest
			other := filepath.Join(dir, unread[len(unread)-1].Name())
			unread = unread[:len(unread)-1]
			if summary, err := PeekBackup(other); err == nil {
				candidates[summary.Sum] = candidate{summary, other}
			}
		}
	}
	slices.Reverse(set)
	return set, nil
}

// FilesOfBackup verifies the checksum of one backup file. It returns its summary, and the uploaded
// files that its messages refer to. For an incremental backup, those that its bases list may be left out.
func FilesOfBackup(path string) (BackupSummary, []parley.File, error) {
	f, err := os.Open(path)
	if err != nil {
		return BackupSummary{}, nil, err
	}
	defer f.Close()
	var chunks []*io.SectionReader
	s, err := readBackup(f, func(c chunkHeader, offset int64) {
		chunks = append(chunks, io.NewSectionReader(f, offset, int64(c.Size)))
	})
	if err == nil && s.Head.Version > Version {
		err = TooOld(s.Head.Version)
	}
	files := make(fileSet)
	for i := 0; i < len(chunks) && err == nil; i++ {
		err = walkChunk(chunks[i], files.add)
	}
	if err != nil {
		return s, nil, fmt.Errorf("%s: %w", path, err)
	}
	return s, slices.Collect(maps.Keys(files)), nil
}

// BackupInfo describes the state in a backup.
type BackupInfo struct {
	Time    time.Time `json:"time"` // timestamp of the newest log entry in the backup
	Users   uint64    `json:"users"`
	Version uint64    `json:"version"` // format version of the state

	Files []parley.File `json:"-"` // uploaded files that the backup's messages refer to

	directory *directory
}

// Has reports whether the backup contains a user or a room with this name.
func (i BackupInfo) Has(name string) bool {
	key, _ := foldConversation(name)
	return i.directory.get(key) != nil
}

// Verify checks the backup files, and then every record as a starting node would. It needs as much
// memory as a node.
//
// It calls found once for each message, oldest first, without applying edits. The message's To is
// its room or its recipient.
func (c BackupSet) Verify(found func(parley.Message)) (BackupInfo, error) {
	v := newVerifier()
	var last parley.MessageID
	_, err := c.walk(func(b *checkpoint.Bucket, key, payload []byte) error {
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

// restoreBytes is the size of each transaction that Restore writes. It bounds memory, because
// bbolt buffers a transaction until it commits.
const restoreBytes = 8 << 20

// Restore writes the backup's state as a checkpoint in a new directory. It verifies only
// checksums: [Open] validates the records.
func (c BackupSet) Restore(dir string) (err error) {
	path := filepath.Join(dir, checkpointName)
	if err := prepareDir(dir, path); err != nil {
		return err
	}
	db, err := checkpoint.Open(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	records := recordBatch{packed: checkpoint.Mail}
	_, err = c.walk(func(b *checkpoint.Bucket, key, payload []byte) (err error) {
		records.add(b, key, payload)
		if records.bytes >= restoreBytes {
			err = db.Update(records.write)
			records = recordBatch{packed: checkpoint.Mail}
		}
		return err
	})
	if err != nil {
		return err
	}
	return db.Update(records.write)
}
