package fsm

import (
	"cmp"
	"hash/fnv"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/strutil"
)

// A webhook is a token that belongs to a room and sends under the room's name. It is stored in a
// login record of the room. Its creator's login record has a copy that grants no access, so that
// the webhook counts against the creator's token quota and appears in the creator's list of tokens.
// See ADR 88.

// isWebhook reports whether the token is a webhook: a send-only token for one room. It must agree
// with [parley.Token.IsWebhook].
func (t *token) isWebhook() bool { return t.scope == parley.ScopeSend && t.room != "" }

// senderMembership returns the role and the join position that a message's sender has in a room. A
// webhook has those of its creator, as recorded in its token.
func (st *state) senderMembership(r *room, send *sendCmd) member {
	if send.as.name == send.to {
		return st.tokenOf(&send.as).member
	}
	return r.members[send.sender()]
}

// addWebhook stores a new webhook with its room. It refuses if the creator may not send to that
// room what the webhook could, if the room's quota of webhooks is used up, or if the token's ID is taken.
func (st *state) addWebhook(creator string, t token) reply {
	r := st.rooms[t.room]
	if r == nil {
		return refusedNotAMember
	}
	t.creator = creator
	t.member = r.members[creator]
	if rep := r.checkCanSend(t.member, false); rep.refused() {
		return rep
	}
	if t.urgent && r.settings.ModeratorsUrgent && t.member.role < parley.RoomModerator {
		return refusedUrgentNeedsModerator
	}
	webhooks := slices.DeleteFunc(st.copyTokens(t.room), st.isDisposable)
	if quota := webhookQuota(t.member.role, len(st.alerts.tables)); uint64(len(webhooks)) >= quota {
		return refusedTooManyWebhooks.withValue(quota)
	}
	if st.login(t.room).token(t.hash.ID()) != nil {
		return refusedTokenIDTaken
	}
	st.putWebhooks(t.room, append(webhooks, t))
	return reply{}
}

// isDisposable reports whether a token has expired, and can be deleted without ending an alert that pages, or
// that may do so again when it stops flapping or its confirmation ends.
func (st *state) isDisposable(t token) bool {
	if !expired(t.expires, st.now) {
		return false
	}
	table := st.alerts.of(Webhook{t.room, t.hash.ID()})
	return table == nil || !table.hasUrgentOutage()
}

// putWebhooks replaces all webhooks of a room.
func (st *state) putWebhooks(room string, webhooks []token) {
	st.putLogin(room, &login{incarnation: st.directory.get(room).incarnation, tokens: webhooks})
}

// removeWebhooks revokes the matching webhooks of a room, and removes them from their creators'
// lists of tokens, too. It reports whether any matched.
func (st *state) removeWebhooks(room string, match func(token) bool) bool {
	removed := st.removeTokens(room, match)
	for _, webhook := range removed {
		st.removeTokens(webhook.creator, func(t token) bool { return t.hash == webhook.hash && t.room == room })
	}
	return len(removed) > 0
}

// revokeWebhooks removes the webhooks among a user's tokens from their rooms, so that they stop
// working. Removing them from the user's own list of tokens is left to the caller.
func (st *state) revokeWebhooks(tokens []token) {
	for _, own := range tokens {
		if own.isWebhook() {
			st.removeTokens(own.room, func(t token) bool { return t.hash == own.hash })
		}
	}
}

// isCreatedBy reports whether a webhook was created by the user with this name. Someone who
// registers the name of a deleted user does not inherit that user's webhooks.
func (st *state) isCreatedBy(t *token, user string) bool {
	box := st.directory.get(user)
	return t.creator == user && (box == nil || t.member.since >= uint64(box.incarnation))
}

// syncWebhooksWithRole gives a member's webhooks in a room the role that the member has now.
func (st *state) syncWebhooksWithRole(room, user string, role parley.RoomRole) {
	isOutdated := func(t token) bool { return t.member.role != role && st.isCreatedBy(&t, user) }
	webhooks := st.copyTokens(room)
	if !slices.ContainsFunc(webhooks, isOutdated) {
		return
	}
	for i := range webhooks {
		if isOutdated(webhooks[i]) {
			webhooks[i].member.role = role
		}
	}
	st.putWebhooks(room, webhooks)
}

// announceWebhooksLeftBehind tells each room that has webhooks of a user who is being disabled or deleted, as
// what says. They go on working, so that no alert is lost, but somebody else should take them over.
func (st *state) announceWebhooksLeftBehind(user, what string) {
	var rooms []string
	for _, t := range st.copyTokens(user) {
		if t.isWebhook() && !expired(t.expires, st.now) && !slices.Contains(rooms, t.room) {
			rooms = append(rooms, t.room)
		}
	}
	text := st.displayName(user, user) + " was " + what + ". The webhooks that this user has created for this room still work. " +
		"A moderator can take them over, or replace and revoke them."
	for _, room := range rooms {
		st.postNotice(notice{to: room, text: text})
	}
}

// addWebhookAttributes records in a message which webhook sent it: the ID of its token, and a name
// to show to readers. That name defaults to the token's label.
func (st *state) addWebhookAttributes(send *sendCmd) {
	t := st.tokenOf(&send.as)
	botName := cmp.Or(send.attributes().Get(parley.AttrName), t.label)
	send.setAttributes(map[string]string{parley.AttrHook: t.hash.ID().String(), parley.AttrName: botName})
}

// retryWindow is how long a webhook's message with the same key and text as an earlier one counts as
// a retry, and is dropped. Alertmanager retries after a second, or after the timeout of 10 s that
// Parley's docs recommend.
const retryWindow = 15 * time.Second

// prepareWebhookText is prepareSend for a webhook's message that has a text of its own.
func (st *state) prepareWebhookText(send *sendCmd, box *mailbox, r *room) (rep reply, done bool) {
	if send.alerts != nil {
		return st.prepareAlerts(send, box, r)
	}
	if send.attributes().Get(parley.AttrKey) != "" {
		send.keyHash = send.hashKey()
	}
	pos := st.editIndexes[box.incarnation].withKey(send.keyHash)
	if pos == 0 {
		return reply{}, false
	}
	first := st.publicMessage(pos)
	if st.isAuthor(send, first) && timeOf(st.now).Sub(first.Time) < retryWindow && first.Body == send.body() {
		return reply{reason: reasonMessage, value: uint64(first.ID)}, true
	}
	return reply{}, false
}

// hashKey returns the FNV-1a hash of a webhook's ID and the parley.AttrKey of its message. The lowest
// bit is always set, because 0 stands for a message without a key.
func (send *sendCmd) hashKey() uint64 {
	h := fnv.New64a()
	h.Write([]byte(send.attributes().Get(parley.AttrHook) + send.attributes().Get(parley.AttrKey)))
	return h.Sum64() | 1
}

// prependLine puts a line before the text of a message, where notifications and previews show it. It
// cuts the end of a text that would become too long.
func (st *state) prependLine(send *sendCmd, line string) {
	limit := max(int(st.limits.BodyBytes), len(send.body())) // a text that was too long is still refused
	send.setBody(strutil.Truncate(line+"\n"+send.body(), limit))
}
