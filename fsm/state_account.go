package fsm

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/codec"
)

const (
	maxVerifier = 256     // bytes of a password hash, including its parameters
	maxLabel    = 64      // bytes of a token's label
	maxTokens   = 1 << 10 // tokens of one login that the record format allows
)

// policyMeta is the checkpoint's record of cluster-wide authentication state.
type policyMeta struct {
	policy    parley.Policy // as it was set, without defaults filled in
	accounts  uint64        // number of users who have a password or are disabled
	invites   uint64        // number of stored invitations
	ticketKey string        // key that signs login tickets; "" until the first leader sets it
}

func (m *policyMeta) append(dst []byte) []byte {
	dst = appendPolicy(dst, m.policy)
	dst = binary.AppendUvarint(dst, m.accounts)
	dst = binary.AppendUvarint(dst, m.invites)
	return appendString(dst, m.ticketKey)
}

func readPolicyMeta(payload string) (m policyMeta, ok bool) {
	r := reader{s: payload}
	m.policy = readPolicy(&r)
	m.accounts = r.uvarint()
	m.invites = r.uvarint()
	m.ticketKey = r.string(maxNodeText)
	return m, r.done()
}

func appendPolicy(dst []byte, p parley.Policy) []byte {
	dst = append(dst, byte(p.Auth), byte(p.Registration))
	dst = appendString(dst, string(p.PushHosts))
	dst = appendBool(dst, p.PushText)
	for _, limit := range [...]int64{p.FileSize, p.FilesPerUser, p.Files, int64(p.StaleAge)} {
		dst = binary.AppendUvarint(dst, uint64(limit))
	}
	dst = binary.AppendUvarint(dst, uint64(p.Tokens))
	return binary.AppendUvarint(dst, uint64(p.Invites))
}

func readPolicy(r *reader) parley.Policy {
	p := parley.Policy{Auth: parley.AuthMode(r.byte()), Registration: parley.RegistrationMode(r.byte())}
	p.PushHosts = parley.PushHosts(strings.Clone(r.string(parley.MaxPushHosts)))
	p.PushText = r.bool()
	p.FileSize = int64(r.uvarint())
	p.FilesPerUser = int64(r.uvarint())
	p.Files = int64(r.uvarint())
	p.StaleAge = time.Duration(r.uvarint())
	p.Tokens = uint32(r.uvarintAtMost(maxTokens))
	p.Invites = uint32(r.uvarintAtMost(math.MaxUint32))
	if p.Auth > parley.AuthRequired || p.Registration > parley.RegistrationInvite {
		r.fail() // an unknown mode, which only a newer binary can have written
	}
	return p
}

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
	passwordChanged uint64 // position of the command that set the current password
	firstPassword   uint64 // position of the command that set the first password
	disabled        bool   // an administrator has disabled the user with parley.SetDisabled
	administrator   bool   // root has given the user that role; only with a password
	tokens          []token
}

func (l *login) hasPassword() bool { return l.verifier != "" && l.verifier != parley.NoPassword }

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

// loginKey returns the key in bucketRecords of a user's or a room's login.
func loginKey(name string) string { return prefixLogin + name }

func (l *login) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(l.incarnation))
	dst = binary.AppendUvarint(dst, l.passwordChanged)
	dst = binary.AppendUvarint(dst, l.firstPassword)
	dst = appendString(dst, l.verifier)
	dst = binary.BigEndian.AppendUint64(dst, uint64(l.passwordCreated))
	dst = appendBool(dst, l.disabled)
	dst = appendBool(dst, l.administrator)
	dst = binary.AppendUvarint(dst, uint64(len(l.tokens)))
	for i := range l.tokens {
		dst = l.tokens[i].append(dst)
	}
	return dst
}

func readLogin(payload string) (*login, bool) {
	r := reader{s: payload}
	l := &login{
		incarnation:     parley.Incarnation(r.uvarint()),
		passwordChanged: r.uvarint(),
		firstPassword:   r.uvarint(),
		verifier:        r.string(maxVerifier),
		passwordCreated: r.int64(),
		disabled:        r.bool(),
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

// expired reports whether an expiry time has passed. An expiry time of 0 never does.
func expired(expires, now int64) bool { return expires != 0 && expires <= now }

// keyedRecord loads a record of bucketRecords, whose key prefix tells its type. It reports whether
// the record is well-formed.
func (v *verifier) keyedRecord(key, payload string) bool {
	switch {
	case strings.HasPrefix(key, prefixLogin):
		l, ok := readLogin(payload)
		if !isRoom(key[1:]) {
			v.foundAccounts++
			ok = ok && (l.verifier != "" || l.disabled && len(l.tokens) == 0)
		}
		if l.disabled {
			v.disabled[key[1:]] = true
		}
		if l.administrator {
			v.administrators[key[1:]] = true
		}
		box := v.directory.get(key[1:])
		return ok && box != nil && box.incarnation == l.incarnation
	case strings.HasPrefix(key, prefixInvite):
		v.foundInvites++
		return v.inviteRecord(key, payload)
	case strings.HasPrefix(key, prefixReset):
		return v.resetRecord(key, payload)
	case strings.HasPrefix(key, prefixCompanyLink):
		return v.companyLinkRecord(key, payload)
	case key == keyCompany:
		return v.companyRecord(payload)
	case key == keyCertificates:
		return v.certificatesRecord(payload)
	case strings.HasPrefix(key, keyNotifications):
		return v.notificationRecord(key, payload)
	case strings.HasPrefix(key, prefixProfile):
		return v.profileRecord(key, payload)
	case strings.HasPrefix(key, prefixAlert):
		return v.alertRecord(key, payload)
	case strings.HasPrefix(key, prefixDetached):
		return v.detachedRecord(key, payload)
	case strings.HasPrefix(key, prefixFile):
		return v.fileRecord(key, payload)
	case strings.HasPrefix(key, prefixRoom), strings.HasPrefix(key, prefixMember):
		return v.roomRecord(key, payload)
	case strings.HasPrefix(key, prefixWrites):
		return v.writesRecord(key, payload)
	}
	return false
}

// changedRecord looks for a record of bucketRecords in the two deltas. If ok is false, the
// checkpoint is up to date for this key. An empty payload means that the record was deleted.
func (st *state) changedRecord(key string) (payload string, ok bool) {
	if payload, ok = st.active.records[key]; !ok {
		payload, ok = st.older.records[key]
	}
	return payload, ok
}

// record returns the current payload of a record in bucketRecords, or "" if there is none.
func (st *state) record(key string) (payload string) {
	if payload, ok := st.changedRecord(key); ok {
		return payload
	}
	err := st.readCheckpoint(func(tx *bbolt.Tx) (err error) {
		payload, err = txRecord(tx, key)
		return err
	})
	if err != nil {
		st.err = err
	}
	return payload
}

// setRecord stores a record of bucketRecords, or deletes it if the payload is empty. Logins
// use setAccountRecord instead.
func (st *state) setRecord(key, payload string) {
	st.active.bytes += costName + int64(len(key)+len(payload))
	st.active.records[key] = payload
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
			st.err = bucketRecords.malformed([]byte(key))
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
	delete(st.disabled, name)
	if l.disabled {
		st.disabled[strings.Clone(name)] = true
	}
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
	delete(st.disabled, name)
}

// timeOf converts Unix nanoseconds to a time in UTC, and 0 to the zero time.
func timeOf(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns).UTC()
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

// stampOf converts a time to the state's form: nanoseconds since 1970, or 0 for the zero time.
func stampOf(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return codec.ClampTime(t).UnixNano()
}
