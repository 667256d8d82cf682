package fsm

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"os"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// A backup has the records of a checkpoint, in chunks. See ADR 90.
//
//	backup: backupMagic, backupHeader, chunks, a chunkHeader of zeros, SHA-256 of all that
//	chunk:  chunkHeader, name of the bucket, keys and values; each of these with its length
//
// A backup that continues an older one has only the heads of the chunks that the older one lists.
const backupMagic = "parley backup 2\n"

type backupHeader struct {
	Version, Index uint64 // of the state
	Time           int64
	Base           backupSum // of the backup that this one continues; zero: none
	BaseTime       int64
}

type chunkHeader struct {
	ID   chunkID
	Size uint32 // 0: an older backup has the chunk
}

type (
	backupSum [sha256.Size]byte
	chunkID   [20]byte // the beginning of the chunk's SHA-256
)

// BackupSummary is what a node must know of a backup to continue it.
type BackupSummary struct {
	Head   backupHeader
	Sum    backupSum
	Chunks []byte // their IDs, in order
}

func (s *BackupSummary) chunkIDs() (ids []chunkID) {
	for id := range slices.Chunk(s.Chunks, len(chunkID{})) {
		if len(id) == len(chunkID{}) {
			ids = append(ids, chunkID(id))
		}
	}
	return ids
}

// Backup writes the newest checkpoint as a backup. Later checkpoints go on meanwhile. The backup
// continues an older one, unless since is zero.
//
// Unless named is nil, it gets the files that the messages in the backup name.
func (f *FSM) Backup(w io.Writer, since BackupSummary, named *[]parley.File) error {
	if since.Head.Index > f.Applied() {
		return parley.Errorf(parley.CodeBadRequest, "the older backup is not of this cluster: make a backup without --since")
	}
	r, err := f.snaps.stream(func(tx *bbolt.Tx, out io.Writer) error { return writeBackup(out, tx, since, named) })
	if err != nil {
		return err
	}
	defer r.Close()
	if _, err = io.Copy(w, r); errors.Is(err, ErrDamaged) {
		f.fail(err)
	}
	return err
}

func writeBackup(out io.Writer, tx *bbolt.Tx, since BackupSummary, named *[]parley.File) error {
	meta := newVerifier()
	if err := tx.Bucket(bucketMeta.name).ForEach(func(k, v []byte) error { return meta.value(bucketMeta, k, v) }); err != nil {
		return err
	}
	sum := sha256.New()
	w := chunkWriter{out: bufio.NewWriter(io.MultiWriter(out, sum)), known: make(map[chunkID]bool)}
	for _, id := range since.chunkIDs() {
		w.known[id] = true
	}
	w.write([]byte(backupMagic))
	w.write(backupHeader{meta.version, meta.index, meta.now, since.Sum, since.Head.Time})
	files := make(fileSet)
	meta.ticketKey = "" // a reader could log in to the running cluster as any user, and a restore makes a new key
	err := walkTx(tx, func(b bucket, key, value []byte) error {
		if b.seed == bucketMeta.seed && bytes.Equal(key, keyPolicy) {
			value = b.seal(key, meta.policyMeta.append(make([]byte, 4)))
		}
		return cmp.Or(files.add(b, key, value), w.add(b, key, value))
	})
	if err != nil {
		return err
	}
	if named != nil {
		*named = slices.Collect(maps.Keys(files))
	}
	w.endChunk()
	w.write(chunkHeader{})
	if err := w.out.Flush(); err != nil {
		return err
	}
	_, err = out.Write(sum.Sum(nil))
	return err
}

// walkTx is walkFile for the checkpoint as a transaction sees it. It reads the file, because the kernel does
// not read ahead for the memory map of bbolt.
func walkTx(tx *bbolt.Tx, visit recordVisitor) error {
	f, err := os.Open(tx.DB().Path())
	if err != nil {
		return err
	}
	defer f.Close()
	file, err := disk.ReadBoltTx(f, tx)
	if err != nil {
		return err
	}
	return walkFile(file, visit)
}

// chunkWriter cuts records into chunks.
type chunkWriter struct {
	out    *bufio.Writer
	known  map[chunkID]bool // by the older backup
	bucket bucket
	chunk  []byte
	err    error // out keeps its first error, so the last write has it, too
}

// Sizes of chunks. The last record can end after maxChunk.
const minChunk, usualChunk, maxChunk = 2 << 10, 16 << 10, 64 << 10

// add adds a record. Its key decides whether it ends the chunk. So a record that is added or deleted
// does not change all chunks after its own.
func (w *chunkWriter) add(b bucket, key, value []byte) error {
	if _, err := b.open(key, value); err != nil {
		return err
	}
	if !bytes.Equal(b.name, w.bucket.name) {
		w.endChunk()
	}
	if w.bucket = b; len(w.chunk) == 0 {
		w.chunk = appendString(w.chunk, b.name)
	}
	w.chunk = appendString(appendString(w.chunk, key), value)
	if n := len(w.chunk); n >= maxChunk || n >= minChunk && int(b.sum(key, nil)%usualChunk) < len(key)+len(value) {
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

// ReadBackup reads a backup to its end. The error is ErrDamaged if a byte has changed, or if there are too
// few or too many.
func ReadBackup(r io.Reader) (BackupSummary, error) {
	return readBackup(r, func(chunkHeader, int64) {})
}

// readBackup also calls found with each chunk that the backup has, and with the offset of its data.
func readBackup(r io.Reader, found func(c chunkHeader, offset int64)) (s BackupSummary, err error) {
	defer func() {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			err = damaged("the end of the backup is missing")
		}
	}()
	var offset counter
	sum := sha256.New()
	in := io.TeeReader(bufio.NewReaderSize(r, maxChunk), io.MultiWriter(sum, &offset))
	if magic, err := io.ReadAll(io.LimitReader(in, int64(len(backupMagic)))); err != nil {
		return s, err
	} else if string(magic) != backupMagic {
		return s, damaged("this is no backup: it does not begin with %q", backupMagic)
	}
	if err := binary.Read(in, binary.BigEndian, &s.Head); err != nil {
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
		if s.Chunks = append(s.Chunks, c.ID[:]...); c.Size > 0 {
			found(c, int64(offset))
		}
		if _, err := io.CopyN(io.Discard, in, int64(c.Size)); err != nil {
			return s, err
		}
	}
	s.Sum = backupSum(sum.Sum(nil))
	switch end, err := io.ReadAll(io.LimitReader(in, sha256.Size+1)); {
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
