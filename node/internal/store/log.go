package store

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/parley-chat/parley/internal/pause"
)

// log implements raft.LogStore. Each entry has a checksum, and there are no gaps.
//
// A new entry is first appended in memory, then fsynced to the staging file, and eventually moved
// from both to raft-boltdb:
//
//	raft-boltdb | recent: synced to the staging file | recent: unsynced
//	first                                                         last
//
// A leader writes entries to its own disk in parallel with replicating them (Ongaro's dissertation,
// section 10.2.1). So on a leader, StoreLogs returns before the entries are synced, and a goroutine
// writes them.
//
// Raft then counts this node toward the majority too early, and may commit entries prematurely. That
// never becomes visible: the state machine waits in [Store.Commit], and the commit index sent to
// followers is capped by [Store.Durable]. A new term is stored only after all entries are synced, so
// this node cannot vote or acknowledge anything in a later term while it has unsynced entries.
type log struct {
	bolt     *raftboltdb.BoltStore
	failStop *failStop

	appending sync.Mutex // held while entries are written to the staging file
	stage     *stage
	moving    sync.Mutex // held while the entries in raft-boltdb change
	// replacing is held, after moving, while Compact replaces bolt. Whoever uses bolt without holding
	// moving needs the read lock.
	replacing sync.RWMutex

	mu          sync.Mutex  // guards the fields below; acquired after appending and moving
	first, last uint64      // the range of indexes in the log; both 0 if it is empty
	entries     []entryInfo // one for each index from first to last
	bytes       int         // the total size of the data of all entries
	recent      []*raft.Log // the newest entries, which are not in raft-boltdb yet
	unsynced    int         // number of entries at the end of recent that are not synced yet
	synced      sync.Cond   // broadcast when entries have been synced, or the disk has failed
	snapshot    raft.Log    // a placeholder for the last entry of the newest snapshot
	closed      bool

	leads         atomic.Pointer[func() bool] // reports whether this node is the leader
	write         chan struct{}               // wakes the goroutine that syncs a leader's entries
	quit          chan struct{}               // closed to stop the goroutine that moves entries to raft-boltdb
	writer, mover sync.WaitGroup
}

// entryInfo is the metadata of a log entry that is kept in memory, so that it needs no disk read.
type entryInfo struct {
	term      uint64
	size, sum uint32
}

// EntryID identifies a log entry. In Raft, index and term are enough for that. The checksum detects
// the case that must never happen: two leaders in one term, with different entries.
type EntryID struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	Sum   uint32 `json:"sum,omitempty"` // the entry's CRC-32C, or 0 if it is unknown
}

// IDOf returns the ID of an entry.
func IDOf(l *raft.Log) EntryID { return EntryID{l.Index, l.Term, checksum(l)} }

// Before reports whether a log that ends with e is less up to date than one that ends with f, by
// the rule of Raft's elections.
func (e EntryID) Before(f EntryID) bool {
	return e.Term < f.Term || e.Term == f.Term && e.Index < f.Index
}

var _ raft.MonotonicLogStore = (*log)(nil)

// IsMonotonic makes Raft empty the log after it has installed a snapshot, so that
// there is no gap.
func (l *log) IsMonotonic() bool { return true }

// FirstIndex implements raft.LogStore.
func (l *log) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, nil
}

// LastIndex implements raft.LogStore.
func (l *log) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, nil
}

// GetLog implements raft.LogStore.
func (l *log) GetLog(index uint64, entry *raft.Log) error {
	if l.inMemory(index, entry) {
		return nil
	}
	l.replacing.RLock()
	defer l.replacing.RUnlock()
	return l.failStop.do("reading the log", func() error {
		switch err := l.bolt.GetLog(index, entry); {
		case errors.Is(err, raft.ErrLogNotFound):
			return err
		case err != nil:
			return fmt.Errorf("%w: log entry %d: %v", ErrDamaged, index, err)
		case entry.Index != index:
			return fmt.Errorf("%w: log entry %d is stored as %d", ErrDamaged, entry.Index, index)
		}
		return Verify(entry)
	})
}

