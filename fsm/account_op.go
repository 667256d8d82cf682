package fsm

import (
	"cmp"
	"encoding/binary"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// actor is who makes a command; see parley.Actor.
type actor struct {
	kind        actorKind
	name        string // folded; of a webhook, its room
	incarnation parley.Incarnation
	credential  uint64
}

type actorKind uint8

const (
	anonymous actorKind = iota
	asUser
	asAdmin
)

// ownerAdmin is the owner of the administrators' sessions. Users have their incarnation,
// which is greater.
const ownerAdmin = 1

// owner returns the owner of the sessions that the actor opens; 0 means anonymous.
func (a *actor) owner() uint64 {
	switch a.kind {
	case asUser:
		return uint64(a.incarnation)
	case asAdmin:
		return ownerAdmin
	}
	return 0
}

// append appends the name and the numbers of a user, or an empty name for an
// administrator.
func (a *actor) append(dst []byte) []byte {
	dst = appendString(dst, a.name)
	if a.kind == asUser {
		dst = binary.AppendUvarint(dst, uint64(a.incarnation))
		dst = binary.AppendUvarint(dst, a.credential)
	}
	return dst
}

func readActor(r *reader) actor {
	if len(r.s) > 0 && r.s[0] == 0 {
		r.byte()
		return actor{kind: asAdmin}
	}
	a := actor{kind: asUser, name: readName(r)}
	a.incarnation, a.credential = parley.Incarnation(r.uvarint()), r.uvarint()
	if a.incarnation == 0 {
		r.fail()
	}
	return a
}

// fill sets the actor of a request.
func (a *actor) fill(as *parley.Actor) (rep reply) {
	switch {
	case as == nil:
	case as.Admin:
		a.kind = asAdmin
	default:
		a.kind, a.incarnation, a.credential = asUser, as.Incarnation, as.Credential
		a.name, _, rep = folded(parley.CodeUnauthenticated, as.User, name.Parse)
		if a.incarnation == 0 && rep.code == parley.CodeOK {
			rep = reply{code: parley.CodeUnauthenticated, reason: reasonLogin}
		}
		if rep.code != parley.CodeOK {
			*a = actor{}
		}
	}
	return rep
}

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
		return reply{code: cmp.Or(c.Code, parley.CodeBadRequest)} // CodeOK would be an op without a kind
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
