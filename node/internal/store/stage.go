package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/disk"
)

// stage is the staging file, a write-ahead log in front of raft-boltdb.
//
// An append to raft-boltdb costs two fsyncs and several pages. An append to the staging file costs
// one fsync, because the file is preallocated. A goroutine later moves the entries to raft-boltdb,
// many in each transaction.
//
// The file is a double buffer of two segments: while one is written, the other is moved. If both are
// full, appends wait. Each use of a segment is a numbered cycle, with the odd cycles in one segment
// and the even ones in the other. The oldest live cycle is stored in raft-boltdb, next to the term and
// the vote, and advancing it is the last step of moving a segment. So after a crash, an entry may be
// in both places, but never in neither.
//
// The file is read only at startup. After that, entries stay in memory until they are moved.
type stage struct {
	s    *Store
	f    *os.File
	size int64 // the size of each segment in bytes

	oldest uint32     // the oldest live cycle; sectors of earlier cycles are ignored
	moved  movedRange // the entries that raft-boltdb must contain; used only at startup

	onFlush func() (ended func())

	current segment      // the segment to which entries are appended
	full    chan segment // passes a full segment to the goroutine that moves its entries
	free    chan segment // passes it back once they are moved; closed when that goroutine exits

	content, sectors []byte // buffers that each append reuses
}

// segment is the write position in one half of the staging file, during one cycle.
type segment struct {
	cycle uint32
	end   int64  // number of bytes written
	batch uint32 // number of the last batch
	last  uint64 // index of the last entry
}

// segmentBytes is the default size of a segment. The entries of up to two segments are held in memory.
const segmentBytes = 8 << 20

// keyStage is the key in raft-boltdb for the state of the staging file: the oldest live cycle
// (8 bytes), the size of a segment (8 bytes), and a movedRange.
const keyStage = "Stage"

// waitSpace returns how many of the entries fit into the current segment. If none fits, it switches
// to the other segment, and waits until that is free. ok is false if that can no longer happen,
// because the log is closed or the disk has failed.
func (t *stage) waitSpace(entries []*raft.Log) (n int, ok bool) {
	if n := t.countFitting(entries); n > 0 {
		return n, true
	}
	ok = t.rotate()
	return max(1, t.countFitting(entries)), ok
}

func (t *stage) countFitting(entries []*raft.Log) int {
	size := 0
	for i, e := range entries {
		size += entryHead + len(e.Data)
		if t.current.end+sectorsFor(size)*sector > t.size {
			return i
		}
	}
	return len(entries)
}

// rotate waits until the other segment is free, switches to it, and hands the current one over to be
// moved. It returns false if the goroutine that moves entries has exited.
func (t *stage) rotate() bool {
	next, ok := <-t.free
	if ok {
		t.full <- t.current
		t.current = next
	}
	return ok
}

// release frees a segment for its next cycle, once its entries are in raft-boltdb.
func (t *stage) release(moved segment) error {
	if err := t.setOldest(moved.cycle + 1); err != nil {
		return err
	}
	t.free <- segment{cycle: moved.cycle + 2}
	return nil
}

func (t *stage) setOldest(cycle uint32) error {
	t.oldest = cycle
	return t.saveState()
}

// saveState writes the state of the staging file to raft-boltdb. The log's moving mutex must be held.
func (t *stage) saveState() error {
	v := binary.BigEndian.AppendUint64(nil, uint64(t.oldest))
	v = binary.BigEndian.AppendUint64(v, uint64(t.size))
	return t.s.stable.write(keyStage, t.s.log.movedRange().append(v))
}

// append writes entries to the current segment as one batch, with one fsync.
func (t *stage) append(entries []*raft.Log) error {
	t.content = appendBatch(t.content[:0], entries)
	at := t.segmentOffset(t.current.cycle) + t.current.end
	t.sectors = appendSectors(t.sectors[:0], t.content, at, t.current.cycle, t.current.batch+1)
	size := int64(len(t.sectors))
	if t.current.end+size > t.size {
		return fmt.Errorf("log entry %d has %d bytes, a segment has %d", entries[0].Index, size, t.size)
	}
	if t.onFlush != nil {
		defer t.onFlush()()
	}
	if _, err := t.f.WriteAt(t.sectors, at); err != nil {
		return err
	}
	if err := disk.SyncData(t.f); err != nil {
		return err
	}
	t.current.end += size
	t.current.batch++
	t.current.last = entries[len(entries)-1].Index
	return nil
}

// segmentOffset returns the offset of the half of the staging file that a write cycle uses. The
// two halves alternate.
func (t *stage) segmentOffset(cycle uint32) int64 { return int64(cycle%2) * t.size }

