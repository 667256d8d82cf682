package fsm

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/internal/disk"
)

// Snapshots returns the snapshot store for Raft. Raft must be configured with
// NoSnapshotRestoreOnStart, because Open has already loaded the checkpoint.
func (f *FSM) Snapshots() raft.SnapshotStore { return f.snaps }

// snapshots is Raft's snapshot store. The checkpoint file is the only snapshot in it:
//
//   - Raft takes a snapshot: the FSM makes sure that the checkpoint reaches its index.
//   - Raft sends a snapshot: the node sends the checkpoint file from a read
//     transaction, which does not block later checkpoints.
//   - Raft receives a snapshot: the node writes it to a temporary file, syncs and
//     verifies it. Then Raft calls Restore, which replaces the checkpoint file.
type snapshots struct {
	fsm *FSM

	mu       sync.Mutex           // must be locked before fsm.mu
	streams  map[*stream]struct{} // snapshots and backups that are being sent
	received *received            // a snapshot that is verified but not yet restored, or nil
	closed   bool

	compacted bool // see FSM.IsCompacted
}

var _ raft.SnapshotStore = (*snapshots)(nil)

// checkpointID is the ID of the checkpoint in the snapshot store.
const checkpointID = "checkpoint"

func snapshotMeta(m raftMeta, id string, size int64) *raft.SnapshotMeta {
	meta := &raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, ID: id, Index: m.index, Term: m.term,
		ConfigurationIndex: m.confIndex, Size: size,
	}
	if m.conf != "" {
		meta.Configuration = raft.DecodeConfiguration([]byte(m.conf))
	}
	return meta
}

// List implements raft.SnapshotStore. It returns the checkpoint, or nothing on a new
// node.
func (s *snapshots) List() ([]*raft.SnapshotMeta, error) {
	tx, m, err := s.begin()
	if err != nil {
		return nil, err
	}
	size := tx.Size()
	if err := tx.Rollback(); err != nil || m.index == 0 {
		return nil, err
	}
	return []*raft.SnapshotMeta{snapshotMeta(m, checkpointID, size)}, nil
}

// begin opens a read transaction on the checkpoint, and returns it with the checkpoint's Raft
// metadata. The caller must roll it back.
func (s *snapshots) begin() (tx *bbolt.Tx, m raftMeta, err error) {
	tx, err = s.fsm.begin(func(*state) {})
	if err != nil {
		return nil, m, err
	}
	err = disk.CatchPanic(func() error {
		m, err = txRaftMeta(tx)
		return err
	})
	if err != nil {
		s.fsm.fail(err)
		return nil, m, errors.Join(err, tx.Rollback())
	}
	return tx, m, nil
}

func txRaftMeta(tx *bbolt.Tx) (m raftMeta, err error) {
	key := []byte(keyRaft)
	payload, err := checkpoint.Meta.Get(tx, key)
	if err != nil {
		return m, err
	}
	m, ok := readRaftMeta(payload)
	if !ok {
		return m, checkpoint.Meta.Malformed(key)
	}
	return m, nil
}

// Open implements raft.SnapshotStore. The checkpoint may have advanced since List, but the
// returned metadata always matches the returned data.
func (s *snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return nil, nil, ErrClosed
	case s.received != nil && s.received.path == id:
		// Raft opens a received snapshot only to pass it to Restore, which ignores the reader.
		return snapshotMeta(s.received.contents.raftMeta, id, 0), io.NopCloser(strings.NewReader("")), nil
	case id != checkpointID:
		return nil, nil, fmt.Errorf("fsm: no snapshot %q", id)
	}
	tx, m, err := s.begin()
	if err != nil {
		return nil, nil, err
	}
	meta := snapshotMeta(m, checkpointID, tx.Size())
	return meta, s.newStream(tx, func(tx *bbolt.Tx, out io.Writer) error {
		_, err := tx.WriteTo(out)
		return err
	}), nil
}

// stream runs write in a goroutine on a read transaction of the checkpoint, and returns a reader
// for its output.
func (s *snapshots) stream(write func(*bbolt.Tx, io.Writer) error) (*stream, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, ErrClosed
	}
	tx, _, err := s.begin()
	if err != nil {
		return nil, err
	}
	return s.newStream(tx, write), nil
}

