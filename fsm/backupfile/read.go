package backupfile

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/disk"
)

// Read reads a whole backup file, verifies its checksum, and returns its summary. The error
// wraps [disk.ErrDamaged] if the file is modified, truncated, or followed by extra bytes.
func Read(r io.Reader) (Summary, error) {
	return readBackup(r, func(chunkHeader, int64) {})
}

// Peek returns the summary of a backup file without Chunks, and without verifying the checksum. The
// error wraps [disk.ErrDamaged] if the file is not a backup.
func Peek(path string) (s Summary, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return s, err
	}
	smallest := int64(len(backupMagic) + binary.Size(s.Head) + len(s.Sum))
	if !info.Mode().IsRegular() || info.Size() < smallest { // opening a named pipe would block
		return s, fmt.Errorf("%s: %w: this is not a Parley backup file", path, disk.ErrDamaged)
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

// WalkFile is like [Set.Walk] for a single file. Of an incremental backup, it visits only the records in
// the chunks that its base does not list.
func WalkFile(path string, accept func(Header) error, visit checkpoint.Visitor) (Summary, error) {
	f, err := os.Open(path)
	if err != nil {
		return Summary{}, err
	}
	defer f.Close()
	var chunks []*io.SectionReader
	s, err := readBackup(f, func(c chunkHeader, offset int64) {
		chunks = append(chunks, io.NewSectionReader(f, offset, int64(c.Size)))
	})
	if err == nil {
		err = accept(s.Head)
	}
	for i := 0; i < len(chunks) && err == nil; i++ {
		err = walkChunk(chunks[i], visit)
	}
	if err != nil {
		return s, fmt.Errorf("%s: %w", path, err)
	}
	return s, nil
}

// walkChunk calls visit with each record in a chunk of a backup.
func walkChunk(chunk *io.SectionReader, visit checkpoint.Visitor) error {
	data := make([]byte, chunk.Size())
	if _, err := chunk.ReadAt(data, 0); err != nil {
		return err
	}
	name, data, _ := cutField(data)
	i := slices.IndexFunc(checkpoint.Buckets, func(b *checkpoint.Bucket) bool { return b.String() == string(name) })
	if i < 0 {
		return fmt.Errorf("%w: a chunk belongs to the unknown bucket %.20q", disk.ErrDamaged, name)
	}
	b := checkpoint.Buckets[i]
	for len(data) > 0 {
		key, rest, hasKey := cutField(data)
		value, rest, hasValue := cutField(rest)
		if !hasKey || !hasValue {
			return fmt.Errorf("%w: a chunk of bucket %q is malformed", disk.ErrDamaged, b)
		}
		payload, err := b.Open(key, value)
		if err != nil {
			return err
		}
		if err := visit(b, key, payload); err != nil {
			return err
		}
		data = rest
	}
	return nil
}

func readBackupHeader(r io.Reader) (h Header, err error) {
	magic, err := io.ReadAll(io.LimitReader(r, int64(len(backupMagic))))
	if err != nil {
		return h, err
	}
	if string(magic) != backupMagic {
		return h, fmt.Errorf("%w: this is not a Parley backup file: it does not begin with %q", disk.ErrDamaged, backupMagic)
	}
	err = binary.Read(r, binary.BigEndian, &h)
	return h, err
}

// readBackup is like Read. It also calls found with the header and the file offset of each
// chunk whose data is in this file.
func readBackup(r io.Reader, found func(c chunkHeader, offset int64)) (s Summary, err error) {
	defer func() {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			err = fmt.Errorf("%w: the end of the backup is missing", disk.ErrDamaged)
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
	s.Sum = Sum(sum.Sum(nil))
	end, err := io.ReadAll(io.LimitReader(in, sha256.Size+1)) // one more byte detects trailing data
	switch {
	case err != nil:
		return s, err
	case len(end) < sha256.Size:
		return s, io.EOF
	case !bytes.Equal(end, s.Sum[:]):
		return s, fmt.Errorf("%w: the backup does not match its checksum", disk.ErrDamaged)
	}
	return s, nil
}

// counter counts the bytes that are written to it.
type counter int64

func (c *counter) Write(p []byte) (int, error) {
	*c += counter(len(p))
	return len(p), nil
}
