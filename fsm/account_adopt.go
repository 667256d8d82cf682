package fsm

import (
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// adoptWebhookCmd makes the actor the creator of a room's webhook.
type adoptWebhookCmd struct{ parley.AdoptWebhook }

func (c *adoptWebhookCmd) check(actor) reply { return foldRoomName(&c.Room) }

func (c *adoptWebhookCmd) apply(st *state, from origin) reply {
	r, user := st.rooms[c.Room], from.as.name
	if r == nil || r.members[user].role < parley.RoomModerator { // the same answer, so that hidden rooms stay hidden
		return refusedRoleTooLowToAdopt
	}
	webhooks := st.copyTokens(c.Room)
	i := slices.IndexFunc(webhooks, func(t token) bool { return t.hash.ID() == c.ID && !expired(t.expires, st.now) })
	if i < 0 {
		return refusedNoWebhookToAdopt
	}
	webhook := &webhooks[i]
	if st.isCreatedBy(webhook, user) {
		return reply{}
	}
	if rep := st.moveCreatorsCopy(*webhook, user); rep.refused() {
		return rep
	}
	described := st.describeWebhook(st.alerts.of(Webhook{c.Room, c.ID}))
	st.postPagingNotice(notice{to: c.Room, text: st.displayName(user, user) + " has taken over " + described + "."}, user)
	webhook.creator = user
	webhook.member = member{role: r.members[user].role, since: r.members[user].since}
	st.putWebhooks(c.Room, webhooks)
	return reply{warning: warningWebhookAdopted}
}

// moveCreatorsCopy moves a webhook from its creator's list of tokens to that of a user, if it fits there.
func (st *state) moveCreatorsCopy(webhook token, user string) reply {
	l, _ := st.copyLogin(user)
	l.tokens = slices.DeleteFunc(slices.Clone(l.tokens), st.isDisposable)
	if l.token(webhook.hash.ID()) != nil { // clients choose IDs, so the creator may have copied this one
		return refusedTokenIDTaken
	}
	if limit := uint64(st.policy.WithDefaults().Tokens); uint64(len(l.tokens)) >= limit {
		return refusedTooManyTokens.withValue(limit)
	}
	st.removeTokens(webhook.creator, func(t token) bool { return t.hash == webhook.hash && t.room == webhook.room })
	webhook.creator, webhook.member = "", member{}
	l.tokens = append(l.tokens, webhook)
	st.putLogin(user, &l)
	return reply{}
}
