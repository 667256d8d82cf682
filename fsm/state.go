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

	reading *bbolt.Tx // read transaction of the batch that is being applied; nil: not needed yet

	raftMeta
	counts
	policyMeta
	limits   Limits
	nodes    map[string]parley.Node
	sessions map[parley.SessionID]*session
	classes  [classes]sessionClass
	rooms    map[string]*room           // by folded name
	members  int                        // of all rooms, also users who are invited or banned
	history  uint64                     // space of the messages that rooms and talks keep
	joined   map[string][]string        // rooms of each user; also those to which the user is invited
	made     map[parley.Incarnation]int // how many rooms each user has created, and nobody has deleted
	profiles profiles
	dmIndex
	notifications
	links    allLinks
	edits    uint64            // in all links
	redacted map[uint64]bool   // positions of messages that were taken back in the two deltas
	logins   map[string]*login // cache; see login
	revision *atomic.Uint64    // counts changes of accounts and of the policy
	version  *atomic.Uint64    // see FSM.Version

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
		nodes: c.nodes, rooms: c.rooms, members: c.members, history: c.history, joined: c.joined, made: c.made, dmIndex: c.dmIndex,
		links: c.links, edits: c.edits, redacted: make(map[uint64]bool), profiles: c.profiles, notifications: c.notifications,
		logins: make(map[string]*login), revision: revision, version: version,
		files: c.files, filesChanged: c.index,
	}
	version.Store(c.version)
	st.older.raftMeta, st.older.stored = c.raftMeta, true
	st.older.from, st.active.from = st.next(), st.next()
	st.loadSessions(c.sessions)
	st.loadCandidates()
	return st
}

// next returns the position of the next command.
func (st *state) next() uint64 { return position(st.index+1, 0) }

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
	st.active.from = st.next()
	return d
}

// unstored returns the size of all changes that are not in a checkpoint.
func (st *state) unstored() int64 {
	if st.older.stored {
		return st.active.memory()
	}
	return st.active.memory() + st.older.memory()
}

// read calls fn with a read transaction on the checkpoint.
func (st *state) read(fn func(*bbolt.Tx) error) error {
	return disk.CatchPanic(func() (err error) {
		if st.reading == nil {
			if st.reading, err = st.db.Begin(false); err != nil {
				return err
			}
		}
		return fn(st.reading)
	})
}

// endReading ends the transaction that read has begun.
func (st *state) endReading() {
	tx := st.reading
	if tx == nil {
		return
	}
	st.reading = nil
	if err := disk.CatchPanic(tx.Rollback); err != nil {
		st.err = err
	}
}

// addMailbox adds the mailbox of a user, a room or a talk. The strings are copied.
func (st *state) addMailbox(name, displayName string, inc parley.Incarnation) *mailbox {
	box := st.directory.add(name, displayName, boxNumbers{incarnation: inc})
	c := st.active.change(st.directory, box)
	st.addName(c)
	st.mailboxes++
	return box
}

// removeMailbox deletes a mailbox and its messages.
func (st *state) removeMailbox(box *mailbox) {
	st.removeMail(box, int(box.unread()), box.sent)
	c := st.active.change(st.directory, box)
	c.deleted = true
	st.addName(c)
	st.dropLogin(c.name)
	st.closeUrgentIn(c.name)
	st.directory.remove(box)
	st.mailboxes--
}

// addName tells the lists of users and rooms about a name that was created or deleted.
func (st *state) addName(c *change) {
	if c.name < afterTalks {
		return
	}
	st.active.names = append(st.active.names, nameChange{name: c.name, displayName: c.displayName, deleted: c.deleted})
	st.active.bytes += costName
}

