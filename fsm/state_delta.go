package fsm

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley"
)

// delta has the changes since the last checkpoint. Commands change the active delta.
// After rotate, a delta does not change, and a goroutine stores it.
type delta struct {
	number      uint64
	begun       time.Time
	dueFraction float64    // of Config.CheckpointBytes, which starts the next checkpoint
	from        uint64     // position of the first command that can have its message in mail
	mail        recentMail // new messages that are unread
	removed     []uint64   // positions of older messages that are no longer unread
	redacted    []uint64   // positions of messages that were taken back
	changes     [][]change // in blocks of blockChanges; at most one change for each mailbox
	changed     int        // number of changes
	names       []nameChange
	sessions    map[parley.SessionID]*session // nil for a session that is closed
	nodes       map[string]parley.Node        // all nodes; nil if none has changed
	records     map[string]string             // of bucketRecords; "" for a deleted one
	bytes       int64                         // about how much memory all of it needs, without mail
	logged      int64                         // bytes of log entries

	// Set by rotate.
	raftMeta
	counts
	policyMeta
	limits  Limits
	version uint64 // of the state: the checkpoint is written as it says
	stored  bool   // the state's lock protects it
}

// change is a mailbox whose numbers must be stored.
type change struct {
	name, displayName string
	deleted           bool
	mailboxMeta
}

// A single slice of many thousand changes would be copied again and again while it grows.
const blockChanges = 256

// nameChange is a user or a room that was created or deleted.
type nameChange struct {
	name, displayName string
	deleted           bool
}

// About how much memory things need, without their texts.
const (
	costChange  = 128
	costRemoval = 8
	costName    = 48
	costItem    = 64
	costDevice  = 1024 // beside its item, for the notes about its alerts
	costSession = 160
	costReply   = 16
	costMessage = 500             // 100 on disk. But each needs 16 bytes of memory, which is more scarce
	costEdit    = 2 * costMessage // beside its message, for 32 bytes in links
)

// newDelta returns an empty delta. All nodes apply the same entries. The random share
// keeps them from writing their checkpoints at the same time.
func newDelta(number uint64) *delta {
	return &delta{
		number: number, begun: time.Now(), dueFraction: 1 - rand.Float64()/4,
		sessions: make(map[parley.SessionID]*session), records: make(map[string]string),
	}
}

// memory returns about how many bytes of memory the delta needs.
func (d *delta) memory() int64 { return d.bytes + d.mail.bytes }

// isMostlyAppends returns whether storing the delta means mostly to append mail. Other changes
// write a page each, if many mailboxes have changed.
func (d *delta) isMostlyAppends() bool {
	const page = 4 << 10
	return int64(page*(d.changed+len(d.removed))) <= d.mail.bytes
}

// change records that a mailbox has changed.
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

// byName returns the last change of each name, sorted by name.
func (d *delta) byName() []*change {
	all := make([]*change, d.changed)
	for i := range all {
		all[len(all)-1-i] = d.at(uint32(i)) // the newest first
	}
	slices.SortStableFunc(all, func(a, b *change) int { return strings.Compare(a.name, b.name) })
	return slices.CompactFunc(all, func(a, b *change) bool { return a.name == b.name })
}
