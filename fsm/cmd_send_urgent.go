package fsm

import (
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// named returns whom the text of a message names with an @: the case-folded names, which need not be those
// of members, and whether it has an "@all" that its sender may use. r is nil for a direct message.
func (st *state) named(send *sendCmd, r *room) (users []string, all bool) {
	for candidate := range strings.FieldsSeq(send.candidates) {
		readings, explicit := strings.CutPrefix(candidate, explicitMark)
		if !explicit {
			continue
		}
		switch key := r.chooseAddressee(strings.Split(readings, ",")); {
		case key == parley.Everybody:
			all = !st.isRestricted(send, r)
		case !slices.Contains(users, key):
			users = append(users, strings.Clone(key))
		}
	}
	return users, all
}

// chooseAddressee returns the first of a mention's possible keys that means everybody, a member or an
// invited user. Otherwise it returns the last, which has no punctuation.
func (r *room) chooseAddressee(keys []string) string {
	for _, key := range keys {
		if key == parley.Everybody || r.members[key].role >= parley.RoomInvited {
			return key
		}
	}
	return keys[len(keys)-1]
}

// isRestricted reports whether a room keeps the sender of a message from notifying all members.
func (st *state) isRestricted(send *sendCmd, r *room) bool {
	return r != nil && r.settings.ModeratorsMentionAll && st.senderMembership(r, send).role < parley.RoomModerator
}

// makerOf returns the person who is charged for a message: its sender, or the creator of its webhook. gone
// is true if that creator has been deleted. The name may then be somebody else's.
func (st *state) makerOf(send *sendCmd) (maker string, gone bool) {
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
		return reply{code: parley.CodePermissionDenied, reason: reasonUrgentLogin}
	}
	if r != nil && r.settings.ModeratorsUrgent && st.senderMembership(r, send).role < parley.RoomModerator {
		return reply{code: parley.CodePermissionDenied, reason: reasonUrgentRole}
	}
	if rep := st.admitAddressees(send, r); rep.refused() {
		return rep
	}
	maker, gone := st.makerOf(send)
	own := uint64(0)
	for _, u := range st.urgent {
		if u.Maker == maker && u.MakerGone == gone && u.Active(timeOf(st.now)) {
			own++
		}
	}
	if quota := urgentQuota(len(st.urgent)); own >= quota {
		return reply{code: parley.CodeMailboxFull, reason: reasonUrgentOpen, value: quota}
	}
	return reply{}
}

// admitAddressees refuses the text of an urgent message if it would go to all members, just as "@all" does,
// and its sender may not mention them.
func (st *state) admitAddressees(send *sendCmd, r *room) reply {
	named, _ := st.named(send, r)
	if st.isRestricted(send, r) && len(named) == 0 && (r.onCall == "" || r.onCall == send.sender()) {
		return reply{code: parley.CodePermissionDenied, reason: reasonUrgentAll}
	}
	return reply{}
}

// newUrgent returns the state of an urgent message that has been admitted. It copies the strings, which
// would otherwise pin the whole log entry in memory.
func (st *state) newUrgent(send *sendCmd) *urgentMessage {
	maker, gone := st.makerOf(send)
	u := &urgentMessage{
		Urgent: Urgent{
			ID:      parley.MessageID(send.pos),
			Time:    timeOf(st.now),
			Mailbox: strings.Clone(st.notifiedMailbox(send)),
			From:    strings.Clone(send.senderName()),
		},
		To:         strings.Clone(send.to),
		Sender:     strings.Clone(send.sender()),
		Maker:      strings.Clone(maker),
		MakerGone:  gone,
		Credential: send.as.credential,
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

// stopUrgent ends an urgent message because of a confirmation or a cancellation. An invited user joins the
// room by confirming.
func (st *state) stopUrgent(u *urgentMessage, send *sendCmd) {
	outcome := parley.Outcome{State: parley.UrgentCanceled, By: send.senderName()}
	if send.attributes().Kind() == parley.KindConfirm {
		outcome.State, outcome.Via = parley.UrgentConfirmed, send.attributes().Get(parley.AttrVia)
	}
	if r := st.rooms[u.To]; r != nil && r.members[send.sender()].role == parley.RoomInvited {
		as, user := send.as, send.sender()
		st.followUp(func(pos uint64) {
			if st.rooms[u.To] == r && r.members[user].role == parley.RoomInvited {
				join := setRoleCmd{parley.SetRole{Room: u.To, By: user, Role: parley.RoomMember}}
				join.apply(st, origin{as, pos})
			}
		})
	}
	st.endUrgent(u.ID, outcome)
}

// stopsUrgent reports whether messages of a kind end an urgent message.
func stopsUrgent(kind string) bool { return kind == parley.KindConfirm || kind == parley.KindCancel }

// urgentStoppedBy returns the open urgent message that a confirmation or a cancellation refers to. It
// returns nil for other messages, and if the conversation has no such open message.
func (st *state) urgentStoppedBy(send *sendCmd) *urgentMessage {
	if !stopsUrgent(send.attributes().Kind()) {
		return nil
	}
	id, _ := parley.ParseMessageID(send.attributes().Get(parley.AttrRe))
	if u := st.openUrgentMessage(id); u != nil && u.isIn(send.to, send.sender()) {
		return u
	}
	return nil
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

// admitStop checks a confirmation or a cancellation. Both need a login, because others rely on the name.
// It turns a confirmation by the sender of the urgent message into a cancellation.
//
// A message can still be confirmed after it has ended, so several people can confirm the same one.
func (st *state) admitStop(send *sendCmd, r *room) reply {
	u := st.urgentStoppedBy(send)
	if u != nil && send.as.kind == asUser && u.isFrom(send) {
		send.text = send.senderName() + string(send.attributes()) + stopBodies[parley.KindCancel]
		send.setAttributes(map[string]string{parley.AttrKind: parley.KindCancel})
		return reply{}
	}
	if send.as.kind != asUser || st.hasSendOnlyToken(send) {
		return reply{code: parley.CodePermissionDenied, reason: reasonConfirmLogin}
	}
	cancels := send.attributes().Kind() == parley.KindCancel
	if u == nil {
		switch _, pos, target := st.findTarget(send); {
		case pos == 0 || !target.Attributes.Urgent():
			return reply{code: parley.CodeBadRequest, reason: reasonNotUrgent}
		case cancels || st.isAuthor(send, target):
			return reply{code: parley.CodeBadRequest, reason: reasonUrgentEnded}
		}
	}
	if cancels && (r == nil || r.members[send.sender()].role < parley.RoomModerator) {
		return reply{code: parley.CodePermissionDenied, reason: reasonCancel}
	}
	return reply{}
}

// stopBodies replace the text of a confirmation or a cancellation, which nobody could delete later. They
// are for clients that ignore attributes.
var stopBodies = map[string]string{parley.KindConfirm: "confirmed", parley.KindCancel: "canceled"}
