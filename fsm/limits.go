package fsm

import (
	"cmp"
	"math"

	"github.com/parley-chat/parley"
)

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

// The shares. What a client stores is counted, and everybody has a share of each limit. A share says how
// much can be in use after a command. So it bounds what one kind of client can use up, and the rest
// remains for others. See ADR 83.

// quota is the share of the actor in a limit for all. Strangers, who have no login, leave a quarter to
// users. Administrators have no limit.
func (a *actor) quota(limit uint64) uint64 {
	switch a.kind {
	case anonymous:
		return limit - limit/4
	case asAdmin:
		return math.MaxUint64
	}
	return limit
}

// sessionQuota is the maximum number of bytes for the sessions of a class.
func (l *Limits) sessionQuota(class int) uint64 {
	return l.SessionBytes / [classes]uint64{classAnonymous: 2, classUser: 1, classAdmin: 16}[class]
}

// uninvitedQuota is how many users there can be before a new one needs an invitation.
func (l *Limits) uninvitedQuota() uint64 { return l.Users - l.Users/4 }

// memberQuota is the share of a new member in maxMembers. Invitations and bans leave a half to users who
// join, because one user can make any number of them.
func (a *actor) memberQuota(role parley.RoomRole) uint64 {
	if role < parley.RoomMember {
		return a.quota(maxMembers / 2)
	}
	return a.quota(maxMembers)
}

// profileQuota is the share of a profile of this size in maxProfiles. Large profiles leave a half to small ones.
func (a *actor) profileQuota(size uint64) uint64 {
	if size > maxProfile/16 {
		return a.quota(maxProfiles / 2)
	}
	return a.quota(maxProfiles)
}

// senderQuota is the share of a sender in a limit for the unread messages of a user. used is how much
// will be in use. Users with a login leave an eighth to those whom the reader has answered, because
// strangers can have many logins where everybody can register.
func (st *state) senderQuota(o *op, limit, used uint64) uint64 {
	rest := limit - limit/8
	if o.as.kind == asUser && used > rest && st.limits.DMHistory != NoDMHistory {
		if dm := st.directory.get(dmName(o.name, o.as.name)); dm == nil || !st.speaksIn(dm) {
			return rest
		}
	}
	return o.as.quota(limit)
}

// mailboxQuota is the share of a message in Limits.MailBytes. Unread mail has one half, and history, which is
// what rooms and talks keep, has the other. Neither takes from the other.
//
// A quarter of each half is divided equally among all mailboxes, rooms and talks that there can be. So each
// has space for some short messages, however much others store. box is the space that the mailbox will use.
func (st *state) mailboxQuota(o *op, history bool, box uint64) uint64 {
	half, boxes := st.limits.MailBytes/2, st.limits.Users
	if history {
		boxes = maxRooms + maxAllDMs
	}
	if box <= half/4/max(boxes, 1) {
		return half
	}
	return o.as.quota(half - half/4)
}

// newMemberQuota is how many messages from before their joining all new members of a room can push out in
// an hour of the clock. Two such hours are in any hour, so seven eighths of a full room stay. few says that
// the room is full because its owner wants to keep few messages. There, new members can say something, too.
func (a *actor) newMemberQuota(messages uint64, few bool) uint64 {
	quota := max(messages/16, 1)
	if few {
		quota = max(quota, 100)
	}
	return a.quota(quota)
}

// editQuota is how many bytes all edits in a room or a talk can have. They are beside its other messages.
// New members leave three quarters to the others.
func (st *state) editQuota(o *op, box *mailbox) uint64 {
	limit := st.limits.MailboxBytes
	if r := st.rooms[o.name]; r != nil {
		if m := st.senderIn(r, o); m.role < parley.RoomModerator && st.isNew(box, st.directory.upTo(box, m.since)) {
			limit /= 4
		}
	}
	return o.as.quota(limit)
}

// urgentQuota is how many open urgent messages one sender can have, if the cluster has so many. A half of
// maxUrgent is for senders who have none.
func urgentQuota(open int) uint64 {
	switch {
	case open < maxUrgent/2:
		return 20
	case open < maxUrgent:
		return 1
	}
	return 0
}

// fileQuota is the share of a sender in Policy.Files. own is what the sender uses. The last quarter is for users
// with a login and few files. Webhooks do not get it, because one user can make many rooms.
func (a *actor) fileQuota(p parley.Policy, own fileUse) int64 {
	if a.kind == asUser && !isRoom(a.name) && own.bytes < p.FilesPerUser/16 && own.messages < fileMessages(p.FilesPerUser)/16 {
		return p.Files
	}
	return p.Files - p.Files/4
}

// fileMessages is how many kept messages can have a file, under a limit of so many bytes. Each needs up to 400
// bytes of memory.
func fileMessages(limit int64) int64 { return max(1000, limit/100_000) }

// webhookQuota is the share of a member in maxWebhooks. A quarter is for moderators.
func webhookQuota(role parley.RoomRole) uint64 {
	if role < parley.RoomModerator {
		return maxWebhooks - maxWebhooks/4
	}
	return maxWebhooks
}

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
