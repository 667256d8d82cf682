package store

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/hashicorp/raft"
)

// The format of the staging file. A segment is overwritten from its beginning, batch by batch. Each
// batch fills whole sectors, which a disk writes atomically. A sector has these fields, with their
// sizes in bytes:
//
//	CRC-32C (4), cycle (4), batch number (4), content (500)
//
// The CRC covers the sector's file offset and the other fields. Batches are numbered from 1 in each
// cycle. So every sector is either zero, left over from an older cycle, part of a known batch, or
// corrupted. A torn write can be told from corruption, and the end of the log is never guessed.
//
// The content of a batch is its length (4), the index of its first entry (8), and the entries. Each
// entry has its term (8), type (1), checksum (5), data length (4), and data. Numbers are little-endian.
const (
	sector        = 512
	sectorHead    = 12
	sectorContent = sector - sectorHead
	batchHead     = 12
	entryHead     = 8 + 1 + sumLen + 4
)

// sectorsFor returns how many sectors a batch needs whose encoded entries have the given size.
func sectorsFor(bytes int) int64 {
	return int64((batchHead + bytes + sectorContent - 1) / sectorContent)
}

// appendBatch encodes entries as the content of one batch. b must be empty, but may have capacity.
func appendBatch(b []byte, entries []*raft.Log) []byte {
	b = append(b, 0, 0, 0, 0)
	b = binary.LittleEndian.AppendUint64(b, entries[0].Index)
	for _, e := range entries {
		b = binary.LittleEndian.AppendUint64(b, e.Term)
		b = append(b, byte(e.Type))
		b = append(b, e.Extensions...)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Data)))
		b = append(b, e.Data...)
	}
	binary.LittleEndian.PutUint32(b, uint32(len(b)))
	return b
}

// decodeBatch decodes the content of a batch, and appends its entries to entries. Their indexes must
// continue without a gap.
func decodeBatch(entries []*raft.Log, b []byte) ([]*raft.Log, error) {
	if len(b) < batchHead {
		return entries, fmt.Errorf("%w: a batch has %d bytes", ErrDamaged, len(b))
	}
	index := binary.LittleEndian.Uint64(b[4:])
	for b = b[batchHead:]; len(b) > 0; index++ {
		if len(b) < entryHead || uint64(len(b)-entryHead) < uint64(binary.LittleEndian.Uint32(b[entryHead-4:])) {
			return entries, fmt.Errorf("%w: log entry %d is incomplete", ErrDamaged, index)
		}
		end := entryHead + int(binary.LittleEndian.Uint32(b[entryHead-4:]))
		e := &raft.Log{
			Index: index, Term: binary.LittleEndian.Uint64(b), Type: raft.LogType(b[8]),
			Extensions: b[9 : 9+sumLen : 9+sumLen], Data: b[entryHead:end:end],
		}
		if n := len(entries); n > 0 && entries[n-1].Index+1 != index {
			return entries, fmt.Errorf("%w: log entry %d follows entry %d", ErrDamaged, index, entries[n-1].Index)
		}
		if err := Verify(e); err != nil {
			return entries, err
		}
		entries, b = append(entries, e), b[end:]
	}
	return entries, nil
}

// appendSectors splits the content of a batch into checksummed sectors, and appends them to b. at is
// the file offset to which they will be written.
func appendSectors(b, content []byte, at int64, cycle, batch uint32) []byte {
	for len(content) > 0 {
		n := min(len(content), sectorContent)
		from := len(b)
		b = append(b, 0, 0, 0, 0)
		b = binary.LittleEndian.AppendUint32(b, cycle)
		b = binary.LittleEndian.AppendUint32(b, batch)
		b = append(b, content[:n]...)
		b = append(b, zeros[:sectorContent-n]...)
		binary.LittleEndian.PutUint32(b[from:], sectorSum(b[from:], at))
		content, at = content[n:], at+sector
	}
	return b
}

var zeros [sector]byte

// sectorSum returns the checksum of the sector b at the file offset at. Including the offset detects
// misdirected writes.
func sectorSum(b []byte, at int64) uint32 {
	var place [8]byte
	binary.LittleEndian.PutUint64(place[:], uint64(at))
	return crc32.Update(crc32.Checksum(place[:], castagnoli), castagnoli, b[4:sector])
}

// readBatches returns the batch number of each sector in b, or 0 for a sector that is zero or from an
// older cycle. If a sector is corrupted, it returns the numbers before that one, and an error.
func readBatches(b []byte, at int64, cycle uint32) ([]uint32, error) {
	batches := make([]uint32, len(b)/sector)
	for i := range batches {
		s := b[i*sector : (i+1)*sector]
		if [sector]byte(s) == zeros {
			continue
		}
		pos := at + int64(i)*sector
		if binary.LittleEndian.Uint32(s) != sectorSum(s, pos) {
			return batches[:i], fmt.Errorf("%w: the sector at byte %d does not match its checksum", ErrDamaged, pos)
		}
		switch c := binary.LittleEndian.Uint32(s[4:]); {
		case c > cycle:
			return batches[:i], fmt.Errorf("%w: the sector at byte %d is of cycle %d, the last one was %d",
				ErrDamaged, pos, c, cycle)
		case c == cycle:
			batches[i] = binary.LittleEndian.Uint32(s[8:])
		}
	}
	return batches, nil
}

// readSegment appends the entries that were written to the segment b in the given cycle. at is the
// segment's file offset. A torn last batch is ignored. On corruption, readSegment returns the
// entries before it, and an error.
func readSegment(entries []*raft.Log, b []byte, at int64, cycle uint32) ([]*raft.Log, error) {
	batches, damage := readBatches(b, at, cycle)
	i, next := 0, uint32(1)
	for ; i < len(batches) && batches[i] == next; next++ {
		size := binary.LittleEndian.Uint32(b[i*sector+sectorHead:])
		n := (int(size) + sectorContent - 1) / sectorContent
		if n == 0 || i+n > len(batches) {
			tooLong := fmt.Errorf("%w: the batch at byte %d has %d bytes", ErrDamaged, at+int64(i)*sector, size)
			return entries, cmp.Or(damage, tooLong)
		}
		if slices.ContainsFunc(batches[i:i+n], func(b uint32) bool { return b != next }) {
			break
		}
		content := make([]byte, 0, n*sectorContent) // a new buffer for each batch, because the entries point into it
		for ; n > 0; n, i = n-1, i+1 {
			content = append(content, b[i*sector+sectorHead:(i+1)*sector]...)
		}
		var err error
		if entries, err = decodeBatch(entries, content[:size]); err != nil {
			return entries, err
		}
	}
	for ; i < len(batches); i++ { // only sectors of one torn batch may follow
		if batches[i] != 0 && batches[i] != next {
			return entries, fmt.Errorf("%w: batch %d is incomplete, but batch %d is there, at byte %d",
				ErrDamaged, next, batches[i], at+int64(i)*sector)
		}
	}
	return entries, damage
}
