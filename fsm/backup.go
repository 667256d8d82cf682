package fsm

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// A backup contains the records of a checkpoint, cut into content-addressed chunks. See ADR 90.
//
//	backup: backupMagic, backupHeader, chunks, an all-zero chunkHeader, SHA-256 of all the above
//	chunk:  chunkHeader, then the bucket's name, keys and values, each prefixed with its length
//
// A full backup contains all chunks. An incremental backup has a base, which is an earlier backup.
// For each chunk that the base already lists, it contains only the header.

// backupMagic begins every backup file, and names the version of its format.
const backupMagic = "parley backup 2\n"

// backupHeader describes the state in a backup, and identifies the base of an incremental backup.
type backupHeader struct {
	Version  uint64    // format version of the state
	Index    uint64    // index of the last log entry in the state
	Time     int64     // the state's clock, in Unix nanoseconds
	Base     backupSum // checksum of the base backup; zero in a full backup
	BaseTime int64     // Time of the base backup, to help people find its file
}

func (h backupHeader) formatBaseTime() string {
	return time.Unix(0, h.BaseTime).UTC().Format(time.DateTime + " UTC")
}

type chunkHeader struct {
	ID   chunkID
	Size uint32 // bytes of chunk data that follow; 0 if an earlier backup has the data
}

type (
	backupSum [sha256.Size]byte // the checksum that ends a backup file, and identifies it
	chunkID   [20]byte          // a prefix of the SHA-256 of a chunk's data
)

// BackupSummary is what a node needs to know about a backup to write an incremental backup on top
// of it.
type BackupSummary struct {
	Head   backupHeader
	Sum    backupSum
	Chunks []byte // the concatenated IDs of the backup's chunks, in order
}

// IsFull reports whether the backup is a full one, which has no base.
func (s *BackupSummary) IsFull() bool { return s.Head.Base == backupSum{} }

func (s *BackupSummary) chunkIDs() (ids []chunkID) {
	for id := range slices.Chunk(s.Chunks, len(chunkID{})) {
		if len(id) == len(chunkID{}) {
			ids = append(ids, chunkID(id))
		}
	}
	return ids
}

// BackupOrigin describes the node and the cluster that a backup is about to be taken from.
type BackupOrigin struct {
	Now        time.Time `json:"now"`        // the cluster's time, which one wrong clock does not affect
	Index      uint64    `json:"index"`      // of the last applied log entry
	Generation uint64    `json:"generation"` // see [FSM.Generation]
	Server     string    `json:"server"`     // the node's server ID
	// Servers has the IDs of all present and former nodes, also of those before a restore. No other
	// cluster has any of them, so they identify this one.
	Servers []string `json:"servers"`
}

// BackupOrigin returns the origin of a backup that the given node takes at the cluster's time now.
func (f *FSM) BackupOrigin(server string, now time.Time) BackupOrigin {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return BackupOrigin{Now: now, Index: f.st.index, Generation: f.st.generation, Server: server, Servers: f.st.allKeys()}
}