// id returns the ID of an entry, or the zero ID if the entry is not in the log.
func (l *log) id(index uint64) EntryID {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.last != 0 && l.first <= index && index <= l.last:
		e := l.entries[index-l.first]
		return EntryID{index, e.term, e.sum}
	case index == l.snapshot.Index:
		return EntryID{Index: index, Term: l.snapshot.Term}
	}
	return EntryID{}
}

// track appends the metadata of the next entry to l.entries.
func (l *log) track(e *raft.Log) {
	l.entries = append(l.entries, entryInfo{e.Term, uint32(len(e.Data)), checksum(e)})
	l.bytes += len(e.Data)
}

// entriesWithin returns how many of the newest entries fit into limit bytes, but at least 1.
func (l *log) entriesWithin(limit int) (entries uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n, bytes := len(l.entries), l.bytes
	for ; bytes > limit && n > 1; n-- {
		bytes -= int(l.entries[len(l.entries)-n].size)
	}
	return uint64(max(n, 1))
}

// inMemory copies the entry at index into entry and returns true, if it needs no disk read.
//
// That includes the last entry of a snapshot that the log directly follows. When a leader resends
// the next entries after a lost response, Raft checks them against that entry. If it were missing,
// the leader would send the snapshot again and again.
func (l *log) inMemory(index uint64, entry *raft.Log) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := uint64(len(l.recent)); index <= l.last && index > l.last-n {
		*entry = *l.recent[index-(l.last-n)-1]
		return true
	}
	if index > 1 && index == l.snapshot.Index && (l.last == 0 || l.first == index+1) {
		*entry = l.snapshot
		return true
	}
	return false
}

// StoreLog implements raft.LogStore.
func (l *log) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. On a leader, it returns before entries with commands are
// synced. It always waits for other entries, such as configurations, because Raft acts on those itself.
func (l *log) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}
	leads := l.leads.Load()
	onlyCommands := !slices.ContainsFunc(entries, func(e *raft.Log) bool { return e.Type != raft.LogCommand })
	later := leads != nil && (*leads)() && onlyCommands
	err := l.failStop.do("appending to the log", func() error { return l.add(entries, later) })
	if err != nil || later {
		return err
	}
	return l.sync()
}

// add checks entries and appends them in memory. If later is true, it wakes the
// goroutine that syncs them.
func (l *log) add(entries []*raft.Log, later bool) error {
	last, _ := l.LastIndex()
	for i, e := range entries {
		if (last != 0 || i > 0) && e.Index != last+1 {
			return fmt.Errorf("entry %d cannot follow entry %d", e.Index, last)
		}
		last = e.Index
		if err := seal(e); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return errors.New("the log is closed")
	}
	if l.last == 0 {
		l.first = entries[0].Index
	}
	l.last = last
	for _, e := range entries {
		l.track(e)
	}
	l.recent = append(l.recent, entries...)
	l.unsynced += len(entries)
	if later {
		pause.Notify(l.write)
	}
	return nil
}

// sync writes all unsynced entries to the staging file.
func (l *log) sync() error {
	l.appending.Lock()
	defer l.appending.Unlock()
	for more := true; more; {
		var err error
		if more, err = l.syncSome(); err != nil {
			return err
		}
	}
	return nil
}

// syncSome writes as many unsynced entries as fit into one segment of the staging file. It returns
// false if there was nothing to write.
func (l *log) syncSome() (more bool, err error) {
	l.mu.Lock()
	entries := l.recent[len(l.recent)-l.unsynced:]
	l.mu.Unlock()
	if len(entries) == 0 {
		return false, nil
	}
	written := 0
	defer func() { // deferred, so that waiters also wake if a disk failure terminates this goroutine
		l.mu.Lock()
		defer l.mu.Unlock()
		l.unsynced -= written
		l.synced.Broadcast()
	}()
	n, ok := l.stage.waitSpace(entries)
	if !ok {
		return false, l.failStop.stop(errFailed)
	}
	err = l.failStop.do("appending to the log", func() error { return l.stage.append(entries[:n]) })
	if err != nil {
		return false, err
	}
	written = n
	return true, nil
}

