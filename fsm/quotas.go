package fsm

import (
	"math"

	"github.com/parley-chat/parley/api/parley"
)

// Quotas. Everything that a client can store counts against a limit. A quota is the part of that
// limit which may be in use after a command from one kind of client. It bounds what such clients
// can exhaust, and reserves the rest for more trusted ones. See ADR 83.

// quota returns how much of a cluster-wide limit the actor may fill. Anonymous clients must leave
// a quarter for logged-in users. Root is exempt.
func (a *actor) quota(limit uint64) uint64 {
	switch a.kind {
	case anonymous:
		return limit - limit/4
	case asRoot:
		return math.MaxUint64
	}
	return limit
}

// sessionQuota returns the memory quota, in bytes, for all sessions of one class of clients.
func (l *Limits) sessionQuota(class int) uint64 {
	return l.SessionBytes / [numClasses]uint64{classAnonymous: 2, classUser: 1, classRoot: 16}[class]
}

// uninvitedQuota returns the number of users beyond which registering requires an invitation.
func (l *Limits) uninvitedQuota() uint64 { return l.Users - l.Users/4 }

// memberQuota returns how much of maxMembers may be in use after a user is given this role.
// Invitations and bans must leave half for real members, because one user can issue any number.
func (a *actor) memberQuota(role parley.RoomRole) uint64 {
	if role < parley.RoomMember {
		return a.quota(maxMembers / 2)
	}
	return a.quota(maxMembers)
}

// profileQuota returns how much of maxProfiles may be in use after a profile grows to this size.
// Large profiles must leave half for small ones.
func (a *actor) profileQuota(size uint64) uint64 {
	if size > maxProfile/16 {
		return a.quota(maxProfiles / 2)
	}
	return a.quota(maxProfiles)
}

// senderQuota returns how much of a limit on a user's mailbox the sender of a message may fill.
// used is the amount in use once the message is stored. The last eighth is reserved for senders to
// whom the recipient has recently written, because open registration gives an attacker many logins.
func (st *state) senderQuota(send *sendCmd, limit, used uint64) uint64 {
	rest := limit - limit/8
	if send.as.kind == asUser && used > rest && st.limits.DMHistory != NoDMHistory {
		if dm := st.directory.get(dmName(send.to, send.as.name)); dm == nil || !st.hasSentRecently(dm) {
			return rest
		}
	}
	return send.as.quota(limit)
}

// smallHistory is the space up to which a history can still grow when larger ones cannot. That is about
// 1,700 messages of 100 bytes.
const smallHistory = 1 << 20

// historyStep keeps a large history from shrinking while the reserve is in use. It evicts whole messages, and so
// usually frees more than it needs. To get the surplus back, it may grow up to the next multiple of historyStep.
const historyStep = 128 << 10

// unreservedSpace returns how much of each half of MailBytes large mailboxes may fill; see mailboxQuota.
func (l *Limits) unreservedSpace() uint64 {
	half := l.MailBytes / 2
	return half - half/4
}

// usedHistorySpace returns what all rooms and DM histories count against Limits.MailBytes, with their edits.
func (st *state) usedHistorySpace() uint64 { return st.historySpace + costEdit*st.editCount }

// HistorySpace returns the bytes that all rooms and DM histories count against [Limits].MailBytes, and the
// quota from which new messages evict old ones. If the cluster admits anonymous clients, that is their lower
// quota. used can exceed quota, because small histories grow into a reserve.
func (f *FSM) HistorySpace() (used, quota uint64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	sender := actor{kind: asUser}
	if f.st.policy.Auth == parley.AuthOpen {
		sender.kind = anonymous
	}
	return f.st.usedHistorySpace(), sender.quota(f.st.limits.unreservedSpace())
}

// mailboxQuota returns the cluster-wide space quota that applies to a new message. Its mailbox would grow
// from before to after bytes of space. Limits.MailBytes is split into two independent halves: one for
// unread messages, and one for the history of rooms and direct messages.
//
// A quarter of each half is reserved, and divided equally among the maximum number of mailboxes.
// So every mailbox has room for a few short messages, however much large ones store. That is too
// little for the room of a new incident, so small histories may use three quarters of their reserve.
// The rest guarantees the equal share to a quarter of the maximum number of histories.
func (st *state) mailboxQuota(send *sendCmd, history bool, before, after uint64) uint64 {
	half, boxes := st.limits.MailBytes/2, st.limits.Users
	if history {
		boxes = maxRooms + maxAllDMs
	}
	if after <= half/4/max(boxes, 1) {
		return half
	}
	if history && (after <= smallHistory || after/historyStep == before/historyStep) {
		return send.as.quota(half - half/16)
	}
	return send.as.quota(st.limits.unreservedSpace())
}

