package fsm

import (
	"encoding/binary"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// actor identifies who issued a command: an anonymous client, a user or webhook that has logged in,
// or root. It is the form of [parley.Actor] that the log stores.
type actor struct {
	kind        actorKind
	name        string             // the user's case-folded name; for a webhook, that of its room
	incarnation parley.Incarnation // tells the user from earlier users with the same name
	credential  uint64             // ID of the login's token, or the position at which its password was set
	byToken     bool               // whether credential is the ID of a token
	ticketKey   uint64             // ID of the key that has signed the login's ticket; 0 if it used none
}

type actorKind uint8

const (
	anonymous actorKind = iota
	asUser
	asRoot
)

// ownerRoot is the owner ID of all sessions that root opens. A user's sessions have the
// user's incarnation as their owner ID, which is always greater.
const ownerRoot = 1

// owner returns the owner ID for the sessions that the actor opens. It is 0 for anonymous clients.
func (a *actor) owner() uint64 {
	switch a.kind {
	case asUser:
		return uint64(a.incarnation)
	case asRoot:
		return ownerRoot
	}
	return 0
}

// append encodes the actor for a log entry: a user as name, incarnation, credential, its kind and ticket key, and
// root as an empty name. Anonymous actors are never encoded.
func (a *actor) append(dst []byte) []byte {
	dst = appendString(dst, a.name)
	if a.kind == asUser {
		dst = binary.AppendUvarint(dst, uint64(a.incarnation))
		dst = binary.AppendUvarint(dst, a.credential)
		dst = appendBool(dst, a.byToken)
		dst = binary.AppendUvarint(dst, a.ticketKey)
	}
	return dst
}

// readActor decodes who issued a command. It is the inverse of
// [actor.append].
func readActor(r *reader) actor {
	if len(r.s) > 0 && r.s[0] == 0 {
		r.byte()
		return actor{kind: asRoot}
	}
	a := actor{kind: asUser, name: readName(r)}
	a.incarnation = parley.Incarnation(r.uvarint())
	a.credential = r.uvarint()
	a.byToken = r.bool()
	a.ticketKey = r.uvarint()
	if a.incarnation == 0 {
		r.fail()
	}
	return a
}

// checkActor validates the actor of a request, and converts it to the form that the log stores. A
// nil actor is an anonymous client. If it refuses, the returned actor is anonymous, too.
func checkActor(as *parley.Actor) (actor, reply) {
	switch {
	case as == nil:
		return actor{}, reply{}
	case as.Root:
		return actor{kind: asRoot}, reply{}
	}
	key, _, rep := foldWith(name.Parse, as.User, parley.CodeUnauthenticated)
	switch {
	case rep.refused():
		return actor{}, rep
	case as.Incarnation == 0:
		return actor{}, refusedLoginRequired
	}
	return actor{
		kind: asUser, name: key, incarnation: as.Incarnation,
		credential: as.Credential, byToken: as.ByToken, ticketKey: as.TicketKey,
	}, reply{}
}

// isWebhook reports whether the actor is a webhook, which logs in under the name of its room.
func (a *actor) isWebhook() bool { return isRoom(a.name) }
