package fsm

import (
	"maps"
	"sync/atomic"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// state is the replicated state. Rooms, sessions and the metadata of all mailboxes are in memory.
// A message is in memory while it is recent, and afterwards only in the checkpoint. Its position
// tells where to find it: in the active delta, in the older delta, or in the checkpoint.
//
// FSM.mu protects the state. Only the active delta changes, so the older one can be read
// without the lock.
type state struct {
	db        *bbolt.DB  // the checkpoint file
	directory *directory // all mailboxes, with the positions of their messages
	active    *delta     // changes since the latest checkpoint began
	older     *delta     // changes that the latest checkpoint writes; afterwards a read cache

	// readTx is the read transaction on the checkpoint for the batch that is being applied. It is
	// nil until a command needs it.
	readTx *bbolt.Tx
	// inFirstEntry says whether the entry that is being applied is the first one with a timestamp.
	inFirstEntry bool

	raftMeta
	joinMeta
	counts
	policyMeta
	limits       Limits
	nodes        map[string]parley.Node
	sessions     map[parley.SessionID]*session
	classes      [numClasses]sessionClass
	rooms        map[string]*room           // keyed by folded room name
	members      int                        // memberships in all rooms, including invitations and bans
	historySpace uint64                     // bytes that rooms and DM histories count against Limits.MailBytes
	joined       map[string][]string        // for each user, the rooms joined or invited to
	roomsCreated map[parley.Incarnation]int // for each user, how many existing rooms the user created
	profiles     profiles
	dmIndex
	notifications
	unreadIndexes unreadIndexes
	editIndexes   editIndexes
	alerts        alertIndex
	certificates  Certificates
	editCount     uint64                // number of edits in all rooms and DM histories
	redacted      map[uint64]*redaction // the redactions of both deltas, by position
	logins        map[string]*login     // cache of decoded logins, by folded name; nil for a user without one
	revision      *atomic.Uint64        // incremented whenever an account or the policy changes
	version       *atomic.Uint64        // format version of the state, which FSM.Version reads without the lock

	disabled       map[string]bool // the users whose logins are disabled, for queries, which cannot use logins
	administrators map[string]bool // likewise, the users who have that role
	links
	company company

	// These are lost in a restart, and no command depends on them.
	recent        recentEvents // for watches
	recentUrgent  recentEvents // each parley.EventUrgent; apart, so that they evict no other events
	urgentChanges uint64       // the latest Urgent.Revision
	nodesChanged  uint64       // a log index since which the configuration and its addresses are unchanged
	lastUse       lastUse

	files        fileIndex
	filesChanged uint64 // log index since which the set of attached files is unchanged

	// These are empty between log entries.
	followUps   []func(pos uint64)          // work for the end of the entry
	unannounced map[*urgentMessage][]string // see announceUrgent

	events []Event // collected for Config.OnEvents while a batch is applied
	err    error   // a storage error, after which the state must not be used
}

// newState builds the state from the verified contents of a checkpoint. It stores the format
// version in version, and increments revision whenever an account or the policy changes.
func newState(db *bbolt.DB, c *contents, revision, version *atomic.Uint64) *state {
	st := &state{
		db:            db,
		directory:     c.directory,
		older:         newDelta(0),
		active:        newDelta(1),
		raftMeta:      c.raftMeta,
		joinMeta:      c.joinMeta,
		nodesChanged:  c.index,
		counts:        c.counts,
		policyMeta:    c.policyMeta,
		limits:        c.limits,
		nodes:         c.nodes,
		rooms:         c.rooms,
		members:       c.members,
		historySpace:  c.historySpace,
		joined:        c.joined,
		roomsCreated:  c.roomsCreated,
		profiles:      c.profiles,
		dmIndex:       c.dmIndex,
		notifications: c.notifications,
		unreadIndexes: c.unreadIndexes,
		editIndexes:   c.editIndexes,
		alerts:        c.alerts,
		certificates:  c.certificates,
		editCount:     c.editCount,
		redacted:      make(map[uint64]*redaction),
		logins:        make(map[string]*login),
		disabled:      c.disabled,
		revision:      revision,
		version:       version,
		files:         c.files,
		filesChanged:  c.index,

		administrators: c.administrators,
		links:          c.links,
		company:        c.company,
	}
	version.Store(c.version)
	st.older.raftMeta = c.raftMeta
	st.older.stored = true
	st.older.from, st.active.from = st.nextPosition(), st.nextPosition()
	st.recent = newRecentEvents(st.nextPosition() - 1)
	st.recentUrgent = newRecentEvents(st.nextPosition() - 1)
	st.loadSessions(c.sessions)
	st.loadCandidates()
	return st
}

// nextPosition returns the position of the first command in the next log entry.
func (st *state) nextPosition() uint64 { return position(st.index+1, 0) }

// rotate freezes the active delta, starts a new one, and returns the frozen delta for the
// checkpoint to write.
func (st *state) rotate() *delta {
	d := st.active
	st.counts.sessions = uint64(len(st.sessions))
	st.counts.nodes = uint64(len(st.nodes))
	d.raftMeta = st.raftMeta
	d.joinMeta = st.joinMeta
	d.counts = st.counts
	d.limits = st.limits
	d.policyMeta = st.policyMeta
	d.version = st.version.Load()
	for _, r := range st.older.redacted { // the checkpoint has these redactions by now
		delete(st.redacted, r.pos)
	}
	st.older, st.active = d, newDelta(d.number+1)
	st.active.from = st.nextPosition()
	return d
}

// unstoredBytes estimates the memory used by changes that no checkpoint has stored yet.
func (st *state) unstoredBytes() int64 {
	if st.older.stored {
		return st.active.memory()
	}
	return st.active.memory() + st.older.memory()
}

// readCheckpoint calls fn with a read transaction on the checkpoint. All commands of a batch share
// the transaction, which stays open until endReadTx.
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

// endReadTx ends the read transaction of the current batch, if a command has opened one.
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

// addMailbox creates the mailbox of a user, a room or a DM history. The strings are copied.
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
	st.forgetRemovedWebhooks(c.name)
	st.recent.forget(c.name)
	st.recentUrgent.forget(c.name)
	st.directory.remove(box)
	st.mailboxes--
}

