package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/codec"
)

// token is a stored API token or webhook. Only the hash of its secret is kept.
type token struct {
	hash    parley.Hash
	scope   parley.Scope
	room    string // folded name of the room that the token is restricted to; "" if none
	label   string
	expires int64 // Unix nanoseconds, compared with state.now; 0 means never
	created int64 // Unix nanoseconds
	urgent  bool  // the token is a webhook that may send urgent messages

	// These are set only for a webhook in the login of its room.
	creator string // folded name of the user who created the webhook
	member  member // the creator's current or last membership in the room, without read marker
}

// expired reports whether the expiry time of a token or a link has passed. An expiry time of 0 never does.
// loginIsValid checks this for each command. For logins and reads, transport/auth/token.go does.
func expired(expires, now int64) bool { return expires != 0 && expires <= now }

func (t *token) append(dst []byte) []byte {
	dst = append(append(dst, t.hash[:]...), byte(t.scope))
	dst = appendString(appendString(dst, t.room), t.label)
	dst = binary.BigEndian.AppendUint64(dst, uint64(t.expires))
	dst = binary.BigEndian.AppendUint64(dst, uint64(t.created))
	if t.isWebhook() {
		dst = appendString(dst, t.creator)
		dst = append(dst, byte(t.member.role))
		dst = binary.AppendUvarint(dst, t.member.since)
		dst = appendBool(dst, t.urgent)
	}
	return dst
}

func readToken(r *reader) (t token) {
	copy(t.hash[:], r.bytes(uint64(len(t.hash))))
	t.scope = parley.Scope(r.byte())
	t.room = r.string(maxName)
	t.label = r.string(maxLabel)
	t.expires = r.int64()
	t.created = r.int64()
	if t.isWebhook() {
		t.creator = r.string(maxName)
		t.member.role = parley.RoomRole(r.uvarintAtMost(uint64(parley.RoomOwner)))
		t.member.since = r.uvarint()
		t.urgent = r.bool()
	}
	if t.scope > parley.ScopeRead || t.expires < 0 || !utf8.ValidString(t.label) {
		r.fail()
	}
	return t
}

// token returns the login's token with the given ID, or nil. l may be nil.
func (l *login) token(id parley.TokenID) *token {
	if l == nil {
		return nil
	}
	for i := range l.tokens {
		if l.tokens[i].hash.ID() == id {
			return &l.tokens[i]
		}
	}
	return nil
}

// tokenOf returns the token with which a user or a webhook has logged in, or nil if it used none.
func (st *state) tokenOf(a *actor) *token {
	if !a.byToken {
		return nil
	}
	return st.login(a.name).token(parley.TokenID(a.credential))
}