// addMail appends a message to a mailbox and returns it. pos is the position of its
// command. The text is copied. The stored numbers of the mailbox do not change, because
// verify derives the rest from the mail.
func (st *state) addMail(box *mailbox, pos uint64, o *op) message {
	box.last++
	box.sent += uint64(len(o.text))
	m := message{head{box: box.incarnation, id: box.last, time: st.now, end: box.sent, from: uint8(o.from), attr: uint16(o.attr), edits: o.edits, key: o.key}, o.text}
	st.active.mail.add(pos, m.head, m.text)
	st.directory.push(box, pos)
	if o.file != nil {
		st.nameFile(pos, o.file.File)
	}
	st.unread++
	st.text += uint64(len(m.text))
	if st.directory.keeps(box) {
		st.history += space(1, uint64(len(m.text)))
		st.edits += st.links.add(pos, &m.head, uint64(len(m.text)))
	}
	return m
}

// acknowledge removes the first n messages of a mailbox, which are read. n is not 0.
func (st *state) acknowledge(box *mailbox, n int) {
	end := st.endOf(box, n-1)
	st.removeMail(box, n, end)
	box.acked = end
	box.cursor += uint64(n)
	st.active.change(st.directory, box)
}

// removeMail removes the first n messages of a mailbox. end is the end of the last one; see head.
func (st *state) removeMail(box *mailbox, n int, end uint64) {
	for i := range n {
		pos := st.directory.position(box, i)
		delete(st.redacted, pos)
		st.dropFile(pos)
		if pos >= st.active.from {
			st.active.mail.remove(pos)
		} else {
			st.active.read = append(st.active.read, pos)
			st.active.bytes += costRead
		}
	}
	st.dropLinks(box, n)
	st.directory.drop(box, n)
	st.unread -= uint64(n)
	st.text -= end - box.acked
	if st.directory.keeps(box) {
		st.history -= space(uint64(n), end-box.acked)
	}
}

// space returns how much space messages need, with texts of so many bytes.
func space(messages, bytes uint64) uint64 { return bytes + costMessage*messages }

// excess returns how much space a mailbox must free before it takes a message of this size, and the limit
// that says so. keeps says that it is that of a room or a talk. The result is never more than the message
// needs. So nobody loses history because others have filled the space.
func (st *state) excess(o *op, keeps bool, box boxNumbers, size uint64) (excess, limit uint64) {
	size = space(1, size)
	used := st.history + costEdit*st.edits
	if !keeps {
		used = space(st.unread, st.text) - st.history
	}
	limit = st.mailboxQuota(o, keeps, box.space()+size)
	return min(size, max(used+size, limit)-limit), limit
}

// oldest returns how many of the oldest messages of a mailbox need this much space. It returns 0
// if all of them need less.
func (st *state) oldest(box *mailbox, needed uint64) int {
	if box.space() < needed {
		return 0
	}
	n := 1
	for space(uint64(n), st.endOf(box, n-1)-box.acked) < needed {
		n++
	}
	return n
}

// endOf returns the end of the i-th unread message; see head.
func (st *state) endOf(box *mailbox, i int) (end uint64) {
	if i+1 == int(box.unread()) {
		return box.sent
	}
	return st.message(st.directory.position(box, i), nil).end
}

// message returns the head of a message that a mailbox has. It copies the text to *text, unless
// that is nil.
func (st *state) message(pos uint64, text *string) (h head) {
	found := func(itsHead head, itsText []byte, err error) error {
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
		err = st.read(func(tx *bbolt.Tx) error {
			return found(txMessage(tx.Bucket(bucketMail.name).Cursor(), pos))
		})
	}
	if err != nil {
		st.err = err
	}
	return h
}

// publicAt returns a message that a mailbox has, as readers see it.
func (st *state) publicAt(pos uint64) parley.Message {
	var m message
	m.head = st.message(pos, &m.text)
	m.redacted = m.redacted || st.redacted[pos]
	return m.public(pos)
}

// changeNodes returns a map of the nodes that may be changed.
func (st *state) changeNodes() map[string]parley.Node {
	if st.active.nodes == nil {
		st.nodes = maps.Clone(st.nodes) // the older delta may still be read
		st.active.nodes = st.nodes
	}
	return st.nodes
}
