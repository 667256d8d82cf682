package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
)

// accountOp has the fields of the commands about accounts; see opKind.
type accountOp struct {
	verifier string
	invite   parley.Hash // zero: none
	was      uint64
	rehash   bool
	token    token
	id       parley.TokenID
	policy   parley.Policy
	left     invite
	disabled bool
}

func (o *op) appendAccount(dst []byte) []byte {
	a := o.account
	switch o.kind {
	case opStoreUser:
		dst = appendString(appendString(dst, o.name), o.displayName)
		dst = append(appendString(dst, a.verifier), a.invite[:]...)
	case opStorePassword:
		dst = appendString(appendString(dst, o.name), a.verifier)
		dst = appendBool(binary.AppendUvarint(dst, a.was), a.rehash)
	case opAddToken:
		dst = a.token.append(appendString(dst, o.name))
	case opRevokeToken:
		dst = appendString(binary.BigEndian.AppendUint64(appendString(dst, o.name), uint64(a.id)), a.token.room)
	case opSetDisabled:
		dst = appendBool(appendString(dst, o.name), a.disabled)
	case opSetPolicy:
		dst = appendPolicy(dst, a.policy)
	case opAddInvite:
		dst = a.left.append(append(dst, a.invite[:]...))
	case opRevokeInvite:
		dst = binary.BigEndian.AppendUint64(dst, uint64(a.id))
	}
	return dst
}

func (o *op) readAccount(r *reader) (known bool) {
	a := &accountOp{}
	o.account = a
	switch o.kind {
	case opStoreUser:
		o.name, o.displayName, a.verifier = readName(r), r.string(maxName), r.string(maxVerifier)
		copy(a.invite[:], r.bytes(uint64(len(a.invite))))
	case opStorePassword:
		o.name, a.verifier, a.was, a.rehash = readName(r), r.string(maxVerifier), r.uvarint(), r.bool()
		if a.verifier == "" {
			r.fail()
		}
	case opAddToken:
		o.name, a.token = readName(r), readToken(r)
	case opRevokeToken:
		o.name, a.id, a.token.room = readName(r), parley.TokenID(r.int64()), r.string(maxName)
	case opSetDisabled:
		o.name, a.disabled = readName(r), r.bool()
	case opSetPolicy:
		a.policy = readPolicy(r)
	case opAddInvite:
		copy(a.invite[:], r.bytes(uint64(len(a.invite))))
		a.left = invite{uses: uint32(r.small(1<<32 - 1)), expires: r.int64()}
		if a.left.uses == 0 || a.left.expires < 0 {
			r.fail()
		}
	case opRevokeInvite:
		a.id = parley.TokenID(r.int64())
	default:
		return false
	}
	return true
}

// fillAccount is fill for the commands about accounts.
func (o *op) fillAccount(c parley.Command) (rep reply) {
	a := &accountOp{}
	o.account = a
	switch c := c.(type) {
	case parley.CreateUser:
		if c.Password != "" || c.Invite != "" { // secrets must never be in the log
			return reply{code: parley.CodeBadRequest, reason: reasonVerifier}
		}
		return o.fillAccount(parley.StoreUser{Name: c.Name})
	case parley.StoreUser:
		o.kind, a.verifier, a.invite = opStoreUser, c.Verifier, c.Invite
		if len(c.Verifier) > maxVerifier {
			return reply{code: parley.CodeBadRequest, reason: reasonVerifier}
		}
		o.name, o.displayName, rep = foldName(c.Name, parley.CodeBadName)
		return rep
	case parley.Refuse:
		return reply{code: cmp.Or(c.Code, parley.CodeBadRequest), reason: reasonNamed(c.Reason)} // CodeOK would be an op without a kind
	case parley.StorePassword:
		a.verifier, a.was, a.rehash = c.Verifier, c.Was, c.Rehash
		if c.Verifier == "" || len(c.Verifier) > maxVerifier {
			return reply{code: parley.CodeBadRequest, reason: reasonVerifier}
		}
		return o.fillUser(opStorePassword, c.User)
	case parley.AddToken:
		t := c.Token
		a.token = token{hash: t.Hash, scope: t.Scope, label: t.Label, expires: stampOf(t.Expires)}
		switch {
		case len(t.Label) > maxLabel || !utf8.ValidString(t.Label) || strings.ContainsFunc(t.Label, unicode.IsControl):
			return reply{code: parley.CodeBadRequest, reason: reasonTokenLabel}
		case t.Scope > parley.ScopeRead:
			return reply{code: parley.CodeBadRequest, reason: reasonScope}
		case t.Room != "":
			if a.token.room, _, rep = foldRoom(t.Room, parley.CodeBadRequest); rep.code != parley.CodeOK || t.Scope == parley.ScopeFull {
				return reply{code: parley.CodeBadRequest, reason: reasonTokenRoom}
			}
		}
		return o.fillUser(opAddToken, c.User)
	case parley.RevokeToken:
		if a.id = c.ID; c.Room != "" {
			if a.token.room, _, rep = foldRoom(c.Room, parley.CodeNoSuchUser); rep.code != parley.CodeOK {
				return rep
			}
		}
		return o.fillUser(opRevokeToken, c.User)
	case parley.SetDisabled:
		a.disabled = c.Disabled
		return o.fillUser(opSetDisabled, c.User)
	case parley.SetPolicy:
		o.kind, a.policy = opSetPolicy, c.Policy
		if c.Policy.Auth > parley.AuthRequired || c.Policy.Registration > parley.RegistrationInvite || c.Policy.Tokens > maxTokens {
			return reply{code: parley.CodeBadRequest, reason: reasonPolicy}
		}
		if !c.Policy.PushHosts.Valid() {
			return reply{code: parley.CodeBadRequest, reason: reasonPushHosts}
		}
		if c.Policy.FileSize > parley.MaxFileSize {
			return reply{code: parley.CodeBadRequest, reason: reasonFilePolicy}
		}
	case parley.AddInvite:
		o.kind, a.invite = opAddInvite, c.Invite.Hash
		a.left = invite{uses: max(c.Invite.Uses, 1), expires: stampOf(c.Invite.Expires)}
	case parley.RevokeInvite:
		o.kind, a.id = opRevokeInvite, c.ID
	default: // also SetPassword, which has a secret
		return reply{code: parley.CodeUnsupported}
	}
	return reply{}
}

// stampOf returns a time in nanoseconds since 1970, and 0 for the zero time.
func stampOf(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return max(int64(t.Sub(time.Unix(0, 0))), 1) // UnixNano overflows after the year 2262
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
		st.setAccountRecord(key, string(a.left.append(nil)))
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
	if now.passwordChanged != o.account.was { // the password has changed since the current one was checked
		return reply{code: parley.CodeUnauthenticated, reason: reasonStale}
	}
	if now.verifier == "" {
		now.firstPassword, now.passwordChanged = o.pos, o.pos
		st.dropDevices(o.name)
	} else if !o.account.rehash {
		now.passwordChanged = o.pos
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
	err := st.readCheckpoint(func(tx *bbolt.Tx) error {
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
			st.setAccountRecord(k, "")
			found = reply{}
		}
	}
	return found
}
