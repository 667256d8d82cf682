package chat

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"golang.org/x/term"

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
