package fsm

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/parley-chat/parley"
)

// A webhook is a token that belongs to a room and sends under the room's name. It is stored in a
// login record of the room. Its creator's login record has a copy that grants no access, so that
// the webhook counts against the creator's token quota and appears in the creator's list of tokens.
// See ADR 88.

// isWebhook reports whether the token is a webhook: a send-only token for one room. It must agree
// with [parley.Token.IsWebhook].
func (t *token) isWebhook() bool { return t.scope == parley.ScopeSend && t.room != "" }

// tokenOf returns the token with which a user or a webhook has logged in, or nil if it used none.
func (st *state) tokenOf(a *actor) *token {
	if a.kind != asUser {
		return nil
	}
	return st.login(a.name).token(parley.TokenID(a.credential))
}

// senderMembership returns the role and the join position that a message's sender has in a room. A
// webhook has those of its creator, as recorded in its token.
func (st *state) senderMembership(r *room, send *sendCmd) member {
	if send.as.name == send.to {
		return st.tokenOf(&send.as).member
	}
	return r.members[send.sender()]
}

// copyTokens returns the tokens of a user, or the webhooks of a room, in a slice that the caller
// may modify.
func (st *state) copyTokens(name string) []token {
	if l := st.login(name); l != nil {
		return slices.Clone(l.tokens)
	}
	return nil
}

