package chat

import "testing"

func TestParseChat(t *testing.T) {
	for _, c := range []struct {
		line string
		want chatCommand
	}{
		{"", chatCommand{}},
		{"  ", chatCommand{}},
		{"# a comment", chatCommand{}},
		{"create user2", chatCommand{verb: "create", target: "user2"}},
		{"  CREATE  user2 ", chatCommand{verb: "create", target: "user2"}},
		{"connect ü", chatCommand{verb: "connect", target: "ü"}},
		{"delete user2", chatCommand{verb: "delete", target: "user2"}},
		{"list", chatCommand{verb: "list"}},
		{"list ^a b,c", chatCommand{verb: "list", pattern: "^a b,c"}},
		{"send user3 hello", chatCommand{verb: "send", target: "user3", text: "hello"}},
		{"send user3   hello,  world ", chatCommand{verb: "send", target: "user3", text: "hello,  world"}},
		{"send user3,hello, you", chatCommand{verb: "send", target: "user3", text: "hello, you"}},
		{"send user3, hello", chatCommand{verb: "send", target: "user3", text: "hello"}},
		{"send user3,", chatCommand{verb: "send", target: "user3"}},
		{"/msg ann hello", chatCommand{verb: "send", target: "ann", text: "hello"}},
		{"/me waves, twice", chatCommand{verb: "me", text: "waves, twice"}},
		{"/reply ask @ann", chatCommand{verb: "reply", text: "ask @ann"}},
		{"/reply @ann: on it", chatCommand{verb: "reply", author: "ann", text: "on it"}},
		{"/reply @ann\nlog", chatCommand{verb: "reply", author: "ann", text: "log"}},
		{"/reply @ noon", chatCommand{verb: "reply", text: "@ noon"}},
		{`search "no route" in:#ops`, chatCommand{verb: "search", text: `"no route" in:#ops`}},
		{"invite ann, @ben", chatCommand{verb: "invite", text: "ann, @ben"}},
		{"whoami", chatCommand{verb: "whoami"}},
		{"exit", chatCommand{verb: "quit"}},
	} {
		got, err := parseChat(c.line)
		if err != nil || got != c.want {
			t.Errorf("%q: %+v, %v, want %+v", c.line, got, err, c.want)
		}
	}
	for _, line := range []string{
		"hello", "create", "create a b", "create a,b", "connect", "send", "send user3", "send ,x", "quit now", "help me",
		"me", "reply", "reply @ann", "search", "invite", "invite @,",
	} {
		if got, err := parseChat(line); err == nil {
			t.Errorf("%q understood as %+v", line, got)
		}
	}
}
