package chat

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"golang.org/x/term"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
)

// TestConsoleShowsEachProblemOnce checks that the console suppresses repeated connection errors,
// which occur several times a second if the chat starts during an outage.
func TestConsoleShowsEachProblemOnce(t *testing.T) {
	var out bytes.Buffer
	c := &console{t: term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{strings.NewReader(""), &out}, "")}
	trouble := func(text string) {
		c.event(client.Event{Kind: client.Retrying, Err: errors.New(text)})
	}
	trouble("no server reachable: a; b")
	trouble("no server reachable: b; a")
	trouble("no leader found: b")
	trouble("no leader found: b")
	c.event(client.Event{Kind: client.Connected, Node: "n2"})
	trouble("no server reachable: left to the failoverReporter")
	for text, want := range map[string]int{
		"-- no server reachable: a; b; still trying": 1, "no server": 1, "-- no leader found": 1, "-- connected to n2": 1,
	} {
		if n := strings.Count(out.String(), text); n != want {
			t.Errorf("%q is shown %d times, want %d: %q", text, n, want, out.String())
		}
	}
}

func TestConsoleHighlightsMentionsOfItsUser(t *testing.T) {
	for _, c := range []struct {
		from, mentions string
		color, want    bool
	}{
		{"ann", "Bob", true, true},
		{"ann", parley.Everybody, true, true},
		{"ann", "Bobby", true, false},
		{"Bob", "Bob", true, false},
		{"ann", "Bob", false, false},
	} {
		var out bytes.Buffer
		screen := &console{t: term.NewTerminal(&out, ""), user: "bob", color: c.color}
		attributes := parley.MakeAttributes(map[string]string{parley.AttrMentions: c.mentions})
		screen.message(parley.Message{From: c.from, To: "#ops", Body: "look", Attributes: attributes})
		if got := strings.Contains(out.String(), "\x1b[1;35mlook\x1b[0m"); got != c.want {
			t.Errorf("%+v: printed %q", c, &out)
		}
	}
}