// recordNameChange records that a user or a room was created or deleted, so that listings reflect
// it before the next checkpoint. DM histories are never listed.
func (st *state) recordNameChange(c *change) {
	if c.name < afterDMNames {
		return
	}
	st.active.names = append(st.active.names, nameChange{name: c.name, displayName: c.displayName, deleted: c.deleted})
	st.active.bytes += costName
}

// appendMessage appends the message of a send command to a mailbox, and returns it. pos is the
// position under which it is stored. The text is copied. The mailbox's own record need not be
// rewritten, because verify recomputes its totals from the messages.
func (st *state) appendMessage(box *mailbox, pos uint64, send *sendCmd) message {
	size, attrs := send.size(), send.attributes()
	box.added++
	box.addedBytes += size
	m := message{text: send.text, messageHeader: messageHeader{
		box:       box.incarnation,
		number:    box.added,
		time:      st.now,
		end:       box.addedBytes,
		senderLen: uint8(send.senderLen),
		attrLen:   uint16(send.attrLen),
		editOf:    send.editOf,
		keyHash:   send.keyHash,
		notText:   send.editOf == 0 && !attrs.IsText(),
		mentions:  uint16(len(send.mentioned)),
	}}
	st.active.mail.add(pos, m.messageHeader, m.text)
	st.directory.push(box, pos)
	if send.file != nil {
		st.attachFile(pos, send.file.File)
	}
	st.messages++
	st.textBytes += size
	if st.directory.isHistory(box) {
		st.historySpace += space(1, size)
		st.histories().addUnread(box, &m.messageHeader, attrs, send.participants)
		st.editCount += st.editIndexes.add(pos, &m.messageHeader, size)
	}
	return m
}

