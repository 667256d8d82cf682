package fsm

import "cmp"

// Limits are limits of the whole cluster. They are part of the replicated state
// ([Batch.AddSetLimits]), so that every node gives the same answers. 0 means the default.
// appendLimits and readLimits have their bytes: a new field changes the format.
type Limits struct {
	BodyBytes       uint64 // bytes in the text of a message; default 64 KiB, maximum 1 MiB
	MailboxMessages uint64 // unread messages in a mailbox; default 100,000
	MailboxBytes    uint64 // bytes of unread messages in a mailbox; default 256 MiB
	MailBytes       uint64 // bytes of all messages, see mailboxQuota; default 10 GiB
	DMHistory       uint64 // messages that each of two people keeps of their talk; default 1,000
	Users           uint64 // default 1,000,000
	// SessionBytes is the memory for the sessions of users; default 64 MiB. Clients without
	// a login share half as much, and administrators a sixteenth.
	SessionBytes uint64
	// DiskFull refuses new messages, users and rooms, because too few nodes have much space left.
	// The leader sets it.
	DiskFull bool
}

// Limits that no setting changes. Another value needs a new version of the state, because all
// nodes must give the same answers.
const (
	maxTopic         = 390       // bytes
	maxRooms         = 100_000   // in the cluster
	maxRoomMembers   = 100_000   // of one room
	maxRoomsOfUser   = 1000      // in which a user is, or to which the user is invited
	maxRoomsCreated  = 10_000    // by one user, also those that the user has left
	maxMembers       = 1_000_000 // of all rooms, with those who are invited or banned; each needs up to 300 bytes of memory
	maxDMs           = 1000      // of each user; see evictDMs
	maxAllDMs        = 500_000   // of all users; each needs 400 bytes of memory
	maxBans          = 1000      // of one room; the names need not be those of users, so nothing else limits them
	maxRetentionDays = 36500
	maxItemKey       = 128      // bytes of a key in a profile
	maxProfile       = 64 << 10 // bytes of a user's profile
	maxProfiles      = 64 << 20 // bytes of all profiles, which are in memory
	maxDevices       = 10       // of one user
	maxUrgent        = 10_000   // open urgent messages in the cluster
	maxEdits         = 20       // of one message
	maxLaterEdits    = 10_000   // of later messages; an edit moves them in links.versions, also when a node starts
	maxKeys          = 4000     // messages of a room that parley.AttrKey finds: the newest ones
	maxWebhooks      = 256      // of one room
)

// NoDMHistory as Limits.DMHistory keeps no messages between people after they were read.
const NoDMHistory = 1 << 62

// WithDefaults returns the limits with the default for every limit that is 0.
func (l Limits) WithDefaults() Limits {
	l.BodyBytes = cmp.Or(l.BodyBytes, 64<<10)
	l.MailboxMessages = cmp.Or(l.MailboxMessages, 100_000)
	l.MailboxBytes = cmp.Or(l.MailboxBytes, 256<<20)
	l.MailBytes = cmp.Or(l.MailBytes, 10<<30)
	l.DMHistory = cmp.Or(l.DMHistory, 1000)
	l.Users = cmp.Or(l.Users, 1_000_000)
	l.SessionBytes = cmp.Or(l.SessionBytes, 64<<20)
	l.BodyBytes = min(l.BodyBytes, maxText)
	return l
}

// firstLimits returns the limits until the first leader has set its own. They must never
// change. Otherwise nodes of different versions would give different answers to the first
// entries.
func firstLimits() Limits {
	return Limits{
		BodyBytes: 64 << 10, MailboxMessages: 100_000, MailboxBytes: 256 << 20, MailBytes: 10 << 30,
		DMHistory: 1000, Users: 1_000_000, SessionBytes: 64 << 20,
	}
}
