package fsm

import (
	"cmp"
	"slices"
	"strings"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
)

// authorize returns a refusal if the actor may not make the command. This is decided at
// the command's place in the log, so it cannot race with a change of the policy, a
// password or a token.
func authorize(st *state, o *op) reply {
	if o.as.kind == asUser && !st.valid(&o.as) {
		return reply{code: parley.CodeUnauthenticated, reason: reasonStale}
	}
	if isRoom(o.as.name) && o.kind != opRefuse && (o.kind != opSend || o.name != o.as.name || o.redacts()) { // a webhook only speaks
		return reply{code: parley.CodePermissionDenied, reason: reasonRoom}
	}
	switch o.kind {
	case opSend:
		return authorizeSend(st, o)
	case opAck, opMark, opSetProfile, opDelete, opStorePassword, opAddToken, opRevokeToken:
		return authorizeOwner(st, o)
	case opSetDisabled, opSetPolicy, opAddInvite, opRevokeInvite:
		if o.as.kind != asAdmin {
			return reply{code: parley.CodePermissionDenied, reason: reasonAdmin}
		}
	}
	return reply{}
}

// valid returns whether the login of a user is still valid.
func (st *state) valid(a *actor) bool {
	l := st.login(a.name)
	if l == nil || l.incarnation != a.incarnation {
		return false
	}
	if l.changed == a.credential && !isRoom(a.name) {
		return !l.disabled
	}
	t := l.token(parley.TokenID(a.credential))
	return t != nil && !expired(t.expires, st.now) && !l.disabled && t.isWebhook() == isRoom(a.name)
}

// token returns the token with an ID, or nil.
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

// authorizeSend checks the sender's name. A user that has a password must log in to send.
// Package auth sets the sender's name of a user that is logged in.
func authorizeSend(st *state, o *op) reply {
	switch {
	case o.as.kind == asUser:
		return reply{}
	case o.as.kind == asAdmin:
		return reply{code: parley.CodePermissionDenied, reason: reasonNotOwner}
	case st.policy.Auth == parley.AuthRequired:
		return reply{code: parley.CodeUnauthenticated, reason: reasonLogin}
	case st.accounts == 0 || o.from == 0:
		return reply{}
	}
	if st.login(o.speaker()) != nil {
		return reply{code: parley.CodeUnauthenticated, reason: reasonSender}
	}
	return reply{}
}

// speaker returns the folded name of a message's sender, or "" if there is none.
func (o *op) speaker() string {
	if o.as.kind == asUser {
		return o.as.name
	}
	return cmp.Or(o.sender, o.text[:o.from])
}

// nameSender replaces the sender's name by the name as created. So readers only compare texts. The name
// of a login is the one as created.
func (st *state) nameSender(o *op) {
	if o.from == 0 || o.as.kind == asUser {
		return
	}
	by := o.speaker()
	if box := st.directory.get(by); box != nil {
		if _, displayName := st.directory.names(box); displayName != o.text[:o.from] {
			o.text, o.from, o.sender = displayName+o.text[o.from:], len(displayName), by
		}
	}
}

// authorizeOwner checks commands about one user. Only that user may make them, or an
// administrator. If the policy says AuthOpen and the user has no password, everybody may.
// Administrators cannot say what a user has read, or change a profile.
func authorizeOwner(st *state, o *op) reply {
	open := st.policy.Auth == parley.AuthOpen && o.kind != opAddToken && st.login(o.name) == nil
	switch {
	case o.as.kind == asAdmin && o.kind != opAck && o.kind != opMark && o.kind != opSetProfile, o.as.kind == asUser && o.as.name == o.name:
		return reply{}
	case o.as.kind == asAdmin, o.as.kind == asUser && !open:
		return reply{code: parley.CodePermissionDenied, reason: reasonNotOwner}
	case !open:
		return reply{code: parley.CodeUnauthenticated, reason: reasonLogin}
	}
	return reply{}
}

// needsInvite returns whether a new user needs an invitation.
func (st *state) needsInvite(o *op) bool {
	return o.as.kind != asAdmin && (st.policy.Registration == parley.RegistrationInvite || st.users() >= st.limits.uninvitedQuota())
}

// refuseUser returns why a new user is refused. invitation is the record of the invitation.
func (st *state) refuseUser(o *op, invitation string) reply {
	switch {
	case st.directory.get(o.name) != nil:
		return reply{code: parley.CodeNameTaken}
	case st.limits.DiskFull:
		return reply{code: parley.CodeTooManyUsers, reason: reasonDiskFull}
	case st.users() >= st.limits.Users && o.as.kind != asAdmin:
		return reply{code: parley.CodeTooManyUsers, reason: reasonUsers, value: st.limits.Users}
	case o.account.verifier == "" && st.policy.Auth == parley.AuthRequired:
		return reply{code: parley.CodePasswordNeeded, reason: reasonPassword}
	}
	if v, ok := readInvite(invitation); st.needsInvite(o) && (!ok || expired(v.expires, st.now)) {
		if st.policy.Registration != parley.RegistrationInvite {
			return reply{code: parley.CodeTooManyUsers, reason: reasonUninvited, value: st.limits.uninvitedQuota()}
		}
		return reply{code: parley.CodeInviteNeeded, reason: reasonInvite}
	}
	return reply{}
}

