package e2e

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"testing"
	"time"

	"github.com/ergochat/irc-go/ircevent"
	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// newIRCBot returns a client of the library ircevent. It joins #chaos, and connects to the next node when
// its node dies.
func newIRCBot(name string, nodes ...string) *ircevent.Connection {
	b := &ircevent.Connection{
		Server: nodes[0], Nick: name, ReconnectFreq: 10 * time.Millisecond, Log: log.New(io.Discard, "", 0),
		// Without server-time, the text of an old message begins with its time.
		RequestCaps: []string{"message-tags", "echo-message", "labeled-response", "batch", "server-time"},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			next := nodes[0]
			nodes = append(nodes[1:], next)
			return new(net.Dialer).DialContext(ctx, network, next)
		},
	}
	b.AddConnectCallback(func(ircmsg.Message) { b.Join("#chaos") })
	return b
}

// TestIRCWhileNodesDie checks that each message that was echoed to its sender reaches another IRC
// client, in order, while the nodes of both are killed.
func TestIRCWhileNodesDie(t *testing.T) {
	t.Parallel()
	c, err := local.Run(t.Context(), local.Config{Binary: harness.Binary, Dir: t.TempDir(), IRC: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	n := c.Nodes()

	reader := newIRCBot("reader", n[0].IRC, n[1].IRC, n[2].IRC)
	got, last := make(map[string]bool), "" // IDs of the messages that the reader has
	joined, end, done := make(chan struct{}, 10), make(chan struct{}, 10), make(chan struct{}, 10)
	reader.AddCallback("366", func(ircmsg.Message) { joined <- struct{}{} }) // the reader is in the room
	reader.AddConnectCallback(func(ircmsg.Message) { last = "" })            // unacknowledged messages are delivered again
	reader.AddCallback("PRIVMSG", func(m ircmsg.Message) {
		_, id := m.GetTag("msgid")
		if id <= last {
			t.Errorf("message %s came after %s", id, last)
		}
		got[id] = true
		last = id
		if m.Params[1] == "end" {
			end <- struct{}{}
		}
	})
	writer := newIRCBot("writer", n[1].IRC, n[2].IRC, n[0].IRC)
	const messages = 150
	var sent []string // IDs of the messages that the writer got back
	tried := 0
	// write sends a message, and the next one when its echo arrives. It runs only in callbacks of the
	// library, so the chain breaks with the connection and restarts when the writer joins again.
	var write func()
	write = func() {
		text := fmt.Sprint(tried)
		switch {
		case tried >= messages:
			text = "end"
		case tried%50 == 25: // first the reader's node, then the writer's, then the third one
			if tried > 50 {
				if err := n[tried/50-1].Start(); err != nil {
					t.Error(err)
				}
			}
			n[tried/50].Kill()
		}
		tried++
		writer.SendWithLabel(func(echo *ircevent.Batch) {
			if echo == nil { // the connection broke: nobody knows whether this message was sent
				return
			}
			_, id := echo.GetTag("msgid")
			if id == "" {
				t.Errorf("%s: %v", text, echo.Message)
			} else {
				sent = append(sent, id)
				if text == "end" {
					done <- struct{}{}
					return
				}
			}
			write()
		}, nil, "PRIVMSG", "#chaos", text)
	}
	// After a reconnection, the node puts the writer back into the room, and also answers its JOIN.
	// Only the first of these may start a chain, or two would each send "end".
	writing := false
	writer.AddConnectCallback(func(ircmsg.Message) { writing = false })
	writer.AddCallback("366", func(ircmsg.Message) {
		if !writing {
			writing = true
			write()
		}
	})

	start := func(b *ircevent.Connection) {
		harness.Eventually(t, b.Connect)
		go b.Loop()
		t.Cleanup(b.Quit)
	}
	start(reader)
	wait.For(t, "the reader is in the room", joined)
	start(writer)
	wait.For(t, "the writer has the last message back", done)
	wait.For(t, "the reader has the last message", end)
	if len(sent) < messages-10 {
		t.Errorf("the writer got only %d of %d messages back", len(sent), messages)
	}
	for _, id := range sent {
		if !got[id] {
			t.Errorf("the reader has not got message %q", id)
		}
	}
}