// stream is a pipe through which a goroutine sends a snapshot or a backup from a read transaction.
// The goroutine exits at the end of the data, or on Close or abort.
type stream struct {
	*io.PipeReader
	snaps *snapshots
	out   *io.PipeWriter
	done  chan struct{}
}

var errAborted = errors.New("fsm: the state was replaced while its snapshot was being sent")

// newStream starts a stream, which takes ownership of tx. The caller must hold s.mu.
func (s *snapshots) newStream(tx *bbolt.Tx, write func(*bbolt.Tx, io.Writer) error) *stream {
	st := &stream{snaps: s, done: make(chan struct{})}
	st.PipeReader, st.out = io.Pipe()
	if s.streams == nil {
		s.streams = make(map[*stream]struct{})
	}
	s.streams[st] = struct{}{}
	go func() {
		defer close(st.done)
		err := disk.CatchPanic(func() error { return write(tx, st.out) })
		st.out.CloseWithError(errors.Join(err, tx.Rollback())) // a nil error gives the reader io.EOF
	}()
	return st
}

// Close stops the stream, and waits until its transaction has ended.
func (st *stream) Close() error {
	err := st.PipeReader.Close()
	<-st.done
	st.snaps.mu.Lock()
	defer st.snaps.mu.Unlock()
	delete(st.snaps.streams, st)
	return err
}

// abort stops the stream, and makes its reader fail with errAborted.
func (st *stream) abort() {
	st.out.CloseWithError(errAborted)
	<-st.done
}

// lock aborts all snapshot and backup streams, and keeps new ones from starting until unlock.
func (s *snapshots) lock() {
	s.mu.Lock()
	for st := range s.streams {
		st.abort()
	}
	s.streams = nil
}

func (s *snapshots) unlock() { s.mu.Unlock() }

func (s *snapshots) close() {
	s.lock()
	defer s.unlock()
	s.closed = true
}

// Create implements raft.SnapshotStore. Raft then calls snapshot.Persist for a snapshot
// of this node, or sink.Write for one that it receives.
func (s *snapshots) Create(_ raft.SnapshotVersion, index, term uint64, conf raft.Configuration,
	confIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	if err := s.fsm.Err(); err != nil {
		return nil, err
	}
	return &sink{snaps: s, meta: raftMeta{
		index: index, term: term, confIndex: confIndex, conf: string(raft.EncodeConfiguration(conf)),
	}}, nil
}

// sink is a snapshot that is being taken or received. Its methods are not called
// concurrently.
type sink struct {
	snaps *snapshots
	meta  raftMeta
	file  *os.File // temporary file for a received snapshot; nil until the first Write
}

// ID implements raft.SnapshotSink.
func (s *sink) ID() string {
	if s.file == nil {
		return checkpointID
	}
	return s.file.Name()
}

// persist makes sure that the checkpoint on disk covers the index of Raft's snapshot.
func (s *sink) persist() error {
	f := s.snaps.fsm
	if f.advanceRaftMeta(s.meta) {
		return f.checkpoint()
	}
	return nil
}

// advanceRaftMeta brings the state's index, term and configuration up to those of a snapshot that
// Raft is taking. All commands up to m.index have been applied. It reports whether a checkpoint
// must be written to cover the snapshot.
//
// Raft does not pass every entry to the FSM, so the state's index can be lower than m.index. But
// Raft then compacts its log up to m.index. Without this step, a restart would find a gap between
// the checkpoint and the log.
func (f *FSM) advanceRaftMeta(m raftMeta) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	st := f.st
	if st.confIndex <= m.confIndex { // confIndex must never decrease, because the results of commands depend on it
		st.confIndex, st.conf = m.confIndex, m.conf
	}
	if st.index < m.index {
		st.index, st.term = m.index, m.term
		f.applied.advance(m.index)
	}
	was := &st.older.raftMeta
	return !st.older.stored || was.index < m.index || (was.confIndex <= m.index && was.conf != st.conf)
}

// Write implements raft.SnapshotSink. It is called with the data of a snapshot that
// another node sends.
func (s *sink) Write(p []byte) (n int, err error) {
	if s.file == nil {
		if s.file, err = s.snaps.createIncoming(); err != nil {
			return 0, err
		}
	}
	return s.file.Write(p)
}

