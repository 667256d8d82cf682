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

// checkActor converts the actor of a request to the form for the log. With a refusal, it returns
// the anonymous actor.
func checkActor(as *parley.Actor) (actor, reply) {
	switch {
	case as == nil:
		return actor{}, reply{}
	case as.Admin:
		return actor{kind: asAdmin}, reply{}
	}
	key, _, rep := foldWith(name.Parse, as.User, parley.CodeUnauthenticated)
	switch {
	case rep.refused():
		return actor{}, rep
	case as.Incarnation == 0:
		return actor{}, refusedLogin
	}
	return actor{kind: asUser, name: key, incarnation: as.Incarnation, credential: as.Credential}, reply{}
}

// isWebhook reports whether the actor is a webhook. Those log in under the name of their room.
func (a *actor) isWebhook() bool { return isRoom(a.name) }