// removeOldest removes the n oldest messages of a mailbox, and updates its metadata. n must not
// be 0.
func (st *state) removeOldest(box *mailbox, n int) {
	end := st.endOffset(box, n-1)
	st.removeMessages(box, n, end)
	box.removedBytes = end
	box.removed += uint64(n)
	st.active.change(st.directory, box)
}

// removeMessages deletes the n oldest messages of a mailbox, with their files and index entries.
// end is the end offset of the last of them. The caller updates the mailbox's metadata.
func (st *state) removeMessages(box *mailbox, n int, end uint64) {
	st.redactOrphanedEdits(box, n)
	hasReports := len(st.endedUrgent) > 0 && st.directory.isRoom(box)
	for i := range n {
		pos := st.directory.position(box, i)
		delete(st.redacted, pos)
		st.detachFile(pos)
		if hasReports {
			st.redactReport(parley.MessageID(pos))
		}
		if pos >= st.active.from {
			st.active.mail.remove(pos)
		} else {
			st.active.removed = append(st.active.removed, pos)
			st.active.bytes += costRemoval
		}
	}
	st.histories().trimUnread(box, n)
	st.trimEditIndex(box, n)
	st.directory.drop(box, n)
	st.messages -= uint64(n)
	st.textBytes -= end - box.removedBytes
	if st.directory.isHistory(box) {
		st.historySpace -= space(uint64(n), end-box.removedBytes)
	}
}

// space returns what a number of messages counts against Limits.MailBytes: the bytes of their
// texts, and a fixed overhead for each.
func space(messages, bytes uint64) uint64 { return bytes + costMessage*messages }

// spaceToFree returns how much space a mailbox must free before a message of the given size fits
// the cluster-wide quota, and that quota. isHistory is true for a room or a DM history. The excess
// is at most what the new message needs, so nobody loses more history than they add just because
// others have filled the cluster.
func (st *state) spaceToFree(send *sendCmd, isHistory bool, box mailboxMeta, size uint64) (excess, limit uint64) {
	size = space(1, size)
	used := st.historySpace + costEdit*st.editCount
	if !isHistory {
		used = space(st.messages, st.textBytes) - st.historySpace
	}
	limit = st.mailboxQuota(send, isHistory, box.space()+size)
	return min(size, max(used+size, limit)-limit), limit
}

// countToFree returns how many of its oldest messages a mailbox must drop to free the needed
// space. It returns 0 if even dropping all of them is not enough.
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

// endOffset returns the total text bytes ever added to a mailbox, up to and including the message
// that is now at index i.
func (st *state) endOffset(box *mailbox, i int) (end uint64) {
	if i+1 == int(box.count()) {
		return box.addedBytes
	}
	return st.loadMessage(st.directory.position(box, i), nil).end
}

// loadMessage returns the header of the message at pos, which must exist. If text is not nil, it
// also copies the message's text to *text. A storage error sets st.err.
func (st *state) loadMessage(pos uint64, text *string) (h messageHeader) {
	found := func(header messageHeader, storedText []byte, err error) error {
		h = header
		if err == nil && text != nil {
			*text = string(storedText)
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

// publicMessage returns the message at pos as clients see it. The message must exist.
func (st *state) publicMessage(pos uint64) parley.Message {
	var m message
	m.messageHeader = st.loadMessage(pos, &m.text)
	m.applyRedaction(st.redacted[pos])
	return m.public(pos)
}

// mutableNodes returns the table of nodes for modification. The table is copy-on-write.
func (st *state) mutableNodes() map[string]parley.Node {
	if st.active.nodes == nil {
		st.nodes = maps.Clone(st.nodes) // a checkpoint may still be writing the older delta's map
		st.active.nodes = st.nodes
	}
	return st.nodes
}
