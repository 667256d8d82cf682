package backupfile

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"io"

	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// Writer groups records into the chunks of a backup. It omits the data of chunks that the
// base of an incremental backup already lists.
type Writer struct {
	out    *bufio.Writer
	sum    hash.Hash          // of all that out has flushed
	known  map[chunkID]bool   // chunks that the base backup lists
	bucket *checkpoint.Bucket // bucket of the records in the current chunk
	chunk  []byte             // data of the current chunk
	value  []byte             // reused buffer for a record with its checksum
	err    error              // result of the last write; bufio.Writer repeats its first error
}

// NewWriter begins a backup of the state with the given [Header].Version, Index, Time and AsOf. It is a full
// backup if base is zero, and otherwise an incremental one on top of base.
func NewWriter(out io.Writer, head Header, base Summary) *Writer {
	sum := sha256.New()
	w := &Writer{out: bufio.NewWriter(io.MultiWriter(out, sum)), sum: sum, known: make(map[chunkID]bool)}
	for _, id := range base.chunkIDs() {
		w.known[id] = true
	}
	head.Base, head.BaseTime = base.Sum, base.Head.Time
	w.write([]byte(backupMagic))
	w.write(head)
	return w
}

// Chunk sizes in bytes.
const (
	minChunk   = 2 << 10  // a smaller chunk ends only at the end of its bucket
	usualChunk = 16 << 10 // average distance between content-defined chunk boundaries
	maxChunk   = 64 << 10 // a chunk ends with the record that reaches this size
)

// Add appends a record to the current chunk. Chunking is content-defined: the hash of the record's
// key decides whether the chunk ends after it. So adding or deleting a record does not shift all
// later chunks, which keeps incremental backups small.
func (w *Writer) Add(b *checkpoint.Bucket, key, payload []byte) error {
	w.value = b.Seal(w.value[:0], key, payload)
	if b != w.bucket {
		w.endChunk()
	}
	w.bucket = b
	if len(w.chunk) == 0 {
		w.chunk = appendField(w.chunk, []byte(b.String()))
	}
	w.chunk = appendField(appendField(w.chunk, key), w.value)
	isBoundary := int(b.Checksum(key, nil)%usualChunk) < len(key)+len(w.value)
	if n := len(w.chunk); n >= maxChunk || n >= minChunk && isBoundary {
		w.endChunk()
	}
	return w.err
}

// Finish writes the end of the backup, without which readers refuse it.
func (w *Writer) Finish() error {
	w.endChunk()
	w.write(chunkHeader{})
	if err := w.out.Flush(); err != nil {
		return err
	}
	w.write(w.sum.Sum(nil))
	return w.out.Flush()
}

func (w *Writer) endChunk() {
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

func (w *Writer) write(v any) { w.err = binary.Write(w.out, binary.BigEndian, v) }
