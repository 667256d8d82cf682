package fsm

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/parley-chat/parley"
)

// A webhook is a token in the login of a room, and speaks in the name of the room. The login of its maker
// has a copy, with which nobody can log in. So the maker's limit counts it, and the maker's list shows it.
// See ADR 88.

// isWebhook is [parley.Token.IsWebhook].
func (t *token) isWebhook() bool { return t.scope == parley.ScopeSend && t.room != "" }

// tokenOf returns the token with which the actor has logged in, or nil.
func (st *state) tokenOf(a *actor) *token {
	if a.kind != asUser {
		return nil
	}
	return st.login(a.name).token(parley.TokenID(a.credential))
}

// senderMembership returns what the sender of a message is in a room. A webhook counts as the member who has made it.
func (st *state) senderMembership(r *room, send *sendCmd) member {
	if send.as.name == send.to {
		return st.tokenOf(&send.as).member
	}
	return r.members[send.sender()]
}

// copyTokens returns a copy of the tokens of a user or a room.
func (st *state) copyTokens(name string) []token {
	if l := st.login(name); l != nil {
		return slices.Clone(l.tokens)
	}
	return nil
}

// addWebhook adds a webhook to its room. The maker must be able to speak there.
func (st *state) addWebhook(maker string, t token) reply {
	r := st.rooms[t.room]
	if r == nil {
		return reply{code: parley.CodePermissionDenied, reason: reasonNoMember}
	}
	t.creator, t.member = maker, r.members[maker]
	if rep := r.checkCanSend(t.member, false); rep.refused() {
		return rep
	}
	hooks := slices.DeleteFunc(st.copyTokens(t.room), func(old token) bool { return expired(old.expires, st.now) })
	if quota := webhookQuota(t.member.role); uint64(len(hooks)) >= quota {
		return reply{code: parley.CodeTooManyTokens, reason: reasonHooks, value: quota}
	}
	if st.login(t.room).token(t.hash.ID()) != nil {
		return reply{code: parley.CodeBadRequest, reason: reasonTokenTaken}
	}
	st.putWebhooks(t.room, append(hooks, t))
	return reply{}
}

func (st *state) putWebhooks(room string, hooks []token) {
	st.putLogin(room, &login{incarnation: st.directory.get(room).incarnation, tokens: hooks})
}

// removeWebhooks ends the webhooks of a room for which ends is true, and returns whether there were any.
func (st *state) removeWebhooks(room string, ends func(token) bool) bool {
	ended := st.removeTokens(room, ends)
	for _, t := range ended {
		st.removeTokens(t.creator, func(copy token) bool { return copy.hash == t.hash && copy.room == room })
	}
	return len(ended) > 0
}

// revokeWebhooks ends the webhooks among the tokens of a user. The user's copies stay.
func (st *state) revokeWebhooks(tokens []token) {
	for _, copy := range tokens {
		if copy.isWebhook() {
			st.removeTokens(copy.room, func(t token) bool { return t.hash == copy.hash })
		}
	}
}

// removeTokens removes tokens from one login, and returns them.
func (st *state) removeTokens(name string, ends func(token) bool) []token {
	ended := slices.DeleteFunc(st.copyTokens(name), func(t token) bool { return !ends(t) })
	if len(ended) > 0 {
		now := *st.login(name)
		now.tokens = slices.DeleteFunc(st.copyTokens(name), ends)
		st.putLogin(name, &now)
	}
	return ended
}

// isCreatedBy returns whether a user has made a webhook. An earlier user of that name does not count.
func (st *state) isCreatedBy(t *token, user string) bool {
	box := st.directory.get(user)
	return t.creator == user && (box == nil || t.member.since > uint64(box.incarnation))
}

// syncWebhooksWithRole changes the webhooks of a user to whom somebody gives a role. A kick or a ban ends them.
func (st *state) syncWebhooksWithRole(room, user string, role parley.RoomRole) {
	made := func(t token) bool { return st.isCreatedBy(&t, user) }
	switch hooks := st.copyTokens(room); {
	case role <= parley.RoomBanned:
		st.removeWebhooks(room, made)
	case role >= parley.RoomMember && slices.ContainsFunc(hooks, made):
		for i := range hooks {
			if made(hooks[i]) {
				hooks[i].member.role = role
			}
		}
		st.putWebhooks(room, hooks)
	}
}

// addWebhookAttributes adds to a message which webhook sends it.
func (st *state) addWebhookAttributes(send *sendCmd) {
	t := st.tokenOf(&send.as)
	program := cmp.Or(send.attributes().Get(parley.AttrName), t.label)
	send.setAttributes(map[string]string{parley.AttrHook: t.hash.ID().String(), parley.AttrName: program})
}

// retryWindow is the time in which a message with the same key and text is a retry. Alertmanager tries
// again after a second, or after the timeout of 10 s that the docs propose.
const retryWindow = 15 * time.Second

// prepareAlert makes a webhook's message an edit if the alert with its key still fires. It returns
// done if the room has the text already.
func (st *state) prepareAlert(send *sendCmd, box *mailbox) (rep reply, done bool) {
	values := send.attributes().Map()
	sum := fnv.New64a()
	sum.Write([]byte(values[parley.AttrHook] + values[parley.AttrKey]))
	send.alertKey = sum.Sum64() | 1
	l := st.editIndexes[box.incarnation]
	pos := l.withKey(send.alertKey)
	if pos == 0 || !st.isAuthor(send, st.publicMessage(pos)) { // also if it was taken back
		return reply{}, false
	}
	last := st.publicMessage(l.newest(pos))
	before := last.Attributes.Get(parley.AttrFiring)
	if last.Body == send.body() && before == values[parley.AttrFiring] && (before != "" || timeOf(st.now).Sub(last.Time) < retryWindow) {
		return reply{reason: reasonMessage, value: uint64(last.ID)}, true
	}
	was, now := parseFiring(before), parseFiring(values[parley.AttrFiring])
	if was.alerts == 0 {
		return reply{}, false
	}
	changes := map[string]string{parley.AttrKind: parley.KindEdit, parley.AttrRe: parley.MessageID(pos).String()}
	if now.alerts > was.alerts || now.alerts > 0 && now.newest > was.newest {
		if send.file != nil { // the new alerts may be only in the file, and edits have none
			return reply{}, false
		}
		changes[parley.AttrAgain] = "true"
	}
	edit := *send
	edit.editOf, edit.alertKey, edit.file = pos, 0, nil
	if edit.setAttributes(addFileAttributes(changes, nil)); st.checkEditQuotas(&edit, box).code == parley.CodeOK { // otherwise it is a new message
		*send = edit
	}
	return reply{}, false
}

// firing is the value of parley.AttrFiring.
type firing struct{ alerts, newest int64 }

func parseFiring(value string) (f firing) {
	fmt.Sscanf(value, "%d %d", &f.alerts, &f.newest) //nolint:errcheck // what is missing is 0
	return f
}
