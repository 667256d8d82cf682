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
// which occur several times a second during an outage.
func TestConsoleShowsEachProblemOnce(t *testing.T) {
	var out bytes.Buffer
	c := &console{t: term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{strings.NewReader(""), &out}, "")}
	trouble := func(text string) {
		c.event(client.Event{Kind: client.Retrying, Err: errors.New(text)})
	}
	c.event(client.Event{Kind: client.Connected, Node: "n1"})
	c.event(client.Event{Kind: client.Lost, Node: "n1", Err: io.EOF})
	trouble("no server reachable: a; b")
	trouble("no server reachable: b; a")
	trouble("no leader found: b")
	trouble("no leader found: b")
	c.event(client.Event{Kind: client.Connected, Node: "n2"})
	for text, want := range map[string]int{
		"-- lost n1": 1, "-- no server reachable: a; b; still trying": 1, "no server": 1, "-- no leader found": 1, "-- connected to n2": 1,
	} {
		if n := strings.Count(out.String(), text); n != want {
			t.Errorf("%q is shown %d times, want %d: %q", text, n, want, out.String())
		}
	}
}