// writeForLeader syncs a leader's entries in the background, until the log is closed or the disk fails.
func (l *log) writeForLeader() {
	for range l.write {
		if err := l.sync(); err != nil {
			return
		}
	}
}

// waitSynced waits until the entry at index, and all before it, are synced.
func (l *log) waitSynced(index uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.unsynced > 0 && index > l.last-uint64(l.unsynced) {
		if l.failStop.failed.Load() {
			return l.failStop.stop(errFailed)
		}
		l.synced.Wait()
	}
	return nil
}

// durable returns the commit index, capped at the index of the last synced entry.
func (l *log) durable(commit uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.unsynced == 0 {
		return commit
	}
	return min(commit, l.last-uint64(l.unsynced))
}

// move moves the entries of full segments to raft-boltdb, until the log is closed or
// the disk fails.
func (l *log) move() {
	defer close(l.stage.free)
	for {
		select {
		case full := <-l.stage.full:
			if err := l.moveSegment(full); err != nil {
				return
			}
		case <-l.quit:
			return
		}
	}
}

// moveSegment moves a full segment's entries to raft-boltdb, and frees the segment for reuse.
func (l *log) moveSegment(full segment) error {
	if err := l.moveUpTo(full.last); err != nil {
		return err
	}
	l.moving.Lock()
	defer l.moving.Unlock()
	return l.stage.release(full)
}

// moveUpTo moves the recent entries up to index to into raft-boltdb. They must be synced.
func (l *log) moveUpTo(to uint64) error {
	for {
		if more, err := l.moveSome(to); !more {
			return err
		}
	}
}

// moveBytes is roughly how much one transaction moves to raft-boltdb. A larger one would delay votes,
// which use the same database. Smaller ones would cost more, because each transaction rewrites the
// last entries of the one before.
const moveBytes = 2 << 20

// moveSome moves the oldest recent entries, up to index to, into raft-boltdb in one transaction. It
// returns false if there was nothing to move.
func (l *log) moveSome(to uint64) (more bool, err error) {
	l.moving.Lock()
	defer l.moving.Unlock()
	l.mu.Lock()
	n, size := 0, 0
	for n < len(l.recent) && l.recent[n].Index <= to && size < moveBytes {
		size += len(l.recent[n].Data)
		n++
	}
	entries := l.recent[:n:n]
	l.mu.Unlock()
	if n == 0 {
		return false, nil
	}
	err = l.failStop.do("moving the log", func() error { return l.bolt.StoreLogs(entries) })
	if err != nil {
		return false, err
	}
	l.dropRecent(entries[n-1].Index)
	return true, nil
}

// dropRecent drops the in-memory copies of the entries up to index to.
func (l *log) dropRecent(to uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := 0
	for n < len(l.recent) && l.recent[n].Index <= to {
		l.recent[n] = nil
		n++
	}
	l.recent = l.recent[n:]
	if len(l.recent) == 0 {
		l.recent = nil
	}
}

// DeleteRange implements raft.LogStore. Raft deletes old entries after a snapshot
// (compaction), and the newest ones when a new leader replaces them (truncation).
//
// After a crash, compacted entries may reappear from the staging file. That is harmless, because they
// were committed. Truncated entries must not reappear, so a truncation first moves all entries to
// raft-boltdb and empties the staging file.
func (l *log) DeleteRange(low, high uint64) error {
	if err := l.waitSynced(high); err != nil {
		return err
	}
	if last, _ := l.LastIndex(); high >= last && last != 0 {
		if err := l.unstage(); err != nil {
			return err
		}
	}
	if err := l.cut(low, high); err != nil {
		return err
	}
	for more := true; more; {
		var err error
		if more, err = l.deleteSome(); err != nil {
			return err
		}
	}
	return nil
}