// copyTokens returns the tokens of a user, or the webhooks of a room, in a slice that the caller
// may modify.
func (st *state) copyTokens(name string) []token {
	if l := st.login(name); l != nil {
		return slices.Clone(l.tokens)
	}
	return nil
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

// addTokenCmd stores the hash of a user's new token. A webhook is also stored with its room.
type addTokenCmd struct{ parley.AddToken }

func (c *addTokenCmd) check(actor) reply {
	t := &c.Token
	switch {
	case len(t.Label) > maxLabel || !utf8.ValidString(t.Label) || strings.ContainsFunc(t.Label, unicode.IsControl):
		return refusedBadTokenLabel
	case t.Scope > parley.ScopeRead:
		return refusedBadTokenScope
	case t.Urgent && !t.IsWebhook():
		return refusedUrgentNeedsWebhook
	case t.Room != "":
		if foldRoomName(&t.Room).refused() || t.Scope == parley.ScopeFull {
			return refusedBadTokenRoom
		}
	}
	t.Expires = codec.ClampTime(t.Expires)
	t.Creator = "" // the state sets the creator, so ignore what the client claims
	return foldUserName(&c.User)
}

func (c *addTokenCmd) apply(st *state, _ origin) reply {
	l, ok := st.copyLogin(c.User)
	switch {
	case !ok:
		return reply{code: parley.CodeNoSuchUser}
	case l.verifier == "":
		return refusedPasswordNeededForToken
	}
	t := token{
		hash:    c.Token.Hash,
		scope:   c.Token.Scope,
		room:    c.Token.Room,
		label:   c.Token.Label,
		expires: stampOf(c.Token.Expires),
		created: st.now,
		urgent:  c.Token.Urgent,
	}
	// Replacing a webhook's token would hide the webhook from its creator. Replacing any other would end
	// its login without a word to its devices.
	if old := l.token(t.hash.ID()); old != nil && (old.isWebhook() || old.hash != t.hash) {
		return refusedTokenIDTaken
	}
	// Expired tokens are deleted now, so that they do not count against the quota.
	l.tokens = slices.DeleteFunc(slices.Clone(l.tokens), func(old token) bool {
		return old.hash.ID() == t.hash.ID() || st.isDisposable(old)
	})
	if limit := uint64(st.policy.WithDefaults().Tokens); uint64(len(l.tokens)) >= limit {
		return refusedTooManyTokens.withValue(limit)
	}
	if t.isWebhook() {
		if rep := st.addWebhook(c.User, t); rep.refused() {
			return rep
		}
	}
	l.tokens = append(l.tokens, t)
	st.putLogin(c.User, &l)
	return reply{}
}

// revokeTokenCmd revokes one or all of a user's tokens, or of a room's webhooks.
type revokeTokenCmd struct{ parley.RevokeToken }

func (c *revokeTokenCmd) check(as actor) reply {
	if c.Room != "" {
		if rep := foldRoomName(&c.Room); rep.refused() {
			return rep
		}
		return foldIssuer(&c.User, as)
	}
	return foldUserName(&c.User)
}

// selects reports whether the command revokes this token. A command with the ID 0 revokes all.
func (c *revokeTokenCmd) selects(t token) bool { return c.ID == 0 || t.hash.ID() == c.ID }

func (c *revokeTokenCmd) apply(st *state, from origin) reply {
	if st.directory.get(cmp.Or(c.User, c.Room)) == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	if c.Room != "" {
		return c.revokeInRoom(st)
	}
	if c.ID == 0 {
		return lockout{user: c.User, cause: "all your tokens were revoked"}.apply(st, from)
	}
	revoked := st.removeTokens(c.User, c.selects)
	if len(revoked) == 0 {
		return reply{code: parley.CodeNoSuchToken}
	}
	c.removeDevices(st, from.as)
	st.revokeWebhooks(revoked)
	return reply{}
}

// removeDevices removes the devices that the token has added, and tells their owner. A login that logs itself
// out leaves its ntfy and Gotify devices: somebody who has added a phone from a laptop still wants to be paged.
func (c *revokeTokenCmd) removeDevices(st *state, as actor) {
	const why = "the login that added it has ended"
	logsOut := as.byToken && parley.TokenID(as.credential) == c.ID
	for _, it := range slices.Clone(st.profiles.of[c.User].deviceItems()) {
		// The web client gives up its subscription with its login, even if another login has stored that again.
		isOwnSubscription := it.deviceID() == c.ID.String()
		switch d := *it.device; {
		case d.Token != c.ID && !isOwnSubscription:
		case logsOut && !d.Browser:
			d.Token = 0
			st.putDevice(c.User, it, d)
		default:
			st.removeDevice(c.User, it, why)
			if !isOwnSubscription {
				st.tellAboutDevice(c.User, it, "was removed, because "+why+". Add it again if you need it.")
			}
		}
	}
}

// revokeInRoom revokes the selected webhooks that the user has created. A moderator also revokes
// those of others, and so does root, which names no user.
func (c *revokeTokenCmd) revokeInRoom(st *state) reply {
	r := st.rooms[c.Room]
	moderates := c.User == "" || r != nil && r.members[c.User].role >= parley.RoomModerator
	found := st.removeWebhooks(c.Room, func(t token) bool {
		return c.selects(t) && (moderates || st.isCreatedBy(&t, c.User))
	})
	if c.ID != 0 && !found {
		return refusedNoSuchWebhook
	}
	return reply{}
}

func (f *FSM) listTokens(q parley.Tokens) parley.Result {
	if q.Room != "" {
		if _, _, rep := foldRoom(q.Room, parley.CodeNoSuchUser); rep.code != parley.CodeOK {
			return rep.result()
		}
		if _, _, refusal := f.Audience(q.Room, q.User); refusal.Code != parley.CodeOK {
			return refusal
		}
	}
	a, err := f.Account(cmp.Or(q.Room, q.User))
	switch {
	case err != nil:
		return parley.Refusal(err)
	case a.Key == "":
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	tokens := a.PublicTokens()
	f.mu.RLock()
	defer f.mu.RUnlock()
	for i, t := range tokens {
		tokens[i].Room = cmp.Or(f.st.displayName("", t.Room), t.Room)
		tokens[i].Creator = cmp.Or(f.st.displayName("", t.Creator), t.Creator)
	}
	return parley.Result{Tokens: tokens}
}