// addWebhook stores a new webhook with its room. It refuses if the creator may not send to that
// room what the webhook could, if the room's quota of webhooks is used up, or if the token's ID is taken.
func (st *state) addWebhook(creator string, t token) reply {
	r := st.rooms[t.room]
	if r == nil {
		return reply{code: parley.CodePermissionDenied, reason: reasonNoMember}
	}
	t.creator = creator
	t.member = r.members[creator]
	if rep := r.checkCanSend(t.member, false); rep.refused() {
		return rep
	}
	if t.urgent && r.settings.ModeratorsUrgent && t.member.role < parley.RoomModerator {
		return reply{code: parley.CodePermissionDenied, reason: reasonUrgentRole}
	}
	webhooks := slices.DeleteFunc(st.copyTokens(t.room), func(old token) bool { return expired(old.expires, st.now) })
	if quota := webhookQuota(t.member.role); uint64(len(webhooks)) >= quota {
		return reply{code: parley.CodeTooManyTokens, reason: reasonHooks, value: quota}
	}
	if st.login(t.room).token(t.hash.ID()) != nil {
		return reply{code: parley.CodeBadRequest, reason: reasonTokenTaken}
	}
	st.putWebhooks(t.room, append(webhooks, t))
	return reply{}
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

// removeTokens removes the matching tokens of a user or a room, and returns them.
func (st *state) removeTokens(name string, match func(token) bool) []token {
	removed := slices.DeleteFunc(st.copyTokens(name), func(t token) bool { return !match(t) })
	if len(removed) > 0 {
		updated := *st.login(name)
		updated.tokens = slices.DeleteFunc(st.copyTokens(name), match)
		st.putLogin(name, &updated)
	}
	return removed
}

// isCreatedBy reports whether a webhook was created by the user with this name. Someone who
// registers the name of a deleted user does not inherit that user's webhooks.
func (st *state) isCreatedBy(t *token, user string) bool {
	box := st.directory.get(user)
	return t.creator == user && (box == nil || t.member.since > uint64(box.incarnation))
}

// syncWebhooksWithRole updates a user's webhooks in a room after somebody else has changed the
// user's role there. A kick or a ban revokes them, and a promotion or demotion applies to them, too.
func (st *state) syncWebhooksWithRole(room, user string, role parley.RoomRole) {
	createdByUser := func(t token) bool { return st.isCreatedBy(&t, user) }
	webhooks := st.copyTokens(room)
	switch {
	case role <= parley.RoomBanned:
		st.removeWebhooks(room, createdByUser)
	case role >= parley.RoomMember && slices.ContainsFunc(webhooks, createdByUser):
		for i := range webhooks {
			if createdByUser(webhooks[i]) {
				webhooks[i].member.role = role
			}
		}
		st.putWebhooks(room, webhooks)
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

// prepareAlert deduplicates a webhook's message by its parley.AttrKey. If it only repeats the last
// message with that key, done is true and rep has that message's ID. If that message's alert is
// still firing, the new message becomes an edit of it. Otherwise it stays a new message.
func (st *state) prepareAlert(send *sendCmd, box *mailbox) (rep reply, done bool) {
	attrs := send.attributes().Map()
	send.alertKey = hashAlertKey(attrs[parley.AttrHook], attrs[parley.AttrKey])
	index := st.editIndexes[box.incarnation]
	pos := index.withKey(send.alertKey)
	// A redacted message has lost its webhook's ID, so the author check keeps it from being edited.
	if pos == 0 || !st.isAuthor(send, st.publicMessage(pos)) {
		return reply{}, false
	}
	last := st.publicMessage(index.newest(pos))
	if st.isRepeatedAlert(send, last) {
		return reply{reason: reasonMessage, value: uint64(last.ID)}, true
	}
	before := parseFiring(last.Attributes.Get(parley.AttrFiring))
	if before.alerts != 0 {
		now := parseFiring(attrs[parley.AttrFiring])
		st.convertAlertToEdit(send, box, pos, now.hasNewAlerts(before))
	}
	return reply{}, false
}

// hashAlertKey returns the FNV-1a hash of a webhook's ID and an alert's key. The lowest bit is
// always set, because 0 stands for a message without a key.
func hashAlertKey(webhookID, key string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(webhookID + key))
	return h.Sum64() | 1
}

// isRepeatedAlert reports whether a webhook's message adds nothing to last, the newest message with
// its key. If they do not say which alerts are firing, an equal text counts as a repetition only
// within retryWindow, because later it may be a new occurrence of the alert.
func (st *state) isRepeatedAlert(send *sendCmd, last parley.Message) bool {
	lastFiring := last.Attributes.Get(parley.AttrFiring)
	if last.Body != send.body() || lastFiring != send.attributes().Get(parley.AttrFiring) {
		return false
	}
	return lastFiring != "" || timeOf(st.now).Sub(last.Time) < retryWindow
}

// convertAlertToEdit turns a webhook's message into an edit of the message at pos. An edit that
// reports new alerts is marked, so that it notifies like a new message. The message stays a new one
// if the quotas for edits are used up, or if it reports new alerts and has a file.
func (st *state) convertAlertToEdit(send *sendCmd, box *mailbox, pos uint64, hasNewAlerts bool) {
	changes := map[string]string{
		parley.AttrKind: parley.KindEdit,
		parley.AttrRe:   parley.MessageID(pos).String(),
	}
	if hasNewAlerts {
		if send.file != nil {
			// An edit cannot have a file, and the new alerts may be listed only there.
			return
		}
		changes[parley.AttrAgain] = "true"
	}
	edit := *send
	edit.editOf = pos
	edit.alertKey = 0
	edit.file = nil
	edit.setAttributes(addFileAttributes(changes, nil))
	st.resolveEditMentions(&edit, box, pos)
	if !st.checkEditQuotas(&edit, box).refused() {
		*send = edit
	}
}

// firing summarizes the alerts that a webhook's message reports. It is the parsed form of
// parley.AttrFiring.
type firing struct {
	alerts int64 // number of alerts that are firing
	newest int64 // when the newest of them began to fire, in Unix milliseconds
}

// parseFiring parses the value of parley.AttrFiring. A number that is missing or malformed is 0.
func parseFiring(value string) (f firing) {
	fmt.Sscanf(value, "%d %d", &f.alerts, &f.newest) //nolint:errcheck // unparsed numbers stay 0
	return f
}

// hasNewAlerts reports whether an alert has begun to fire since an earlier summary.
func (f firing) hasNewAlerts(earlier firing) bool {
	return f.alerts > earlier.alerts || f.alerts > 0 && f.newest > earlier.newest
}
