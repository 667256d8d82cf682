package fsm

import (
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/codec"
	"github.com/parley-chat/parley/internal/disk"
)

// state is the replicated state. Rooms, sessions and the metadata of all mailboxes are in memory.
// A message is in memory while it is recent, and afterwards only in the checkpoint. Its position
// tells where to find it: in the active delta, in the older delta, or in the checkpoint.
//
// FSM.mu protects the state. Only the active delta changes, so the older one can be read
// without the lock.
type state struct {
	contents

	db     *bbolt.DB // the checkpoint file
	active *delta    // changes since the latest checkpoint began
	older  *delta    // changes that the latest checkpoint writes; afterwards a read cache

	// readTx is the read transaction on the checkpoint for the batch that is being applied. It is
	// nil until a command needs it.
	readTx *bbolt.Tx
	// inFirstEntry says whether the entry that is being applied is the first one with a timestamp.
	inFirstEntry bool

	classes  [numClasses]sessionClass
	redacted map[uint64]*redaction // the redactions of both deltas, by position
	logins   map[string]*login     // cache of decoded logins, by folded name; nil for a user without one
	revision *atomic.Uint64        // incremented whenever an account or the policy changes
	version  *atomic.Uint64        // format version of the state, which FSM.Version reads without the lock

	// These are lost in a restart, and no command depends on them.
	recent        recentEvents // for watches
	recentUrgent  recentEvents // each parley.EventUrgent; apart, so that they evict no other events
	urgentChanges uint64       // the latest Urgent.Revision
	nodesChanged  uint64       // a log index since which the configuration and its addresses are unchanged
	lastUse       lastUse

	filesChanged uint64 // log index since which the set of attached files is unchanged

	// These are empty between log entries.
	followUps         []func(pos uint64)          // work for the end of the entry
	unannounced       map[*urgentMessage][]string // see announceUrgent
	unsettled         map[string][]string         // see unsettle
	changedAlertRooms map[string]bool             // see finishAlerts

	events []Event // collected for Config.OnEvents while a batch is applied
	err    error   // a storage error, after which the state must not be used
}

// contents is the part of the state that is loaded from a checkpoint.
type contents struct {
	metadata
	loadedVersion uint64 // format version of that checkpoint; commands use state.version

	directory    *directory // all mailboxes, with the positions of their messages
	files        fileIndex
	nodes        map[string]storedNode
	sessions     map[parley.SessionID]*session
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
	editCount     uint64 // number of edits in all rooms and DM histories

	disabled       map[string]bool // the users whose logins are disabled, for queries, which cannot use logins
	administrators map[string]bool // likewise, the users who have that role
	ticketKey      string          // key that signs login tickets; "" until the first leader sets it
	ticketKeyID    uint64          // its parley.TicketKeyID
	links
	sso           sso
	announcements announcements
}

func newContents() contents {
	return contents{
		profiles:      profiles{of: make(map[string]profile), devices: make(map[string]int), failing: make(map[string]bool)},
		notifications: notifications{deliveries: make(map[string]string)},
		disabled:      make(map[string]bool),
		nodes:         make(map[string]storedNode),
		sessions:      make(map[parley.SessionID]*session),
		directory:     newDirectory(),
		rooms:         make(map[string]*room),
		joined:        make(map[string][]string),
		unreadIndexes: make(unreadIndexes),
		editIndexes:   make(editIndexes),
		roomsCreated:  make(map[parley.Incarnation]int),
		dmIndex:       dmIndex{dmPeers: make(map[string][]string)},
		files:         newFileIndex(),
		alerts:        newAlertIndex(),

		administrators: make(map[string]bool),
		links:          newLinks(),
		sso:            newSSO(),
		announcements:  newAnnouncements(),
	}
}

// newState builds the state from the verified contents of a checkpoint. It stores the format
// version in version, and increments revision whenever an account or the policy changes.
func newState(db *bbolt.DB, c *contents, revision, version *atomic.Uint64) *state {
	st := &state{
		contents:     *c,
		db:           db,
		older:        newDelta(0),
		active:       newDelta(1),
		nodesChanged: c.index,
		redacted:     make(map[uint64]*redaction),
		logins:       make(map[string]*login),
		revision:     revision,
		version:      version,
		filesChanged: c.index,
	}
	version.Store(c.loadedVersion)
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
	st.saveSeries()
	d := st.active
	st.counts.sessions = uint64(len(st.sessions))
	st.counts.nodes = uint64(len(st.nodes))
	d.metadata = st.metadata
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

// timeOf converts Unix nanoseconds to a time in UTC, and 0 to the zero time.
func timeOf(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns).UTC()
}

// stampOf converts a time to the state's form: nanoseconds since 1970, or 0 for the zero time.
func stampOf(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return codec.ClampTime(t).UnixNano()
}
