package fsm

import (
	"encoding/binary"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
)

const (
	maxVerifier = 256 // bytes of a hashed password with its parameters
	maxLabel    = 64  // bytes of a token's label
	maxTokens   = 1 << 10
)

// policyMeta has the policy, the key for tickets, and the numbers of logins and invitations.
type policyMeta struct {
	policy    parley.Policy // without defaults
	accounts  uint64        // users with a password, and disabled ones: see login
	invites   uint64
	ticketKey string // "" until the first leader has set it
}

func (m *policyMeta) append(dst []byte) []byte {
	dst = appendPolicy(dst, m.policy)
	return appendString(binary.AppendUvarint(binary.AppendUvarint(dst, m.accounts), m.invites), m.ticketKey)
}

func readPolicyMeta(payload string) (m policyMeta, ok bool) {
	r := reader{s: payload}
	m.policy = readPolicy(&r)
	m.accounts, m.invites, m.ticketKey = r.uvarint(), r.uvarint(), r.string(maxNodeText)
	return m, r.done()
}

func appendPolicy(dst []byte, p parley.Policy) []byte {
	dst = append(dst, byte(p.Auth), byte(p.Registration))
	dst = appendBool(appendString(dst, string(p.PushHosts)), p.PushText)
	for _, limit := range [...]int64{p.FileSize, p.FilesPerUser, p.Files} {
		dst = binary.AppendUvarint(dst, uint64(limit))
	}
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(p.Tokens)), uint64(p.Invites))
}

func readPolicy(r *reader) parley.Policy {
	p := parley.Policy{Auth: parley.AuthMode(r.byte()), Registration: parley.RegistrationMode(r.byte())}
	p.PushHosts, p.PushText = parley.PushHosts(strings.Clone(r.string(parley.MaxPushHosts))), r.bool()
	p.FileSize, p.FilesPerUser, p.Files = int64(r.uvarint()), int64(r.uvarint()), int64(r.uvarint())
	p.Tokens, p.Invites = uint32(r.small(maxTokens)), uint32(r.small(1<<32-1))
	if p.Auth > parley.AuthRequired || p.Registration > parley.RegistrationInvite {
		r.fail() // a newer version wrote it
	}
	return p
}

// login has the password and the tokens of a user. Nobody can act without a login as a user that has
// one. A user without a password has a login only while it is disabled.
// The login of a room has only its webhooks, and does not count among the accounts.
// A login in the state does not change, it is replaced.
type login struct {
	incarnation     parley.Incarnation
	verifier        string // the hashed password; "": the user has none
	passwordChanged uint64 // position of the command that set the password
	firstPassword   uint64 // position of the command that set the first password
	disabled        bool   // see parley.SetDisabled
	tokens          []token
}

type token struct {
	hash    parley.Hash
	scope   parley.Scope
	room    string // folded; "": not for one room only
	label   string
	expires int64 // time of the state; 0: never

	// In the login of a room.
	creator string // folded name
	member  member // what the maker is in the room, or was before leaving it; without the read marker
}

// The keys of bucketRecords. Rooms and members have others; see roomKey and memberKey.
func loginKey(name string) string { return "u" + name }

func inviteKey(h parley.Hash) string { return "i" + string(h[:]) }

// invitePrefix returns the prefix of the keys of all invitations with an ID.
func invitePrefix(id parley.TokenID) string {
	return string(binary.BigEndian.AppendUint64([]byte("i"), uint64(id)))
}

func (l *login) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(l.incarnation))
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, l.passwordChanged), l.firstPassword)
	dst = appendBool(appendString(dst, l.verifier), l.disabled)
	dst = binary.AppendUvarint(dst, uint64(len(l.tokens)))
	for i := range l.tokens {
		dst = l.tokens[i].append(dst)
	}
	return dst
}

