package fsm

import (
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
	own := uint64(0)
	for _, u := range st.urgent {
		if u.Sender == send.sender() {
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
	u := &urgentMessage{
		Urgent: Urgent{
			ID:      parley.MessageID(send.pos),
			Time:    timeOf(st.now),
			Mailbox: strings.Clone(st.notifiedMailbox(send)),
			From:    strings.Clone(send.senderName()),
		},
		addressing: addressing{
			To:         strings.Clone(send.to),
			Sender:     strings.Clone(send.sender()),
			Restricted: st.isRestricted(send, st.rooms[send.to]),
		},
		Credential: send.as.credential,
		Attributes: parley.MakeAttributes(map[string]string{
			parley.AttrUrgent: "true",
			parley.AttrKind:   send.attributes().Kind(),
			parley.AttrName:   send.attributes().Get(parley.AttrName),
		}),
		Outcome: parley.Outcome{State: parley.UrgentOpen},
		reached: make(map[string]reach),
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
	} else if u := st.openUrgentMessage(parley.MessageID(send.editOf)); u != nil {
		st.announceUrgent(u, st.invitedAddressees(u)...)
		st.setUrgentText(u, send)
		st.putUrgent(u)
	} else if send.editOf == 0 && send.attributes().Urgent() && !send.as.isWebhook() {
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

// stopBodies replace the text of a confirmation or a cancellation, which nobody could delete later. They
// are for clients that ignore attributes.
var stopBodies = map[string]string{parley.KindConfirm: "confirmed", parley.KindCancel: "canceled"}