// unstage empties the staging file, by waiting until both of its segments have been moved to raft-boltdb.
func (l *log) unstage() error {
	l.appending.Lock()
	defer l.appending.Unlock()
	for range 2 { // the second rotation waits until the segment that was being written has been moved
		if !l.stage.rotate() {
			return l.failStop.stop(errFailed)
		}
	}
	return nil
}

// cut removes a range from one end of the log in memory, and persists which entries raft-boltdb must
// still have. Only then may the range be deleted there, or a crash would look like corruption.
func (l *log) cut(low, high uint64) error {
	// Even entries that are about to be deleted must be moved. Later ones may follow before raft-boltdb has
	// deleted the older ones, and a crash would then find a gap.
	if err := l.moveUpTo(high); err != nil {
		return err
	}
	l.moving.Lock()
	defer l.moving.Unlock()
	err := l.failStop.do("deleting from the log", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		low, high = max(low, l.first), min(high, l.last)
		if l.last == 0 || low > high {
			return nil
		}
		if low > l.first && high < l.last {
			return fmt.Errorf("entries %d to %d are in the middle of the log, %d to %d", low, high, l.first, l.last)
		}
		from, to := low-l.first, high-l.first+1
		for _, e := range l.entries[from:to] {
			l.bytes -= int(e.size)
		}
		if low == l.first {
			l.first, l.entries = high+1, l.entries[to:]
		} else {
			l.last, l.entries = low-1, l.entries[:from]
		}
		if len(l.entries) == 0 {
			l.first, l.last = 0, 0
		}
		return nil
	})
	if err != nil {
		return err
	}
	return l.stage.saveState()
}

// deleteChunk is the most entries that one transaction deletes. It is small because votes use the
// same database, and have to wait for the transaction.
const deleteChunk = 512

// deleteSome deletes up to deleteChunk entries that cut has removed from the log, in one transaction.
// It works inward from one end of raft-boltdb, so a crash between two transactions leaves no gap. It
// returns false if there was nothing to delete.
func (l *log) deleteSome() (more bool, err error) {
	l.moving.Lock()
	defer l.moving.Unlock()
	l.mu.Lock()
	keepFirst, keepLast := l.first, l.last
	l.mu.Unlock()
	err = l.failStop.do("deleting from the log", func() error {
		first, last, err := l.boltRange()
		if err != nil || last == 0 {
			return err
		}
		switch {
		case last > keepLast: // newest first, because Reconcile can repair a log that only lacks its end
			first = max(first, keepLast+1, last-min(last, deleteChunk-1))
		case first < keepFirst:
			last = min(keepFirst-1, first+deleteChunk-1)
		default:
			return nil
		}
		more = true
		return l.deleteFromBolt(first, last)
	})
	return more, err
}

// boltRange returns the first and the last index in raft-boltdb.
func (l *log) boltRange() (first, last uint64, err error) {
	if first, err = l.bolt.FirstIndex(); err != nil {
		return 0, 0, err
	}
	last, err = l.bolt.LastIndex()
	return first, last, err
}

// deleteFromBolt deletes entries, and verifies that they are gone. raft-boltdb deletes while it
// iterates with a cursor, and bbolt does not guarantee that this works.
func (l *log) deleteFromBolt(low, high uint64) error {
	if err := l.bolt.DeleteRange(low, high); err != nil {
		return err
	}
	first, last, err := l.boltRange()
	if err == nil && first <= high && last >= low {
		err = fmt.Errorf("raft-boltdb has entries %d to %d after it has deleted %d to %d", first, last, low, high)
	}
	return err
}

// close syncs the remaining entries and stops the goroutines. Further calls do nothing.
func (l *log) close() error {
	l.mu.Lock()
	closed := l.closed || l.quit == nil
	l.closed = true
	l.mu.Unlock()
	if closed {
		return nil
	}
	close(l.write) // safe, because add does not signal once closed is set
	l.writer.Wait()
	close(l.quit)
	l.mover.Wait()
	return l.stage.f.Close()
}