func readLogin(payload string) (*login, bool) {
	r := reader{s: payload}
	l := &login{incarnation: parley.Incarnation(r.uvarint()), passwordChanged: r.uvarint(), firstPassword: r.uvarint(), verifier: r.string(maxVerifier), disabled: r.bool()}
	for range r.small(maxTokens) {
		l.tokens = append(l.tokens, readToken(&r))
	}
	if l.verifier == "" {
		return l, r.done() && l.incarnation != 0 && l.firstPassword == 0 && l.passwordChanged == 0
	}
	return l, r.done() && l.incarnation != 0 && l.firstPassword != 0 && l.passwordChanged >= l.firstPassword
}

// clone returns a copy that shares no memory with a log entry.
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
	if t.isWebhook() {
		dst = binary.AppendUvarint(append(appendString(dst, t.creator), byte(t.member.role)), t.member.since)
	}
	return dst
}

func readToken(r *reader) (t token) {
	copy(t.hash[:], r.bytes(uint64(len(t.hash))))
	t.scope = parley.Scope(r.byte())
	t.room, t.label, t.expires = r.string(maxName), r.string(maxLabel), r.int64()
	if t.isWebhook() {
		t.creator, t.member.role, t.member.since = r.string(maxName), parley.RoomRole(r.small(uint64(parley.RoomOwner))), r.uvarint()
	}
	if t.scope > parley.ScopeRead || t.expires < 0 || !utf8.ValidString(t.label) {
		r.fail()
	}
	return t
}

// expired returns whether a token or an invitation has expired.
func expired(expires, now int64) bool { return expires != 0 && expires <= now }

// invite is an invitation with uses left.
type invite struct {
	uses    uint32
	expires int64 // time of the state; 0: never
}

func (v invite) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(v.uses))
	return binary.BigEndian.AppendUint64(dst, uint64(v.expires))
}

func readInvite(payload string) (v invite, ok bool) {
	r := reader{s: payload}
	v.uses, v.expires = uint32(r.small(1<<32-1)), r.int64()
	return v, r.done() && v.uses > 0 && v.expires >= 0
}

// keyedRecord checks a record of bucketRecords.
func (v *verifier) keyedRecord(key, payload string) bool {
	switch {
	case strings.HasPrefix(key, "u"):
		l, ok := readLogin(payload)
		if !isRoom(key[1:]) {
			v.foundAccounts++
			ok = ok && (l.verifier != "" || l.disabled && len(l.tokens) == 0)
		}
		box := v.directory.get(key[1:])
		return ok && box != nil && box.incarnation == l.incarnation
	case strings.HasPrefix(key, "i") && len(key) == len(inviteKey(parley.Hash{})):
		v.foundInvites++
		_, ok := readInvite(payload)
		return ok
	case strings.HasPrefix(key, keyNotifications):
		return v.notificationRecord(key, payload)
	case strings.HasPrefix(key, "p"):
		return v.profileRecord(key, payload)
	case strings.HasPrefix(key, "f"):
		return v.fileRecord(key, payload)
	case strings.HasPrefix(key, "r"), strings.HasPrefix(key, "m"):
		return v.roomRecord(key, payload)
	}
	return false
}

// changedRecord returns a record of bucketRecords, if one of the deltas has it.
func (st *state) changedRecord(key string) (payload string, ok bool) {
	if payload, ok = st.active.records[key]; !ok {
		payload, ok = st.older.records[key]
	}
	return payload, ok
}

// record returns a record of bucketRecords, or "".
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

// setAccountRecord changes a record of bucketRecords. "" deletes it.
func (st *state) setAccountRecord(key, payload string) {
	st.active.bytes += costName + int64(len(key)+len(payload))
	st.active.records[key] = payload
	st.revision.Add(1)
}

// maxLogins is the maximum size of state.logins.
const maxLogins = 1 << 14

// login returns the login of a user, or nil if everybody can act as the user. It keeps decoded
// logins in a cache, because every message needs the login of its sender.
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
}

// dropLogin deletes the login of a user, if there is one.
func (st *state) dropLogin(name string) {
	if st.login(name) == nil {
		return
	}
	if !isRoom(name) {
		st.accounts--
	}
	st.setAccountRecord(loginKey(name), "")
	st.cacheLogin(name, nil)
}

func timeOf(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns).UTC()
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
