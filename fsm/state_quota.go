package fsm

import (
	"math"

	"github.com/parley-chat/parley"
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
	return l.SessionBytes / [numClasses]uint64{classAnonymous: 2, classUser: 1, classAdmin: 16}[class]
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
		if dm := st.directory.get(dmName(o.name, o.as.name)); dm == nil || !st.hasSentRecently(dm) {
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
		if m := st.senderIn(r, o); m.role < parley.RoomModerator && st.isNew(box, st.directory.countUpTo(box, m.since)) {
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
	if a.kind == asUser && !isRoom(a.name) && own.bytes < p.FilesPerUser/16 && own.messages < fileMessageQuota(p.FilesPerUser)/16 {
		return p.Files
	}
	return p.Files - p.Files/4
}

// fileMessageQuota is how many kept messages can have a file, under a limit of so many bytes. Each needs up to 400
// bytes of memory.
func fileMessageQuota(limit int64) int64 { return max(1000, limit/100_000) }

// webhookQuota is the share of a member in maxWebhooks. A quarter is for moderators.
func webhookQuota(role parley.RoomRole) uint64 {
	if role < parley.RoomModerator {
		return maxWebhooks - maxWebhooks/4
	}
	return maxWebhooks
}
