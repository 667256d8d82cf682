package fsm

import "cmp"

// Limits are the configurable limits of the cluster. They are part of the replicated state
// ([Batch.AddSetLimits]), so that every node gives the same answers. 0 selects the default.
type Limits struct {
	BodyBytes       uint64 // bytes in the body of a message; default 64 KiB, maximum 1 MiB
	MailboxMessages uint64 // messages in one user's mailbox or one room; default 100,000
	MailboxBytes    uint64 // bytes in one user's mailbox or one room; default 256 MiB
	MailBytes       uint64 // bytes of all messages, half unread and half history; default 10 GiB
	DMHistory       uint64 // direct messages that a user keeps for each peer; default 1,000
	Users           uint64 // users in the cluster; default 1,000,000
	// SessionBytes is the memory quota for the sessions of logged-in users; default 64 MiB. On top
	// of that, anonymous clients get half as much, and root a sixteenth.
	SessionBytes uint64
	// DiskFull makes the cluster refuse new messages, users and rooms. The leader sets it when too
	// few nodes have enough free disk space.
	DiskFull bool
}

// Fixed limits. Changing one requires a new version of the state, because all nodes must give the
// same answers.
const (
	maxTopic         = 390       // bytes of a room's topic
	maxRooms         = 100_000   // rooms in the cluster
	maxRoomMembers   = 100_000   // members of one room
	maxRoomsOfUser   = 1000      // rooms that one user has joined or is invited to
	maxRoomsCreated  = 10_000    // rooms created by one user, including those the user has left
	maxMembers       = 1_000_000 // memberships, invitations and bans in all rooms; up to 300 bytes of memory each
	maxDMs           = 1000      // DM histories of one user; beyond that, inactive ones are evicted
	maxAllDMs        = 500_000   // DM histories in the cluster; 400 bytes of memory each
	maxBans          = 1000      // bans in one room; any name can be banned, so the user limit is no bound
	maxInvited       = 100       // invited users of one room, beyond which only moderators can invite
	maxRetentionDays = 36500     // longest retention period that a room can have
	maxItemKey       = 128       // bytes of a key in a profile
	maxProfile       = 64 << 10  // bytes of a user's profile
	maxProfiles      = 64 << 20  // bytes of all profiles, which are in memory
	maxDevices       = 10        // devices that one user can register for notifications
	maxUrgentOfUser  = 20        // open urgent messages of one person
	manyUrgent       = 5000      // open urgent messages in the cluster, from which on each person may have only one
	maxEdits         = 20        // edits of one message
	maxLaterEdits    = 10_000    // edits of newer messages that a new edit may shift in the sorted edit index
	maxKeys          = 4000      // newest messages of a room whose retries are found by parley.AttrKey
	maxWebhooks      = 256       // webhooks of one room
	manyWebhooks     = 100_000   // webhooks in the cluster, from which on each room may have only two; 600 bytes of memory each
	maxWebhookAlerts = 5000      // series of alerts of one webhook; each has 1 to 4 KiB of memory
	fewWebhookAlerts = 100       // the same while its room, its creator or the cluster has many
	manySharedAlerts = 10_000    // series of one room or creator; a change of a room's settings visits them all
	maxAlerts        = 200_000   // series in the cluster
	maxOutages       = 8         // outages that a series remembers
	maxAlertMessages = 8         // messages through which an alert can be confirmed
	maxAlertNames    = 20        // people whom an alert can name
)

// NoDMHistory is the value of Limits.DMHistory that turns DM histories off. A direct message is
// then deleted as soon as its recipient acknowledges it.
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

// AddSetLimits appends a command that replaces the limits. The defaults are filled in here, because
// another node's binary may have other defaults.
func (b *Batch) AddSetLimits(l Limits) { b.addLeaderCommand(&setLimitsCmd{l.WithDefaults()}) }

type setLimitsCmd struct{ Limits }

func (c *setLimitsCmd) apply(st *state, _ origin) reply {
	st.limits = c.Limits
	return reply{}
}

// Limits returns the limits that are in force.
func (f *FSM) Limits() Limits {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.st.limits
}
