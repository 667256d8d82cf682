package fsm

import (
	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// Names are case-folded before they enter the log, and never while an entry is applied, because
// Unicode's tables differ between versions of Go.

const maxName = name.Max

func isRoom(s string) bool { return name.IsRoom(s) }

func isValidRoom(s string) bool {
	_, err := name.Room(s)
	return err == nil
}

// foldName returns the case-folded key and the display name of a user. It refuses an invalid name
// with the given code.
func foldName(s string, code parley.Code) (key, displayName string, rep reply) {
	return foldWith(name.User, s, code)
}

// foldRoom returns the case-folded key and the display name of a room. It refuses an invalid name
// with the given code.
func foldRoom(s string, code parley.Code) (key, displayName string, rep reply) {
	return foldWith(name.Room, s, code)
}

// foldConversation returns the case-folded key of a room or a user that is expected to exist.
func foldConversation(s string) (string, reply) {
	key, _, rep := foldWith(name.Parse, s, parley.CodeNoSuchUser)
	return key, rep
}

// foldUserName replaces the name of a user that is expected to exist by its case-folded key.
func foldUserName(user *string) (rep reply) {
	*user, _, rep = foldName(*user, parley.CodeNoSuchUser)
	return rep
}

// foldRoomName replaces the name of a room that is expected to exist by its case-folded key.
func foldRoomName(room *string) (rep reply) {
	*room, _, rep = foldRoom(*room, parley.CodeNoSuchUser)
	return rep
}

func foldWith(parse func(string) (name.Name, error), s string, code parley.Code) (key, displayName string, rep reply) {
	n, err := parse(s)
	if err != nil {
		rep = nameRefusals[err].withCode(code)
	}
	return n.Key, n.DisplayName, rep
}
