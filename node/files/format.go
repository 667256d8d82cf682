package files

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/internal/fair"
)

// A stored file is
//
//	the file | its preview | crc32c u32 for each block of these | parley.File as JSON | its length u32 | its crc32c u32
//
// All numbers are big-endian.
const (
	blockSize = 64 << 10  // unit of checksums, and so the memory that a reader needs
	stepSize  = 256 << 10 // unit of writes; with smaller ones, system calls dominate
	partSize  = 1 << 20   // unit of fsyncs; larger ones stall the Raft log's fsyncs, and smaller ones are slow
	maxJSON   = 4 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var steps = sync.Pool{New: func() any { return new([stepSize]byte) }}

// writer writes a new file under its temporary name, and computes the checksums of its blocks.
type writer struct {
	s      *store
	path   string
	onPart func(size int64) // is called before a part is synced

	size int64
	sums []byte
}

// write copies the content and the preview from r. Each part is fsynced while the next one arrives.
func (w *writer) write(r io.Reader) (err error) {
	var syncing errgroup.Group
	defer func() { err = cmp.Or(err, syncing.Wait()) }()
	step := steps.Get().(*[stepSize]byte)
	defer steps.Put(step)
	var yielder fair.Yielder // without yielding, chat messages are delayed by milliseconds on each node
	for {
		n, err := fill(step[:], r)
		if n == 0 || err != nil {
			return err
		}
		yielder.Yield()
		for block := range slices.Chunk(step[:n], blockSize) {
			w.sums = binary.BigEndian.AppendUint32(w.sums, crc32.Checksum(block, castagnoli))
		}
		if err := w.s.writeAt(w.path, step[:n], w.size); err != nil {
			return err
		}
		yielder.Yield()
		if w.size += int64(n); w.size%partSize == 0 {
			w.onPart(w.size)
			if err := syncing.Wait(); err != nil {
				return err
			}
			old := w.size - 8*partSize // newer parts stay in the page cache, because they are still to be sent
			syncing.Go(func() error { return w.s.flushPart(w.path, old) })
		}
	}
}

// fill reads until b is full or r ends. Unlike io.ReadFull, it distinguishes a short last read from a
// truncated body, whose reader returns io.ErrUnexpectedEOF itself.
func fill(b []byte, r io.Reader) (n int, err error) {
	for n < len(b) && err == nil {
		var read int
		read, err = r.Read(b[n:])
		n += read
	}
	if err == io.EOF {
		err = nil
	}
	return n, err
}

// footer appends the block checksums and the file's metadata.
func (w *writer) footer(f parley.File) error {
	text, err := json.Marshal(f)
	if err != nil {
		return err
	}
	b := binary.BigEndian.AppendUint32(append(w.sums, text...), uint32(len(text)))
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(text, castagnoli))
	err = w.s.writeAt(w.path, b, w.size)
	w.size += int64(len(b))
	return err
}

// add stores a copy of a file from another store. r yields its content and then its preview.
func (s *store) add(f parley.File, r io.Reader) error {
	w := writer{s: s, path: s.path(f.ID, extCopy), onPart: func(int64) {}}
	defer func() { _ = os.Remove(w.path) }() // the next start deletes what is left
	if err := checkHash(f, r, w.write); err != nil {
		return err
	}
	if err := w.footer(f); err != nil {
		return err
	}
	return s.commit(w.path, f)
}

// checkHash passes the content and the preview in r to read. It returns an error unless the content
// matches the file's SHA-256 and the preview is complete.
func checkHash(f parley.File, r io.Reader, read func(io.Reader) error) error {
	sum, preview := sha256.New(), &io.LimitedReader{R: r, N: f.Preview}
	if err := read(io.MultiReader(io.TeeReader(io.LimitReader(r, f.Size), sum), preview)); err != nil {
		return err
	}
	if parley.FileHash(sum.Sum(nil)) != f.Hash || preview.N > 0 {
		return damaged(f, "the SHA-256")
	}
	return nil
}

func damaged(f parley.File, what string) error {
	return fmt.Errorf("%w: file %v: %s does not match", disk.ErrDamaged, f.ID, what)
}

// describe reads the metadata from the footer of the file with the ID and hash of f.
func (s *store) describe(f parley.File) (found parley.File, err error) {
	info, err := os.Stat(s.pathOf(f))
	if err != nil {
		return found, err
	}
	b := make([]byte, min(info.Size(), maxJSON))
	if err := s.readAt(s.pathOf(f), b, info.Size()-int64(len(b))); err != nil {
		return found, err
	}
	end := int64(len(b)) - 8
	if end < 0 {
		return found, damaged(f, "the size")
	}
	text := b[max(0, end-int64(binary.BigEndian.Uint32(b[end:]))):end]
	intact := crc32.Checksum(text, castagnoli) == binary.BigEndian.Uint32(b[end+4:])
	if !intact || json.Unmarshal(text, &found) != nil || found.ID != f.ID || found.Hash != f.Hash {
		return parley.File{}, damaged(f, "the description")
	}
	return found, nil
}

// read reads as many blocks as fit into b, and verifies their CRCs. at must be the start of a block.
func (s *store) read(f parley.File, b []byte, at int64) ([]byte, error) {
	b = b[:max(0, min(int64(len(b)), f.Bytes()-at))]
	sums := make([]byte, (len(b)+blockSize-1)/blockSize*4)
	err := cmp.Or(s.readAt(s.pathOf(f), b, at), s.readAt(s.pathOf(f), sums, f.Bytes()+at/blockSize*4))
	for i := 0; i < len(b) && err == nil; i += blockSize {
		if crc32.Checksum(b[i:min(i+blockSize, len(b))], castagnoli) != binary.BigEndian.Uint32(sums[i/blockSize*4:]) {
			err = damaged(f, fmt.Sprintf("the checksum at byte %d", at+int64(i)))
		}
	}
	return b, err
}

// reader gives random access to a file and its preview, on top of a source that reads aligned blocks.
type reader struct {
	file parley.File
	read func(f parley.File, b []byte, at int64) ([]byte, error) // as store.read

	buf  []byte
	last []byte // the blocks that were read last
	at   int64  // offset of last
}

// newReader returns a reader that fetches step bytes at a time through read.
func newReader(f parley.File, step int64, read func(parley.File, []byte, int64) ([]byte, error)) *io.SectionReader {
	return io.NewSectionReader(&reader{file: f, read: read, buf: make([]byte, min(step, f.Bytes()))}, 0, f.Bytes())
}

// ReadAt implements [io.ReaderAt], but is not safe for concurrent use.
func (r *reader) ReadAt(b []byte, at int64) (n int, err error) {
	for n < len(b) {
		if at < r.at || at >= r.at+int64(len(r.last)) {
			r.at = at - at%blockSize
			if r.last, err = r.read(r.file, r.buf, r.at); err != nil {
				r.last = nil
				return n, err
			}
		}
		copied := copy(b[n:], r.last[at-r.at:])
		n += copied
		at += int64(copied)
	}
	return n, nil
}