// incomingPattern matches the names of the temporary files for received snapshots.
const incomingPattern = checkpointName + ".*" + tempSuffix

// createIncoming creates the temporary file for a snapshot that begins to arrive.
func (s *snapshots) createIncoming() (*os.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.compacted = false
	return os.CreateTemp(s.fsm.cfg.Dir, incomingPattern)
}

// Close implements raft.SnapshotSink. If it returns nil, a received snapshot has been fsynced and
// verified.
func (s *sink) Close() error {
	if s.file == nil {
		return nil
	}
	c, err := s.verify()
	if err != nil {
		return errors.Join(err, s.Cancel())
	}
	s.snaps.mu.Lock()
	defer s.snaps.mu.Unlock()
	if previous := s.snaps.received; previous != nil {
		if err := os.Remove(previous.path); err != nil {
			return err
		}
	}
	s.snaps.received = &received{path: s.file.Name(), contents: c}
	return nil
}

func (s *sink) verify() (*contents, error) {
	if err := errors.Join(s.file.Sync(), s.file.Close()); err != nil {
		return nil, err
	}
	c, err := verify(s.file.Name(), s.snaps.fsm.cfg.Logger)
	if err == nil && (c.index != s.meta.index || c.term != s.meta.term) {
		err = fmt.Errorf("fsm: received the snapshot of index %d and term %d instead of index %d and term %d",
			c.index, c.term, s.meta.index, s.meta.term)
	}
	return c, err
}

// Cancel implements raft.SnapshotSink.
func (s *sink) Cancel() error {
	if s.file == nil {
		return nil
	}
	s.file.Close() // the error is ignored, because verify may have closed the file already
	return os.Remove(s.file.Name())
}

// received is a verified snapshot in a temporary file.
type received struct {
	path     string
	contents *contents
}

// Snapshot implements raft.FSM. It copies nothing, because the checkpoint is the
// snapshot.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) { return snapshot{}, f.Err() }

type snapshot struct{}

// Persist implements raft.FSMSnapshot.
func (snapshot) Persist(s raft.SnapshotSink) error { return s.(*sink).persist() }

// Release implements raft.FSMSnapshot.
func (snapshot) Release() {}

var errOldSnapshot = errors.New("fsm: the state is as new as the snapshot, or newer")

// Restore implements raft.FSM. It atomically replaces the state with the snapshot that was
// received last: after a crash, the node has either the old state or the new one.
//
// It rejects a snapshot that is not newer than the state. A delayed InstallSnapshot request can
// arrive after a newer one, and hashicorp/raft does not notice. It would roll back, and delete log
// entries that this node has acknowledged.
func (f *FSM) Restore(io.ReadCloser) error {
	f.checkpoints.Lock()
	defer f.checkpoints.Unlock()
	if err := f.Err(); err != nil {
		return err
	}
	f.snaps.lock()
	defer f.snaps.unlock()
	r := f.snaps.received
	if r == nil {
		return errors.New("fsm: there is no received snapshot to restore")
	}
	f.snaps.received = nil
	f.mu.RLock()
	old, applied := f.st, f.st.index
	f.mu.RUnlock()
	if r.contents.index <= applied {
		f.cfg.Logger.Info("ignored an old snapshot", "snapshot", r.contents.index, "applied", applied)
		return errors.Join(errOldSnapshot, os.Remove(r.path))
	}
	if err := disk.Rename(r.path, f.path); err != nil { // fatal: the file may now be either the old or the new one
		err = fmt.Errorf("fsm: restore: %w", err)
		f.fail(err)
		return err
	}
	db, err := checkpoint.Open(f.path)
	if err != nil {
		f.fail(err)
		return err
	}
	if f.rewrite != nil {
		f.rewrite.err = ErrReplaced
	}
	f.mu.Lock()
	f.st = newState(db, r.contents, &f.revision, &f.version)
	f.resetSearchIndex()
	f.revision.Add(1)
	f.mu.Unlock()
	if err := old.db.Close(); err != nil { // blocks until queries on the old state have finished
		f.cfg.Logger.Warn("cannot close the state that the snapshot replaced", "error", err)
	}
	f.cfg.OnEvents([]Event{{Kind: EventReset}})
	f.applied.advance(r.contents.index)
	f.stored.advance(r.contents.index)
	return nil
}