// useInvite counts a use of an invitation.
func (st *state) useInvite(key, invitation string) {
	v, _ := readInvite(invitation) // refuseUser has checked it
	if v.uses--; v.uses == 0 {
		st.invites--
		st.putRecord(key, "")
	} else {
		st.putRecord(key, string(v.append(nil)))
	}
}

// performAccount is perform for the commands about accounts.
func performAccount(st *state, o *op) reply {
	a := o.account
	switch o.kind {
	case opStorePassword:
		return storePassword(st, o)
	case opAddToken:
		return addToken(st, o)
	case opRevokeToken:
		return revokeToken(st, o)
	case opSetDisabled:
		return setDisabled(st, o)
	case opSetPolicy:
		was := st.notificationsOn()
		if st.policy = a.policy; st.notificationsOn() != was {
			st.resetNotifications()
		}
		st.revision.Add(1)
	case opAddInvite:
		key := inviteKey(a.invite)
		if st.record(key) == "" {
			if limit := uint64(st.policy.WithDefaults().Invites); st.invites >= limit {
				return reply{code: parley.CodeTooManyInvites, reason: reasonInvites, value: limit}
			}
			st.invites++
		}
		st.putRecord(key, string(a.left.append(nil)))
	case opRevokeInvite:
		return revokeInvite(st, a.id)
	}
	return reply{}
}

func storePassword(st *state, o *op) reply {
	user := st.directory.get(o.name)
	if user == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	now := login{incarnation: user.incarnation}
	was := st.login(o.name)
	if was != nil {
		now = *was
	}
	if now.changed != o.account.was { // the password has changed since the current one was checked
		return reply{code: parley.CodeUnauthenticated, reason: reasonStale}
	}
	if now.verifier == "" {
		now.protected, now.changed = o.pos, o.pos
		st.dropDevices(o.name)
	} else if !o.account.rehash {
		now.changed = o.pos
	}
	now.verifier = o.account.verifier
	if was == nil {
		st.accounts++
	}
	st.putLogin(o.name, &now)
	return reply{}
}

func setDisabled(st *state, o *op) reply {
	user := st.directory.get(o.name)
	if user == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	now := login{incarnation: user.incarnation}
	was := st.login(o.name)
	if was != nil {
		now = *was
	}
	now.disabled = o.account.disabled
	switch {
	case now.verifier == "" && !now.disabled:
		st.dropLogin(o.name) // everybody can act as the user again
		return reply{}
	case was == nil:
		st.accounts++
	}
	st.putLogin(o.name, &now)
	return reply{}
}

func addToken(st *state, o *op) reply {
	if st.directory.get(o.name) == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	was := st.login(o.name)
	if was == nil || was.verifier == "" {
		return reply{code: parley.CodePasswordNeeded, reason: reasonPassword}
	}
	t, now := o.account.token, *was
	if old := was.token(t.hash.ID()); old != nil && old.isWebhook() { // the maker's list must keep it
		return reply{code: parley.CodeBadRequest, reason: reasonTokenTaken}
	}
	// Expired tokens are deleted here.
	now.tokens = slices.DeleteFunc(slices.Clone(was.tokens), func(old token) bool {
		return old.hash.ID() == t.hash.ID() || expired(old.expires, st.now)
	})
	if limit := uint64(st.policy.WithDefaults().Tokens); uint64(len(now.tokens)) >= limit {
		return reply{code: parley.CodeTooManyTokens, reason: reasonTokens, value: limit}
	}
	if t.isWebhook() {
		if rep := st.addWebhook(o.name, t); rep.code != parley.CodeOK {
			return rep
		}
	}
	now.tokens = append(now.tokens, t)
	st.putLogin(o.name, &now)
	return reply{}
}

func revokeToken(st *state, o *op) reply {
	if st.directory.get(o.name) == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	if o.account.token.room != "" {
		return revokeWebhook(st, o)
	}
	id := o.account.id
	ended := st.removeTokens(o.name, func(t token) bool { return id == 0 || t.hash.ID() == id })
	if id != 0 && len(ended) == 0 {
		return reply{code: parley.CodeNoSuchToken}
	}
	if id == 0 && o.as.kind == asAdmin { // the account may have been stolen
		st.dropDevices(o.name)
	}
	for _, t := range ended {
		st.dropItem(o.name, parley.ItemDevice+t.hash.ID().String())
	}
	st.revokeWebhooks(ended)
	return reply{}
}

// revokeInvite removes the invitations with an ID. There is hardly ever more than one.
func revokeInvite(st *state, id parley.TokenID) reply {
	prefix := invitePrefix(id)
	keys := make(map[string]bool)
	for _, g := range [...]*delta{st.older, st.active} {
		for k := range g.records {
			if strings.HasPrefix(k, prefix) {
				keys[k] = true
			}
		}
	}
	err := st.read(func(tx *bbolt.Tx) error {
		c := tx.Bucket(bucketRecords.name).Cursor()
		for k, _ := c.Seek([]byte(prefix)); strings.HasPrefix(string(k), prefix); k, _ = c.Next() {
			keys[string(k)] = true
		}
		return nil
	})
	if err != nil {
		st.err = err
	}
	found := reply{code: parley.CodeNoSuchToken}
	for k := range keys { // the order does not matter
		if st.record(k) != "" {
			st.invites--
			st.putRecord(k, "")
			found = reply{}
		}
	}
	return found
}
