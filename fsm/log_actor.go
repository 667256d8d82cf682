package fsm

import (
	"encoding/binary"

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
