package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

const (
	maxVerifier = 256     // bytes of a password hash, including its parameters
	maxLabel    = 64      // bytes of a token's label
	maxTokens   = 1 << 10 // tokens of one login that the record format allows
)

// login holds a user's credentials: the password hash and the tokens. Anonymous clients cannot act
// as a user who has a login. A user without a password has one only while disabled, or with
// the verifier parley.NoPassword.
//
// A room can have a login, too. It holds the room's webhooks, and does not count as an account.
//
// A login in the state is immutable: a change replaces it.
type login struct {
	incarnation     parley.Incarnation
	verifier        string // the password hash; "" or parley.NoPassword if the user has no password
	passwordCreated int64  // when the current password was set, in Unix nanoseconds
	passwordChanged uint64 // position of the command that set the current password, or of a later lockout
	lockedOut       uint64 // position of the latest lockout, or 0
	firstPassword   uint64 // position of the command that set the first password
	disabled        bool   // an administrator has disabled the user with parley.SetDisabled
	disabledByRoot  bool   // root has done that, so only root can undo it
	administrator   bool   // root has given the user that role; only with a password
	tokens          []token
}

func (l *login) hasPassword() bool { return l.verifier != "" && l.verifier != parley.NoPassword }

// lockoutIndex returns the log index of the latest lockout, or 0.
func (l *login) lockoutIndex() uint64 { return origin{pos: l.lockedOut}.index() }

// loginKey returns the key in checkpoint.Records of a user's or a room's login.
func loginKey(name string) string { return prefixLogin + name }

func (l *login) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(l.incarnation))
	dst = binary.AppendUvarint(dst, l.passwordChanged)
	dst = binary.AppendUvarint(dst, l.firstPassword)
	dst = binary.AppendUvarint(dst, l.lockedOut)
	dst = appendString(dst, l.verifier)
	dst = binary.BigEndian.AppendUint64(dst, uint64(l.passwordCreated))
	dst = appendBool(dst, l.disabled)
	dst = appendBool(dst, l.disabledByRoot)
	dst = appendBool(dst, l.administrator)
	dst = binary.AppendUvarint(dst, uint64(len(l.tokens)))
	for i := range l.tokens {
		dst = l.tokens[i].append(dst)
	}
	return dst
}

// loginRecord indexes a login of a checkpoint, and reports whether it is well-formed. The login
// itself stays on disk.
func (v *verifier) loginRecord(key, payload string) bool {
	name := strings.TrimPrefix(key, prefixLogin)
	l, ok := readLogin(payload)
	if !isRoom(name) {
		v.found.accounts++
		ok = ok && (l.verifier != "" || l.disabled && len(l.tokens) == 0)
	}
	if l.disabled {
		v.disabled[name] = true
	}
	if l.administrator {
		v.administrators[name] = true
	}
	box := v.directory.get(name)
	return ok && box != nil && box.incarnation == l.incarnation
}

func readLogin(payload string) (*login, bool) {
	r := reader{s: payload}
	l := &login{
		incarnation:     parley.Incarnation(r.uvarint()),
		passwordChanged: r.uvarint(),
		firstPassword:   r.uvarint(),
		lockedOut:       r.uvarint(),
		verifier:        r.string(maxVerifier),
		passwordCreated: r.int64(),
		disabled:        r.bool(),
		disabledByRoot:  r.bool(),
		administrator:   r.bool(),
	}
	for range r.uvarintAtMost(maxTokens) {
		l.tokens = append(l.tokens, readToken(&r))
	}
	if l.verifier == "" {
		return l, r.done() && l.incarnation != 0 && l.firstPassword == 0 && l.passwordChanged == 0 && !l.administrator
	}
	return l, r.done() && l.incarnation != 0 && l.firstPassword != 0 && l.passwordChanged >= l.firstPassword
}

// clone returns a deep copy of the login, so that the cache does not pin a log entry in memory.
func (l *login) clone() *login {
	c := *l
	c.verifier, c.tokens = strings.Clone(l.verifier), slices.Clone(l.tokens)
	for i := range c.tokens {
		t := &c.tokens[i]
		t.room, t.label, t.creator = strings.Clone(t.room), strings.Clone(t.label), strings.Clone(t.creator)
	}
	return &c
}

// setAccountRecord is setRecord for a record on which logins depend. It also increments FSM.Revision,
// which invalidates cached credentials.
func (st *state) setAccountRecord(key, payload string) {
	st.setRecord(key, payload)
	st.revision.Add(1)
}

// maxLogins is the capacity of the cache of decoded logins, which is emptied when it is full.
const maxLogins = 1 << 14

// login returns the login of a user or a room, or nil if there is none. Anybody can act as a user
// without a login. Decoded logins are cached, because every message needs that of its sender.
//
// Only commands may call it. It writes to the cache and opens st.readTx, which the read lock does not allow.
func (st *state) login(name string) *login {
	if st.accounts == 0 && !isRoom(name) {
		return nil
	}
	l, ok := st.logins[name]
	if ok {
		return l
	}
	key := loginKey(name)
	if payload := st.record(key); payload != "" {
		if l, ok = readLogin(payload); !ok && st.err == nil {
			st.err = checkpoint.Records.Malformed([]byte(key))
		}
	}
	st.cacheLogin(name, l)
	return l
}

func (st *state) cacheLogin(name string, l *login) {
	if len(st.logins) >= maxLogins {
		clear(st.logins)
	}
	st.logins[strings.Clone(name)] = l
}

func (st *state) putLogin(name string, l *login) {
	st.setAccountRecord(loginKey(name), string(l.append(nil)))
	st.cacheLogin(name, l.clone())
	if isRoom(name) {
		st.unsettle(name)
	}
	st.setDisabled(name, l.disabled)
	delete(st.administrators, name)
	if l.administrator {
		st.administrators[strings.Clone(name)] = true
	}
}