// openStage recovers the log at startup. It moves the entries of the staging file to raft-boltdb,
// verifies the whole log, opens the staging file for writing, and starts the log's goroutines.
func (l *log) openStage(s *Store, cfg Config) error {
	t := &stage{
		s:       s,
		onFlush: cfg.OnFlush,
		size:    cfg.StageBytes / 2 / sector * sector, // half of the file, in whole sectors
		full:    make(chan segment, 1),
		free:    make(chan segment, 1),
	}
	if t.size == 0 {
		t.size = segmentBytes
	}
	l.stage = t
	path := stagePath(cfg.Path)
	cycle := uint32(0)
	v, err := s.stable.read(keyStage)
	switch {
	case errors.Is(err, errNotFound) && cfg.Fresh:
		err = t.create(path)
	case errors.Is(err, errNotFound), err == nil:
		cycle, err = l.unstageFile(path, v)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if err := disk.CatchPanic(s.scan); err != nil {
		return err
	}
	// The file may contain a torn batch. Skipping to new cycles invalidates its sectors.
	if err := t.setOldest(cycle + 2); err != nil {
		return err
	}
	t.current = segment{cycle: cycle + 2}
	t.free <- segment{cycle: cycle + 3}
	if t.f, err = os.OpenFile(path, os.O_RDWR, 0); err != nil {
		return err
	}
	l.write, l.quit = make(chan struct{}, 1), make(chan struct{})
	l.writer.Go(l.writeForLeader)
	l.mover.Go(l.move)
	return nil
}

// stagePath returns the path of the staging file that belongs to the raft-boltdb file at path.
func stagePath(path string) string { return path + ".stage" }

// create atomically creates the staging file, preallocated with zeros.
func (t *stage) create(path string) error {
	f, err := os.OpenFile(path+".new", os.O_CREATE|os.O_TRUNC|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	err = disk.Allocate(f, 2*t.size)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return disk.Rename(path+".new", path)
}

// read returns the entries in the staging file, and the oldest live cycle. v is the value stored under
// keyStage. On corruption, read returns the entries before it, and an error.
func (t *stage) read(path string, v []byte) (entries []*raft.Log, oldest uint32, err error) {
	if len(v) != 16+movedLen {
		return nil, 0, fmt.Errorf("%w: value of %s has %d bytes", ErrDamaged, keyStage, len(v))
	}
	oldest = uint32(binary.BigEndian.Uint64(v))
	t.size = int64(binary.BigEndian.Uint64(v[8:]))
	t.moved = readMoved(v[16:])
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && int64(len(b)) != 2*t.size {
		return nil, 0, fmt.Errorf("%w: it has %d bytes, it was made with %d", ErrDamaged, len(b), 2*t.size)
	}
	if err != nil {
		return nil, 0, err
	}
	for _, cycle := range []uint32{oldest, oldest + 1} {
		at := t.segmentOffset(cycle)
		if entries, err = readSegment(entries, b[at:at+t.size], at, cycle); err != nil {
			return entries, 0, err
		}
	}
	return entries, oldest, nil
}

// unstageFile moves all entries in the staging file to raft-boltdb at startup. It returns the oldest
// live cycle.
func (l *log) unstageFile(path string, v []byte) (oldest uint32, err error) {
	entries, oldest, err := l.stage.read(path, v)
	if err != nil {
		return 0, err
	}
	if l.recent, err = l.notInBolt(entries); err != nil {
		return 0, err
	}
	return oldest, l.moveUpTo(math.MaxUint64)
}

// notInBolt returns the staged entries that are not in raft-boltdb yet. It verifies that those in both
// places are the same.
func (l *log) notInBolt(staged []*raft.Log) ([]*raft.Log, error) {
	first, last, err := l.boltRange()
	if err != nil || last == 0 || len(staged) == 0 {
		return staged, err
	}
	from, to := staged[0].Index, staged[len(staged)-1].Index
	if from > last+1 || to < last {
		return nil, fmt.Errorf("%w: it has log entries %d to %d, but raft-boltdb has %d to %d",
			ErrDamaged, from, to, first, last)
	}
	for i := max(first, from); i <= last; i++ {
		var e raft.Log
		if err := l.bolt.GetLog(i, &e); err != nil {
			return nil, fmt.Errorf("%w: log entry %d: %v", ErrDamaged, i, err)
		}
		if !bytes.Equal(e.Extensions, staged[i-from].Extensions) { // Extensions holds the checksum
			return nil, fmt.Errorf("%w: log entry %d is different in raft-boltdb", ErrDamaged, i)
		}
	}
	return staged[last+1-from:], nil
}
