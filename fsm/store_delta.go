package fsm

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// delta collects the changes between two checkpoints. Commands write to the active delta.
// state.rotate freezes it, and the checkpointer then writes it to disk.
type delta struct {
	number      uint64                        // sequence number of the delta since the state was loaded
	begun       time.Time                     // when the collection of these changes began, which is at the last checkpoint
	dueFraction float64                       // a checkpoint is due at this fraction of Config.CheckpointBytes
	from        uint64                        // messages from this position on belong to this delta or a later one
	mail        recentMail                    // messages added in this delta, and not yet removed
	removed     []uint64                      // positions of removed messages that an earlier delta added
	redacted    []*redaction                  // messages that were redacted in this delta
	changes     [][]change                    // changed mailboxes, each at most once, in blocks of blockChanges
	changed     int                           // number of changed mailboxes
	names       []nameChange                  // users and rooms created or deleted, in log order
	sessions    map[parley.SessionID]*session // changed sessions; nil for one that was evicted
	nodes       map[string]storedNode         // the whole table of nodes; nil if it is unchanged
	records     map[string]string             // changed records of checkpoint.Records; "" for a deleted one
	bytes       int64                         // estimated memory use, not counting the messages in mail
	logged      int64                         // total size of the log entries applied in this delta

	// The state's metadata at the end of the delta, which state.rotate copies here.
	metadata
	version uint64 // format version of the state, which decides the checkpoint's encoding

	stored bool // the checkpoint has been written; protected by FSM.mu
}

// change is a copy of a changed mailbox's metadata, for the next checkpoint to write.
type change struct {
	name, displayName string
	deleted           bool
	mailboxMeta
}

// blockChanges is the number of changes in one block of delta.changes. Blocks avoid the repeated
// copying of one large slice as it grows.
const blockChanges = 256

// nameChange is a user or a room that was created or deleted.
type nameChange struct {
	name, displayName string
	deleted           bool
}

// Overheads in bytes that are charged on top of any text, towards the size of a delta or a quota.
// Most estimate memory use. A message is charged more than its 100 bytes on disk, because it also
// needs 16 bytes of memory, which is scarcer.
const (
	costChange  = 128             // charged for each changed mailbox in a delta
	costRemoval = 8               // charged for each removed message in a delta
	costName    = 48              // charged for each changed name or record in a delta
	costItem    = 64              // charged for each item of a profile
	costDevice  = 1024            // extra for a profile item that is a device, for its pending deliveries
	costSession = 160             // charged for each session, not counting its replies
	costReply   = 16              // charged for each reply that a session keeps for retries
	costMessage = 500             // charged for each stored message
	costEdit    = 2 * costMessage // extra for an edit, for its 32 bytes in the editIndex
	costMention = costMessage     // added to a message's size for each mention, for its 16 bytes in the unreadIndex
)

// newDelta returns an empty delta. Its checkpoint threshold has random jitter: all nodes apply the
// same entries, and would otherwise write their checkpoints at the same moment.
func newDelta(number uint64) *delta {
	return &delta{
		number:      number,
		begun:       time.Now(),
		dueFraction: 1 - rand.Float64()/4,
		sessions:    make(map[parley.SessionID]*session),
		records:     make(map[string]string),
	}
}

// memory estimates how many bytes of memory the delta uses.
func (d *delta) memory() int64 { return d.bytes + d.mail.bytes }

// isMostlyAppends reports whether writing the delta would mostly append new messages, which is
// cheap. In contrast, each changed mailbox or removed message can dirty a whole page of the file.
func (d *delta) isMostlyAppends() bool {
	const page = 4 << 10
	return int64(page*(d.changed+len(d.removed))) <= d.mail.bytes
}

// change copies a mailbox's current metadata into the delta, and returns the copy.
func (d *delta) change(t *directory, box *mailbox) *change {
	if box.delta != d.number {
		box.delta, box.changeIndex = d.number, uint32(d.changed)
		if d.changed%blockChanges == 0 {
			d.changes = append(d.changes, make([]change, blockChanges))
		}
		d.changed++
		d.bytes += costChange
		c := d.at(box.changeIndex)
		c.name, c.displayName = t.names(box)
	}
	c := d.at(box.changeIndex)
	c.mailboxMeta = box.mailboxMeta
	return c
}

func (d *delta) at(i uint32) *change { return &d.changes[i/blockChanges][i%blockChanges] }

// byName returns the changed mailboxes sorted by name. If a name was deleted and created again,
// only its latest change is included.
func (d *delta) byName() []*change {
	all := make([]*change, d.changed)
	for i := range all {
		all[len(all)-1-i] = d.at(uint32(i)) // newest first, because CompactFunc keeps the first of each name
	}
	slices.SortStableFunc(all, func(a, b *change) int { return strings.Compare(a.name, b.name) })
	return slices.CompactFunc(all, func(a, b *change) bool { return a.name == b.name })
}