// Backup writes the latest checkpoint to w, without blocking later checkpoints. If since is zero,
// it writes a full backup. Otherwise it writes an incremental backup with since as its base.
//
// If attached is not nil, Backup sets it to the files that the messages in the backup refer to.
func (f *FSM) Backup(w io.Writer, since BackupSummary, attached *[]parley.File) error {
	if since.Head.Index > f.Applied() {
		return parley.Errorf(parley.CodeBadRequest, "the older backup is not of this cluster: make a full backup")
	}
	r, err := f.snaps.stream(func(tx *bbolt.Tx, out io.Writer) error {
		return writeBackup(out, f.path, tx, since, attached)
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

func writeBackup(out io.Writer, path string, tx *bbolt.Tx, since BackupSummary, attached *[]parley.File) error {
	meta := newVerifier()
	err := checkpoint.Meta.ForEach(tx, func(k, payload []byte) error { return meta.load(checkpoint.Meta, k, payload) })
	if err != nil {
		return err
	}
	sum := sha256.New()
	w := chunkWriter{out: bufio.NewWriter(io.MultiWriter(out, sum)), known: make(map[chunkID]bool)}
	for _, id := range since.chunkIDs() {
		w.known[id] = true
	}
	w.write([]byte(backupMagic))
	w.write(backupHeader{
		Version:  meta.loadedVersion,
		Index:    meta.index,
		Time:     meta.now,
		Base:     since.Sum,
		BaseTime: since.Head.Time,
	})
	files := make(fileSet)
	err = checkpoint.WalkTx(path, tx, func(b *checkpoint.Bucket, key, payload []byte) error {
		kept, err := applyBackupRule(b, key, payload)
		if err != nil || kept == nil {
			return err
		}
		return cmp.Or(files.add(b, key, kept), w.add(b, key, kept))
	})
	if err != nil {
		return err
	}
	if attached != nil {
		*attached = slices.Collect(maps.Keys(files))
	}
	w.endChunk()
	w.write(chunkHeader{})
	if err := w.out.Flush(); err != nil {
		return err
	}
	_, err = out.Write(sum.Sum(nil))
	return err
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

// chunkWriter groups records into the chunks of a backup. It omits the data of chunks that the
// base of an incremental backup already lists.
type chunkWriter struct {
	out    *bufio.Writer
	known  map[chunkID]bool   // chunks that the base backup lists
	bucket *checkpoint.Bucket // bucket of the records in the current chunk
	chunk  []byte             // data of the current chunk
	value  []byte             // reused buffer for a record with its checksum
	err    error              // result of the last write; bufio.Writer repeats its first error
}

// Chunk sizes in bytes.
const (
	minChunk   = 2 << 10  // a smaller chunk ends only at the end of its bucket
	usualChunk = 16 << 10 // average distance between content-defined chunk boundaries
	maxChunk   = 64 << 10 // a chunk ends with the record that reaches this size
)

// add appends a record to the current chunk. Chunking is content-defined: the hash of the record's
// key decides whether the chunk ends after it. So adding or deleting a record does not shift all
// later chunks, which keeps incremental backups small.
func (w *chunkWriter) add(b *checkpoint.Bucket, key, payload []byte) error {
	w.value = b.Seal(w.value[:0], key, payload)
	if b != w.bucket {
		w.endChunk()
	}
	w.bucket = b
	if len(w.chunk) == 0 {
		w.chunk = appendString(w.chunk, b.String())
	}
	w.chunk = appendString(appendString(w.chunk, key), w.value)
	isBoundary := int(b.Checksum(key, nil)%usualChunk) < len(key)+len(w.value)
	if n := len(w.chunk); n >= maxChunk || n >= minChunk && isBoundary {
		w.endChunk()
	}
	return w.err
}

func (w *chunkWriter) endChunk() {
	if len(w.chunk) == 0 {
		return
	}
	sum := sha256.Sum256(w.chunk)
	if id := chunkID(sum[:]); w.known[id] {
		w.write(chunkHeader{ID: id})
	} else {
		w.write(chunkHeader{id, uint32(len(w.chunk))})
		w.write(w.chunk)
	}
	w.chunk = w.chunk[:0]
}

func (w *chunkWriter) write(v any) { w.err = binary.Write(w.out, binary.BigEndian, v) }

// ReadBackup reads a whole backup file, verifies its checksum, and returns its summary. The error
// wraps ErrDamaged if the file is modified, truncated, or followed by extra bytes.
func ReadBackup(r io.Reader) (BackupSummary, error) {
	return readBackup(r, func(chunkHeader, int64) {})
}

// PeekBackup returns the summary of a backup file without Chunks, and without verifying the checksum. The
// error wraps ErrDamaged if the file is no backup.
func PeekBackup(path string) (s BackupSummary, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return s, err
	}
	smallest := int64(len(backupMagic) + binary.Size(s.Head) + len(s.Sum))
	if !info.Mode().IsRegular() || info.Size() < smallest { // opening a named pipe would block
		return s, fmt.Errorf("%s: %w", path, damaged("this is no backup"))
	}
	f, err := os.Open(path)
	if err != nil {
		return s, err
	}
	defer f.Close()
	if s.Head, err = readBackupHeader(f); err != nil {
		return s, fmt.Errorf("%s: %w", path, err)
	}
	_, err = f.ReadAt(s.Sum[:], info.Size()-int64(len(s.Sum)))
	return s, err
}

func readBackupHeader(r io.Reader) (h backupHeader, err error) {
	magic, err := io.ReadAll(io.LimitReader(r, int64(len(backupMagic))))
	if err != nil {
		return h, err
	}
	if string(magic) != backupMagic {
		return h, damaged("this is no backup: it does not begin with %q", backupMagic)
	}
	err = binary.Read(r, binary.BigEndian, &h)
	return h, err
}

// readBackup is like ReadBackup. It also calls found with the header and the file offset of each
// chunk whose data is in this file.
func readBackup(r io.Reader, found func(c chunkHeader, offset int64)) (s BackupSummary, err error) {
	defer func() {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			err = damaged("the end of the backup is missing")
		}
	}()
	var offset counter
	sum := sha256.New()
	in := io.TeeReader(bufio.NewReaderSize(r, maxChunk), io.MultiWriter(sum, &offset))
	if s.Head, err = readBackupHeader(in); err != nil {
		return s, err
	}
	for {
		var c chunkHeader
		if err := binary.Read(in, binary.BigEndian, &c); err != nil {
			return s, err
		}
		if c == (chunkHeader{}) {
			break
		}
		s.Chunks = append(s.Chunks, c.ID[:]...)
		if c.Size > 0 {
			found(c, int64(offset))
		}
		if _, err := io.CopyN(io.Discard, in, int64(c.Size)); err != nil {
			return s, err
		}
	}
	s.Sum = backupSum(sum.Sum(nil))
	end, err := io.ReadAll(io.LimitReader(in, sha256.Size+1)) // one more byte detects trailing data
	switch {
	case err != nil:
		return s, err
	case len(end) < sha256.Size:
		return s, io.EOF
	case !bytes.Equal(end, s.Sum[:]):
		return s, damaged("the backup does not match its checksum")
	}
	return s, nil
}

// counter counts the bytes that are written to it.
type counter int64

func (c *counter) Write(p []byte) (int, error) {
	*c += counter(len(p))
	return len(p), nil
}
