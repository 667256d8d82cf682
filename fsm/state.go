package fsm

import (
	"maps"
	"sync/atomic"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// state is the replicated state. Users and sessions are in memory. Messages are in memory
// if they are new, otherwise in the checkpoint. The directory has the positions of each
// mailbox's messages. A position says where the message is: in the active delta, in
// the older one or in the checkpoint.
//
// FSM.mu protects the state. Only the active delta changes, so the older one can be read
// without the lock.
type state struct {
	db        *bbolt.DB // the checkpoint
	directory *directory
	active    *delta // changes since the last rotate
	older     *delta // changes before that; stored or being stored, and still a cache

	readTx *bbolt.Tx // read transaction of the batch that is being applied; nil: not needed yet

	raftMeta
	counts
	policyMeta
	limits       Limits
	nodes        map[string]parley.Node
	sessions     map[parley.SessionID]*session
	classes      [numClasses]sessionClass
	rooms        map[string]*room           // by folded name
	members      int                        // of all rooms, also users who are invited or banned
	historySpace uint64                     // space of the messages that rooms and talks keep
	joined       map[string][]string        // rooms of each user; also those to which the user is invited
	roomsCreated map[parley.Incarnation]int // how many rooms each user has created, and nobody has deleted
	profiles     profiles
	dmIndex
	notifications
	editIndexes editIndexes
	editCount   uint64            // in all links
	redacted    map[uint64]bool   // positions of messages that were taken back in the two deltas
	logins      map[string]*login // cache; see login
	revision    *atomic.Uint64    // counts changes of accounts and of the policy
	version     *atomic.Uint64    // see FSM.Version

	departures []departure // the latest ones since the last start

	files        fileIndex
	filesChanged uint64 // see FSM.FilesChanged

	events []Event // of the batch that is being applied
	err    error   // a storage error: the state must not be used any more
}

// newState returns the state that a checkpoint has. revision is incremented with each
// change of an account or the policy. version gets the version of the state.
func newState(db *bbolt.DB, c *contents, revision, version *atomic.Uint64) *state {
	st := &state{
		db: db, directory: c.directory, older: newDelta(0), active: newDelta(1),
		raftMeta: c.raftMeta, counts: c.counts, policyMeta: c.policyMeta, limits: c.limits,
		nodes: c.nodes, rooms: c.rooms, members: c.members, historySpace: c.historySpace, joined: c.joined, roomsCreated: c.roomsCreated, dmIndex: c.dmIndex,
		editIndexes: c.editIndexes, editCount: c.editCount, redacted: make(map[uint64]bool), profiles: c.profiles, notifications: c.notifications,
		logins: make(map[string]*login), revision: revision, version: version,
		files: c.files, filesChanged: c.index,
	}
	version.Store(c.version)
	st.older.raftMeta, st.older.stored = c.raftMeta, true
	st.older.from, st.active.from = st.nextPosition(), st.nextPosition()
	st.loadSessions(c.sessions)
	st.loadCandidates()
	return st
}

// nextPosition returns the position of the next command.
func (st *state) nextPosition() uint64 { return position(st.index+1, 0) }

// rotate starts a new delta and returns the previous one.
func (st *state) rotate() *delta {
	d := st.active
	st.counts.sessions, st.counts.nodes = uint64(len(st.sessions)), uint64(len(st.nodes))
	d.raftMeta, d.counts, d.limits, d.policyMeta = st.raftMeta, st.counts, st.limits, st.policyMeta
	d.version = st.version.Load()
	for _, pos := range st.older.redacted { // from now on, they are read from the checkpoint
		delete(st.redacted, pos)
	}
	st.older, st.active = d, newDelta(d.number+1)
	st.active.from = st.nextPosition()
	return d
}

// unstoredBytes returns the size of all changes that are not in a checkpoint.
func (st *state) unstoredBytes() int64 {
	if st.older.stored {
		return st.active.memory()
	}
	return st.active.memory() + st.older.memory()
}

// readCheckpoint calls fn with a read transaction on the checkpoint.
func (st *state) readCheckpoint(fn func(*bbolt.Tx) error) error {
	return disk.CatchPanic(func() (err error) {
		if st.readTx == nil {
			if st.readTx, err = st.db.Begin(false); err != nil {
				return err
			}
		}
		return fn(st.readTx)
	})
}

// endReadTx ends the transaction that read has begun.
func (st *state) endReadTx() {
	tx := st.readTx
	if tx == nil {
		return
	}
	st.readTx = nil
	if err := disk.CatchPanic(tx.Rollback); err != nil {
		st.err = err
	}
}

// addMailbox adds the mailbox of a user, a room or a talk. The strings are copied.
func (st *state) addMailbox(name, displayName string, inc parley.Incarnation) *mailbox {
	box := st.directory.add(name, displayName, mailboxMeta{incarnation: inc})
	c := st.active.change(st.directory, box)
	st.recordNameChange(c)
	st.mailboxes++
	return box
}

// removeMailbox deletes a mailbox and its messages.
func (st *state) removeMailbox(box *mailbox) {
	st.removeMessages(box, int(box.count()), box.addedBytes)
	c := st.active.change(st.directory, box)
	c.deleted = true
	st.recordNameChange(c)
	st.dropLogin(c.name)
	st.closeUrgentIn(c.name)
	st.directory.remove(box)
	st.mailboxes--
}

// recordNameChange tells the lists of users and rooms about a name that was created or deleted.
func (st *state) recordNameChange(c *change) {
	if c.name < afterDMNames {
		return
	}
	st.active.names = append(st.active.names, nameChange{name: c.name, displayName: c.displayName, deleted: c.deleted})
	st.active.bytes += costName
}

// appendMessage appends a message to a mailbox and returns it. pos is the position of its
// command. The text is copied. The stored numbers of the mailbox do not change, because
// verify derives the rest from the mail.
func (st *state) appendMessage(box *mailbox, pos uint64, o *op) message {
	box.added++
	box.addedBytes += uint64(len(o.text))
	m := message{messageHeader{box: box.incarnation, number: box.added, time: st.now, end: box.addedBytes, senderLen: uint8(o.from), attrLen: uint16(o.attr), editOf: o.edits, keyHash: o.key}, o.text}
	st.active.mail.add(pos, m.messageHeader, m.text)
	st.directory.push(box, pos)
	if o.file != nil {
		st.attachFile(pos, o.file.File)
	}
	st.messages++
	st.textBytes += uint64(len(m.text))
	if st.directory.isHistory(box) {
		st.historySpace += space(1, uint64(len(m.text)))
		st.editCount += st.editIndexes.add(pos, &m.messageHeader, uint64(len(m.text)))
	}
	return m
}

// removeOldest removes the first n messages of a mailbox, which are read. n is not 0.
func (st *state) removeOldest(box *mailbox, n int) {
	end := st.endOffset(box, n-1)
	st.removeMessages(box, n, end)
	box.removedBytes = end
	box.removed += uint64(n)
	st.active.change(st.directory, box)
}

// removeMessages removes the first n messages of a mailbox. end is the end of the last one; see head.
func (st *state) removeMessages(box *mailbox, n int, end uint64) {
	for i := range n {
		pos := st.directory.position(box, i)
		delete(st.redacted, pos)
		st.detachFile(pos)
		if pos >= st.active.from {
			st.active.mail.remove(pos)
		} else {
			st.active.removed = append(st.active.removed, pos)
			st.active.bytes += costRemoval
		}
	}
	st.trimEditIndex(box, n)
	st.directory.drop(box, n)
	st.messages -= uint64(n)
	st.textBytes -= end - box.removedBytes
	if st.directory.isHistory(box) {
		st.historySpace -= space(uint64(n), end-box.removedBytes)
	}
}

// space returns how much space messages need, with texts of so many bytes.
func space(messages, bytes uint64) uint64 { return bytes + costMessage*messages }

// spaceToFree returns how much space a mailbox must free before it takes a message of this size, and the limit
// that says so. keeps says that it is that of a room or a talk. The result is never more than the message
// needs. So nobody loses history because others have filled the space.
func (st *state) spaceToFree(o *op, keeps bool, box mailboxMeta, size uint64) (spaceToFree, limit uint64) {
	size = space(1, size)
	used := st.historySpace + costEdit*st.editCount
	if !keeps {
		used = space(st.messages, st.textBytes) - st.historySpace
	}
	limit = st.mailboxQuota(o, keeps, box.space()+size)
	return min(size, max(used+size, limit)-limit), limit
}

// countToFree returns how many of the oldest messages of a mailbox need this much space. It returns 0
// if all of them need less.
func (st *state) countToFree(box *mailbox, needed uint64) int {
	if box.space() < needed {
		return 0
	}
	n := 1
	for space(uint64(n), st.endOffset(box, n-1)-box.removedBytes) < needed {
		n++
	}
	return n
}

// endOffset returns the end of the i-th unread message; see head.
func (st *state) endOffset(box *mailbox, i int) (end uint64) {
	if i+1 == int(box.count()) {
		return box.addedBytes
	}
	return st.loadMessage(st.directory.position(box, i), nil).end
}

// loadMessage returns the head of a message that a mailbox has. It copies the text to *text, unless
// that is nil.
func (st *state) loadMessage(pos uint64, text *string) (h messageHeader) {
	found := func(itsHead messageHeader, itsText []byte, err error) error {
		if h = itsHead; err == nil && text != nil {
			*text = string(itsText)
		}
		return err
	}
	var err error
	switch {
	case pos >= st.active.from:
		err = found(openRecent(st.active.mail.find(pos)))
	case pos >= st.older.from:
		err = found(openRecent(st.older.mail.find(pos)))
	default:
		err = st.readCheckpoint(func(tx *bbolt.Tx) error {
			return found(txMessage(tx.Bucket(bucketMail.name).Cursor(), pos))
		})
	}
	if err != nil {
		st.err = err
	}
	return h
}

// publicMessage returns a message that a mailbox has, as readers see it.
func (st *state) publicMessage(pos uint64) parley.Message {
	var m message
	m.messageHeader = st.loadMessage(pos, &m.text)
	m.redacted = m.redacted || st.redacted[pos]
	return m.public(pos)
}

// mutableNodes returns a map of the nodes that may be changed.
func (st *state) mutableNodes() map[string]parley.Node {
	if st.active.nodes == nil {
		st.nodes = maps.Clone(st.nodes) // the older delta may still be read
		st.active.nodes = st.nodes
	}
	return st.nodes
}
