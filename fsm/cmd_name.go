package fsm

import (
	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

const maxName = name.Max

func isRoom(s string) bool { return name.IsRoom(s) }

// foldName returns the key and the shown form of a user's name, or a refusal with the given code.
func foldName(s string, code parley.Code) (key, displayName string, rep reply) {
	return folded(code, s, name.User)
}

// foldRoom is foldName for the name of a room.
func foldRoom(s string, code parley.Code) (key, displayName string, rep reply) {
	return folded(code, s, name.Room)
}

func folded(code parley.Code, s string, parse func(string) (name.Name, error)) (key, displayName string, rep reply) {
	n, err := parse(s)
	if err != nil {
		rep = reply{code: code, reason: nameReasons[err]}
	}
	return n.Key, n.DisplayName, rep
}

// A conversation is a room, or the talk of two people.

// foldConversation returns the folded name of a room or a user.
func foldConversation(s string) (string, reply) {
	key, _, rep := folded(parley.CodeNoSuchUser, s, name.Parse)
	return key, rep
}
