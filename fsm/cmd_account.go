package fsm

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/codec"
)

// copyLogin returns a copy of a user's login for modification, or a blank login if the user has
// none. ok is false if there is no such user.
func (st *state) copyLogin(user string) (l login, ok bool) {
	box := st.directory.get(user)
	if box == nil {
		return login{}, false
	}
	if stored := st.login(user); stored != nil {
		return *stored, true
	}
	return login{incarnation: box.incarnation}, true
}

// saveLogin stores a user's modified login. If the user had none, it increments the count of accounts.
func (st *state) saveLogin(user string, l login) {
	if st.login(user) == nil {
		st.accounts++
	}
	st.putLogin(user, &l)
}

// storePasswordCmd sets or replaces the hash of a user's password.
type storePasswordCmd struct{ parley.StorePassword }

func (c *storePasswordCmd) check(actor) reply {
	return cmp.Or(checkVerifier(c.Verifier), foldUserName(&c.User))
}

func checkVerifier(verifier string) reply {
	if verifier == "" || len(verifier) > maxVerifier {
		return reply{code: parley.CodeBadRequest, reason: reasonVerifier}
	}
	return reply{}
}

func (c *storePasswordCmd) apply(st *state, from origin) reply {
	l, ok := st.copyLogin(c.User)
	switch {
	case !ok:
		return reply{code: parley.CodeNoSuchUser}
	case l.passwordChanged != c.Was: // another change of the password has won the race
		return reply{code: parley.CodeUnauthenticated, reason: reasonStale}
	case c.Rehash && l.hasPassword():
		l.verifier = c.Verifier
		st.putLogin(c.User, &l)
	default:
		st.changePassword(c.User, c.Verifier, from.pos)
	}
	return reply{}
}

// changePassword gives an existing user a new password. That ends the logins with the old one, and the
// user's reset link.
func (st *state) changePassword(user, verifier string, pos uint64) {
	l, _ := st.copyLogin(user)
	if l.verifier == "" {
		l.firstPassword = pos
		st.dropDevices(user) // without a password, anybody could have added a device for notifications
	}
	if l.verifier == parley.NoPassword {
		st.tellProfileChanged(user)
	}
	l.verifier, l.passwordChanged = verifier, pos
	l.passwordCreated = st.now
	st.saveLogin(user, l)
	st.dropReset(user)
}

// setDisabledCmd disables a user's account, which blocks all its logins, or enables it again.
type setDisabledCmd struct{ parley.SetDisabled }

func (c *setDisabledCmd) check(actor) reply { return foldUserName(&c.User) }

func (c *setDisabledCmd) apply(st *state, from origin) reply {
	l, ok := st.copyLogin(c.User)
	if !ok {
		return reply{code: parley.CodeNoSuchUser}
	}
	if l.administrator && from.as.kind != asRoot {
		return refusedTargetAdministrator
	}
	if c.Disabled {
		st.dropReset(c.User)
		st.dropLinksOf(c.User)
	}
	if c.Disabled && !l.disabled {
		st.abortUrgent("its sender was disabled", func(u *urgentMessage) bool { return u.Sender == c.User })
		st.announceWebhooksLeftBehind(c.User, "disabled")
	}
	st.announceUrgentFor(c.User)
	l.disabled = c.Disabled
	if l.verifier == "" && !l.disabled {
		st.dropLogin(c.User) // without a password, any client can act as the user again
	} else {
		st.saveLogin(c.User, l)
	}
	return reply{}
}

// addTokenCmd stores the hash of a user's new token. A webhook is also stored with its room.
type addTokenCmd struct{ parley.AddToken }

func (c *addTokenCmd) check(actor) reply {
	t := &c.Token
	switch {
	case len(t.Label) > maxLabel || !utf8.ValidString(t.Label) || strings.ContainsFunc(t.Label, unicode.IsControl):
		return reply{code: parley.CodeBadRequest, reason: reasonTokenLabel}
	case t.Scope > parley.ScopeRead:
		return reply{code: parley.CodeBadRequest, reason: reasonScope}
	case t.Urgent && !t.IsWebhook():
		return reply{code: parley.CodeBadRequest, reason: reasonTokenUrgent}
	case t.Room != "":
		if foldRoomName(&t.Room).refused() || t.Scope == parley.ScopeFull {
			return reply{code: parley.CodeBadRequest, reason: reasonTokenRoom}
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
		return refusedNoPassword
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
	// Replacing a webhook's token would hide the webhook from its creator.
	if old := l.token(t.hash.ID()); old != nil && old.isWebhook() {
		return reply{code: parley.CodeBadRequest, reason: reasonTokenTaken}
	}
	// Expired tokens are deleted now, so that they do not count against the quota.
	l.tokens = slices.DeleteFunc(slices.Clone(l.tokens), func(old token) bool {
		return old.hash.ID() == t.hash.ID() || expired(old.expires, st.now)
	})
	if limit := uint64(st.policy.WithDefaults().Tokens); uint64(len(l.tokens)) >= limit {
		return reply{code: parley.CodeTooManyTokens, reason: reasonTokens, value: limit}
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
	revoked := st.removeTokens(c.User, c.selects)
	if c.ID != 0 && len(revoked) == 0 {
		return reply{code: parley.CodeNoSuchToken}
	}
	c.dropDevices(st, from.as)
	st.revokeWebhooks(revoked)
	return reply{}
}

// dropDevices removes the devices that the selected tokens have added, and tells their owner. It goes by
// the devices, because they outlive a token that has expired.
func (c *revokeTokenCmd) dropDevices(st *state, as actor) {
	for _, it := range slices.Clone(st.profiles.of[c.User].deviceItems()) {
		switch token := it.device.token; {
		case c.ID == 0 && as.kind == asRoot: // the account may be stolen, so stop notifying all its devices
			st.dropItem(c.User, it.key)
			st.tellAboutDevice(c.User, it, "was removed, because an administrator has revoked all your tokens. Add it again if you need it.")
		case token != 0 && (c.ID == 0 || c.ID == token):
			st.dropItem(c.User, it.key)
			if it.deviceID() != token.String() { // a browser that logs out expects its own subscription to end
				st.tellAboutDevice(c.User, it, "was removed, because the login that added it has ended. Add it again if you need it.")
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
		return reply{code: parley.CodeNoSuchToken, reason: reasonNoHook}
	}
	return reply{}
}