// dropLogin deletes the login of a user or a room, if there is one.
func (st *state) dropLogin(name string) {
	if st.login(name) == nil {
		return
	}
	if !isRoom(name) {
		st.accounts--
	}
	st.setAccountRecord(loginKey(name), "")
	st.cacheLogin(name, nil)
	delete(st.administrators, name)
	st.setDisabled(name, false)
}

// setDisabled updates the index of disabled users. For paging, such a user counts as having left all rooms.
func (st *state) setDisabled(user string, disabled bool) {
	if disabled == st.disabled[user] {
		return
	}
	delete(st.disabled, user)
	if disabled {
		st.disabled[strings.Clone(user)] = true
	}
	for _, room := range st.joined[user] {
		st.unsettleIfPaging(room, user) // a user who is enabled again has nothing left to release
	}
}

// loginIsValid reports whether the password, SSO identity or token with which a user or a
// webhook has logged in is still valid.
func (st *state) loginIsValid(a *actor) bool {
	l := st.login(a.name)
	if l == nil || l.incarnation != a.incarnation || l.disabled {
		return false
	}
	if a.byToken {
		t := st.tokenOf(a)
		return t != nil && !expired(t.expires, st.now) && t.isWebhook() == a.isWebhook()
	}
	byPassword := a.credential == l.passwordChanged && l.hasPassword()
	return byPassword || a.credential != 0 && a.credential == st.sso.credential(a.name)
}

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

func (c *storePasswordCmd) check(as actor) reply {
	if c.LockOut && as.kind != asRoot { // or a user could drop the SSO identity by which 'parley admin sync' finds leavers
		return refusedRootRequired
	}
	return cmp.Or(checkVerifier(c.Verifier), foldUserName(&c.User))
}

func checkVerifier(verifier string) reply {
	if verifier == "" || len(verifier) > maxVerifier {
		return refusedSecretNotHashed
	}
	return reply{}
}

func (c *storePasswordCmd) apply(st *state, from origin) reply {
	l, ok := st.copyLogin(c.User)
	switch {
	case !ok:
		return reply{code: parley.CodeNoSuchUser}
	case c.LockOut: // whatever c.Was says, or a thief could prevent it by changing the password all the time
		return lockout{user: c.User, cause: "root has replaced your password", verifier: c.Verifier}.apply(st, from)
	case l.passwordChanged != c.Was: // another change of the password has won the race
		return refusedLoginExpired
	case c.Rehash && l.hasPassword():
		// It counts as new for parley.RevokeSince, because a stolen node can pass off any password as the same one.
		l.verifier, l.passwordCreated = c.Verifier, st.now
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
		st.removeDevices(user, "anybody could add devices until the account got a password", anyDevice)
	}
	if l.verifier == parley.NoPassword {
		st.tellProfileChanged(user)
	}
	l.verifier, l.passwordChanged = verifier, pos
	l.passwordCreated = st.now
	st.saveLogin(user, l)
	st.dropReset(user)
}

// Revision returns a number that changes whenever an account or the policy changes, so that
// callers can invalidate their caches. Once it has changed, queries see the new data.
func (f *FSM) Revision() uint64 { return f.revision.Load() }

// Account returns the credentials of a user or a room, or a zero Account if there is none. The
// result contains password and token hashes, so it must never be sent to a client.
func (f *FSM) Account(name string) (a parley.Account, err error) {
	key, rep := foldConversation(name)
	if rep.code != parley.CodeOK {
		return parley.Account{}, nil
	}
	var payload string
	known := false // whether the login was resolved in memory, so the checkpoint need not be read
	r := f.query(func(st *state) {
		if user := st.directory.get(key); user != nil {
			a.Key, a.Incarnation = key, user.incarnation
			_, a.Name = st.directory.names(user)
		}
		if r, ok := st.resets[key]; ok {
			a.Reset = parley.Reset{Hash: r.Hash, Expires: timeOf(r.Expires), Begun: r.Begun, Announced: st.isResetAnnounced(key)}
		}
		a.SSOAddress, a.SSOCredential = st.sso.identities[key].Address, st.sso.credential(key)
		if st.sso.isLinked(key) {
			a.SSOLinked, a.SSOSubject = true, st.sso.identities[key].Person.Subject
		}
		known = a.Key == "" || st.accounts == 0 && !isRoom(key)
		if !known {
			payload, known = st.changedRecord(loginKey(key))
		}
	}, func(tx *bbolt.Tx) (r parley.Result, err error) {
		if !known {
			payload, err = txRecord(tx, loginKey(key))
		}
		if payload != "" && err == nil {
			err = fillAccount(&a, payload)
		}
		return r, err
	})
	if !r.Code.IsAnswer() {
		return parley.Account{}, r.Err()
	}
	return a, nil
}

// fillAccount decodes a login record into a.
func fillAccount(a *parley.Account, payload string) error {
	l, ok := readLogin(payload)
	if !ok {
		return checkpoint.Records.Malformed([]byte(loginKey(a.Key)))
	}
	a.Verifier = l.verifier
	a.Changed = l.passwordChanged
	a.LockedOut = l.lockoutIndex()
	a.Protected = parley.MessageID(l.firstPassword)
	a.Disabled = l.disabled
	a.DisabledByRoot = l.disabledByRoot
	a.Administrator = l.administrator
	for _, t := range l.tokens {
		a.Tokens = append(a.Tokens, parley.Token{
			Hash:    t.hash,
			Scope:   t.scope,
			Room:    t.room,
			Label:   t.label,
			Expires: timeOf(t.expires),
			Creator: t.creator,
			Urgent:  t.urgent,
		})
	}
	return nil
}
