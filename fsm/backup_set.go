package fsm

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
)

// BackupSet names the files of a full backup, and of backups that continue it or each other. Their order does
// not matter. It stands for the state of the newest one.
type BackupSet []string

// walk checks the files, and then calls visit with each record, in the order of walkFile.
func (c BackupSet) walk(visit recordVisitor) error {
	var newest BackupSummary
	var heads []backupHeader
	sums := make(map[backupSum]bool)
	chunks := make(map[chunkID]*io.SectionReader)
	for _, path := range c {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		s, err := readBackup(f, func(c chunkHeader, offset int64) { chunks[c.ID] = io.NewSectionReader(f, offset, int64(c.Size)) })
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		heads, sums[s.Sum] = append(heads, s.Head), true
		if s.Head.Index >= newest.Head.Index {
			newest = s
		}
	}
	if err := c.checkBases(heads, sums); err != nil {
		return err
	}
	if newest.Head.Version > Version {
		return TooOld(newest.Head.Version)
	}
	for _, id := range newest.chunkIDs() {
		if chunks[id] == nil {
			return damaged("no backup has chunk %x", id)
		}
		if err := walkChunk(chunks[id], visit); err != nil {
			return err
		}
	}
	return nil
}

// checkBases checks that all files lead back to the same full backup. So none is missing, and none is there
// by mistake.
func (c BackupSet) checkBases(heads []backupHeader, sums map[backupSum]bool) error {
	full := ""
	for i, h := range heads {
		switch {
		case sums[h.Base]:
		case h.Base != backupSum{}:
			return fmt.Errorf("%s continues a backup whose newest entry is of %s: name that file too, and all back to the full backup",
				c[i], time.Unix(0, h.BaseTime).UTC().Format(time.DateTime+" UTC"))
		case full != "":
			return fmt.Errorf("%s and %s are both full backups: name only one, and those that continue it", full, c[i])
		default:
			full = c[i]
		}
	}
	return nil
}

func walkChunk(chunk *io.SectionReader, visit recordVisitor) error {
	data := make([]byte, chunk.Size())
	if _, err := chunk.ReadAt(data, 0); err != nil {
		return err
	}
	r := reader{s: string(data)}
	name := r.string(len(data))
	i := slices.IndexFunc(buckets, func(b bucket) bool { return string(b.name) == name })
	for !r.done() {
		key, value := r.string(len(data)), r.string(len(data))
		if r.bad || i < 0 {
			return damaged("a chunk of bucket %.20q is malformed", name)
		}
		if err := visit(buckets[i], []byte(key), []byte(value)); err != nil {
			return err
		}
	}
	return nil
}

// FilesOfBackups returns the files that any of these backups names. They may be of several chains.
func FilesOfBackups(paths []string) ([]parley.File, error) {
	files, sums, bases := make(fileSet), map[backupSum]bool{{}: true}, make(map[backupSum]string)
	for _, path := range paths {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		var chunks []*io.SectionReader
		s, err := readBackup(f, func(c chunkHeader, offset int64) {
			chunks = append(chunks, io.NewSectionReader(f, offset, int64(c.Size)))
		})
		for i := 0; i < len(chunks) && err == nil; i++ {
			err = walkChunk(chunks[i], files.add)
		}
		if f.Close(); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		if sums[s.Sum], bases[s.Head.Base] = true, path; s.Head.Version > Version {
			return nil, TooOld(s.Head.Version)
		}
	}
	for base, path := range bases {
		if !sums[base] {
			return nil, fmt.Errorf("%s continues another backup: name that file too, and all back to the full backup", path)
		}
	}
	return slices.Collect(maps.Keys(files)), nil
}

// BackupInfo describes the state in a backup.
type BackupInfo struct {
	Time    time.Time `json:"time"` // of the newest command in it
	Users   uint64    `json:"users"`
	Version uint64    `json:"version"` // of the state

	Files []parley.File `json:"-"` // that its messages name

	directory *directory
}

// Has reports whether the state has a user or a room.
func (i BackupInfo) Has(name string) bool {
	key, _ := foldConversation(name)
	return i.directory.get(key) != nil
}

// Verify checks the files, and every record as at the start of a node. It needs as much memory as a node.
//
// found is called with each message as it was sent, the oldest first. To is its room or its recipient.
func (c BackupSet) Verify(found func(parley.Message)) (BackupInfo, error) {
	v := newVerifier()
	var last parley.MessageID
	err := c.walk(func(b bucket, key, value []byte) error {
		if err := v.value(b, key, value); err != nil || string(b.name) != string(bucketMail.name) {
			return err
		}
		if m := v.message(beUint64(key), value[4:]); m.ID != last { // else it is another copy
			last = m.ID
			found(m)
		}
		return nil
	})
	if err != nil {
		return BackupInfo{}, err
	}
	return BackupInfo{time.Unix(0, v.now).UTC(), v.mailboxes - uint64(len(v.rooms)) - v.dmIndex.count, v.version, v.files.list(), v.directory}, v.complete()
}

// message decodes a message that the verifier has accepted.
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

// restoreBytes is how much Restore writes in one transaction, which is in memory until its end.
const restoreBytes = 8 << 20

// Restore writes the state to a new directory. [Open] checks its records.
func (c BackupSet) Restore(dir string) (err error) {
	path := filepath.Join(dir, checkpointName)
	if err := prepare(dir, path); err != nil {
		return err
	}
	db, err := openDB(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	var records []record
	size := 0
	err = c.walk(func(b bucket, key, value []byte) (err error) {
		records = append(records, record{b, key, value})
		if size += len(key) + len(value); size >= restoreBytes {
			records, size, err = nil, 0, putRecords(db, records)
		}
		return err
	})
	if err != nil {
		return err
	}
	return putRecords(db, records)
}

type record struct {
	bucket
	key, value []byte
}

func putRecords(db *bbolt.DB, records []record) error {
	return db.Update(func(tx *bbolt.Tx) error {
		tx.Bucket(bucketMail.name).FillPercent = 1 // no key will be inserted between these
		meta := tx.Bucket(bucketMeta.name)
		sum := uint32(meta.Sequence())
		for _, r := range records {
			if _, err := r.open(r.key, r.value); err != nil {
				return err
			}
			b := tx.Bucket(r.name)
			sum += checksum(r.value) - checksum(b.Get(r.key))
			if err := b.Put(r.key, r.value); err != nil {
				return err
			}
		}
		return meta.SetSequence(checkpointStamp(uint64(tx.ID()), sum))
	})
}
