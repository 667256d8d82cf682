package fsm

import (
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// isRestricted reports whether a room keeps the sender of a message from notifying all members.
func (st *state) isRestricted(send *sendCmd, r *room) bool {
	return r != nil && r.settings.ModeratorsMentionAll && st.senderMembership(r, send).role < parley.RoomModerator
}

// creatorOfMessage returns the person who is charged for a message: its sender, or the creator of its webhook. gone
// is true if that creator has been deleted. The name may then be somebody else's.
func (st *state) creatorOfMessage(send *sendCmd) (creator string, gone bool) {
	if !send.as.isWebhook() {
		return send.sender(), false
	}
	t := st.tokenOf(&send.as)
	return t.creator, st.directory.get(t.creator) == nil || !st.isCreatedBy(t, t.creator)
}

// admitUrgent refuses an urgent message if its sender has not logged in, lacks the role that the room
// requires, or has too many open ones already. r is nil for a direct message. It changes nothing.
func (st *state) admitUrgent(send *sendCmd, r *room) reply {
	if send.as.kind != asUser {
		return refusedUrgentNeedsLogin
	}
	if r != nil && r.settings.ModeratorsUrgent && st.senderMembership(r, send).role < parley.RoomModerator {
		return refusedUrgentNeedsModerator
	}
	if rep := st.admitAddressees(send, r); rep.refused() {
		return rep
	}
	creator, gone := st.creatorOfMessage(send)
	own := uint64(0)
	for _, u := range st.urgent {
		if u.Creator == creator && u.CreatorGone == gone {
			own++
		}
	}
	if quota := urgentQuota(len(st.urgent)); own >= quota {
		return refusedTooManyUrgentMessages.withValue(quota)
	}
	return reply{}
}

// newUrgent returns the state of an urgent message that has been admitted. It copies the strings, which
// would otherwise pin the whole log entry in memory.
func (st *state) newUrgent(send *sendCmd) *urgentMessage {
	creator, gone := st.creatorOfMessage(send)
	u := &urgentMessage{
		Urgent: Urgent{
			ID:      parley.MessageID(send.pos),
			Time:    timeOf(st.now),
			Mailbox: strings.Clone(st.notifiedMailbox(send)),
			From:    strings.Clone(send.senderName()),
		},
		To:          strings.Clone(send.to),
		Sender:      strings.Clone(send.sender()),
		Creator:     strings.Clone(creator),
		CreatorGone: gone,
		Credential:  send.as.credential,
		Attributes: parley.MakeAttributes(map[string]string{
			parley.AttrUrgent: "true",
			parley.AttrKind:   send.attributes().Kind(),
			parley.AttrName:   send.attributes().Get(parley.AttrName),
			parley.AttrHook:   send.attributes().Get(parley.AttrHook),
		}),
		Restricted: st.isRestricted(send, st.rooms[send.to]),
		Outcome:    parley.Outcome{State: parley.UrgentOpen},
		reached:    make(map[string]reach),
	}
	st.setUrgentText(u, send)
	return u
}

// setUrgentText takes what depends on the text of an urgent message from that message, or from an edit.
func (st *state) setUrgentText(u *urgentMessage, send *sendCmd) {
	u.Excerpt = strings.Clone(excerpt(send.body()))
	u.Named, u.NamesAll = st.named(send, st.rooms[send.to])
}

// trackUrgent opens, edits or ends the urgent message that a newly stored message concerns, if any.
func (st *state) trackUrgent(send *sendCmd) {
	if u := st.urgentStoppedBy(send); u != nil {
		st.stopUrgent(u, send)
	} else if u := st.openUrgentMessage(parley.MessageID(send.editOf)); u != nil && !send.remarkOnly {
		st.announceUrgent(u, st.invitedAddressees(u)...)
		st.setUrgentText(u, send)
		st.putUrgent(u)
	} else if send.editOf == 0 && send.attributes().Urgent() {
		u := st.newUrgent(send)
		st.urgent = append(st.urgent, u)
		st.putUrgent(u)
	}
}

// isIn reports whether the message belongs to a conversation, as a user names it.
func (u *urgentMessage) isIn(conversation, user string) bool {
	if isRoom(u.To) {
		return u.To == conversation
	}
	return u.To == conversation && u.Sender == user || u.To == user && u.Sender == conversation
}

// isFrom reports whether a message has the same sender as the open urgent message.
func (u *urgentMessage) isFrom(send *sendCmd) bool {
	return u.Sender == send.sender() && (!u.fromWebhook() || u.Credential == send.as.credential)
}

// stopBodies replace the text of a confirmation or a cancellation, which nobody could delete later. They
// are for clients that ignore attributes.
var stopBodies = map[string]string{parley.KindConfirm: "confirmed", parley.KindCancel: "canceled"}

// admitPage reports whether a webhook's urgent message may page. If not, it makes it an ordinary
// message that says so. It is never refused, because most senders would not try again.
func (st *state) admitPage(send *sendCmd, r *room) bool {
	send.notPaged = reasonWebhookNotUrgent
	if st.tokenOf(&send.as).urgent {
		send.notPaged = st.admitUrgent(send, r).reason
		if send.notPaged == 0 {
			return true
		}
		st.mentionInsteadOfPaging(send, r)
	}
	st.makeOrdinary(send, r)
	st.prependLine(send, notPagedWarning(send.notPaged))
	return false
}

// mentionInsteadOfPaging adds a mention to a message that could not page, unless it names a member. People
// rely on such a webhook to wake them, and an ordinary message that mentions nobody notifies hardly anybody.
func (st *state) mentionInsteadOfPaging(send *sendCmd, r *room) {
	named, all := st.named(send, r)
	if all || slices.ContainsFunc(named, func(user string) bool { return r.members[user].role >= parley.RoomMember }) {
		return
	}
	switch creator, gone := st.creatorOfMessage(send); {
	case r.onCall != "":
		send.candidates += r.onCall + " "
	case !st.isRestricted(send, r):
		send.candidates += parley.Everybody + " "
	case !gone:
		send.candidates += creator + " "
	}
}

// makeOrdinary takes the urgency from a webhook's message. More counts as a mention then.
func (st *state) makeOrdinary(send *sendCmd, r *room) {
	send.setAttributes(map[string]string{parley.AttrUrgent: ""})
	st.setMentions(send, r, send.attributes())
}

// notPagedWarning tells people why a webhook's message could not page. Messages store the text, so
// changing it needs a new version of the state.
func notPagedWarning(why reason) string {
	const prefix = "Could not page: "
	switch why {
	case reasonWebhookNotUrgent:
		return prefix + "this webhook was not made for urgent messages (parley token issue --urgent)."
	case refusedUrgentNeedsModerator.reason:
		return prefix + "only moderators may page in this room, and the creator of this webhook is none."
	case refusedMentionAllNeedsModerator.reason:
		return prefix + "only moderators may page everybody in this room, and this message names nobody."
	}
	return prefix + "the creator of this webhook has too many unconfirmed urgent messages."
}