// writeQuotas returns how much the sender of a message may write in one clock hour into a room that is
// more than half full, and how much all new members may together. That is a 32nd of the room's capacity,
// and a sixteenth. Any 60 minutes span at most two clock hours, so seven eighths of a full room survive
// them.
//
// A room can be tiny, and people must still be able to talk in it, so there are minimums. Webhooks leave
// a quarter for their creator and for urgent messages.
func (st *state) writeQuotas(send *sendCmd, r *room, isNew bool) (own, shared volume) {
	capacity := st.capacity(r)
	own = volume{max(capacity.messages/32, 1), capacity.bytes / 32}
	switch {
	case !isNew:
		own = volume{max(own.messages, 1000), max(own.bytes, 1<<20)}
	case capacity.messages == uint64(r.settings.RetentionMessages):
		own.messages = max(own.messages, 60)
	}
	shared = volume{send.as.quota(2 * own.messages), send.as.quota(2 * own.bytes)}
	if send.as.isWebhook() && !send.attributes().Urgent() {
		own = volume{own.messages - own.messages/4, own.bytes - own.bytes/4}
	}
	return own, shared
}

// evictionQuota returns how many of the messages from before they joined all new members of a room may
// together evict in one clock hour: a sixteenth.
func (a *actor) evictionQuota(messages uint64) uint64 { return a.quota(max(messages/16, 1)) }

// editQuota returns how many bytes the edits in a room or a DM history may use, in addition to its
// other messages. A room's new members may fill only a quarter of that.
func (st *state) editQuota(send *sendCmd, box *mailbox) uint64 {
	limit := st.limits.MailboxBytes
	if r := st.rooms[send.to]; r != nil {
		m := st.senderMembership(r, send)
		if m.role < parley.RoomModerator && st.isNewMember(box, st.directory.countUpTo(box, m.since)) {
			limit /= 4
		}
	}
	return send.as.quota(limit)
}

// urgentQuota returns how many open urgent messages one person may have, given the number in the whole
// cluster. It is never 0, so that nobody can keep others from paging.
func urgentQuota(open int) uint64 {
	if open < manyUrgent {
		return maxUrgentOfUser
	}
	return 1
}

// fileQuota returns how much of Policy.Files may be in use after a sender attaches a file. own is
// the sender's current use. The last quarter is reserved for logged-in users with few files.
// Webhooks are excluded from it, because one user can create many rooms.
func (a *actor) fileQuota(p parley.Policy, own fileUse) int64 {
	hasFewFiles := own.bytes < p.FilesPerUser/16 && own.messages < fileMessageQuota(p.FilesPerUser)/16
	if a.kind == asUser && !isRoom(a.name) && hasFewFiles {
		return p.Files
	}
	return p.Files - p.Files/4
}

// fileMessageQuota returns how many stored messages may have a file attached, under a file quota
// of limit bytes. Their number needs a bound, because each uses up to 400 bytes of memory.
func fileMessageQuota(limit int64) int64 { return max(1000, limit/100_000) }

// webhookQuota returns how many webhooks a room may have after a member with this role adds one.
// A quarter of maxWebhooks is reserved for moderators and owners. total is the number in the cluster.
func webhookQuota(role parley.RoomRole, total int) uint64 {
	switch {
	case total >= manyWebhooks:
		return 2
	case role < parley.RoomModerator:
		return maxWebhooks - maxWebhooks/4
	}
	return maxWebhooks
}

// alertQuota returns how many series of alerts a webhook may have after a post, given how many it has, its room or its
// creator, and the cluster. Half of maxAlerts is reserved for webhooks with few. A webhook never has to give up what it has
// for another.
func alertQuota(own, shared, total int) int {
	switch {
	case total < maxAlerts/2 && shared < manySharedAlerts:
		return maxWebhookAlerts
	case total < maxAlerts:
		return max(min(own, maxWebhookAlerts), fewWebhookAlerts)
	}
	return own
}
