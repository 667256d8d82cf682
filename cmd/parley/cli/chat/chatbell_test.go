package chat

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/term"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/wait"
)

// bellScreen is a screen that passes the text of each message, and "ring" for each ring, to a channel.
type bellScreen struct {
	screen
	shown chan string
}

func (s *bellScreen) ring() { s.shown <- "ring" }

func (s *bellScreen) message(m parley.Message) error {
	s.shown <- m.Body
	return nil
}

func TestChatRingsOnlyForWhatIsAddressedToItsUser(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	sessions := map[string]cli.Session{"ann": logIn(t, f, "ann"), "Bob": logIn(t, f, "Bob")}
	do := func(user string, cmd parley.Command) parley.MessageID {
		t.Helper()
		r, err := sessions[user].Do(t.Context(), cmd)
		if err != nil {
			t.Fatal(err)
		}
		return r.Message
	}
	do("ann", parley.CreateRoom{Name: "#ops", By: "ann"})
	do("Bob", parley.SetRole{Room: "#ops", By: "Bob", Role: parley.RoomMember})
	do("ann", parley.Send{From: "ann", To: "Bob", Body: "backlog"})

	c := newTestChat(t, f, strings.NewReader(""), io.Discard)
	shown := make(chan string, 100)
	c.screen, c.progress, c.interactive = &bellScreen{c.screen, shown}, make(chan struct{}), true
	if err := c.connect(t.Context(), "BOB", ""); err != nil {
		t.Fatal(err)
	}
	defer c.disconnect()
	expect := func(want string) {
		t.Helper()
		if got := wait.For(t, want, shown); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	// A needless ring makes the next call fail.
	send := func(from, to, body string, attributes parley.Attributes) string {
		t.Helper()
		id := do(from, parley.Send{From: from, To: to, Body: body, Attributes: attributes})
		expect(body)
		return id.String()
	}
	about := func(kind, id string) parley.Attributes {
		return parley.MakeAttributes(map[string]string{parley.AttrKind: kind, parley.AttrRe: id})
	}
	expect("backlog")

	direct := send("ann", "Bob", "direct", "")
	expect("ring")
	send("ann", "#ops", "@bob look", "")
	expect("ring")
	send("ann", "#ops", "@all look", "")
	expect("ring")

	plain := send("ann", "#ops", "`@bob` is code", "")
	send("ann", "#ops", "a forged mention", "mentions=Bob\n")
	send("Bob", "#ops", "@all my own", "")
	send("ann", "Bob", "👍", about(parley.KindReaction, direct))

	send("ann", "#ops", "now for @bob", about(parley.KindEdit, plain))
	expect("ring")
	send("ann", "#ops", "still for @bob", about(parley.KindEdit, plain))

	do("Bob", parley.SetProfile{User: "Bob", Item: parley.ItemMuted + "#ops", Value: "yes"})
	do("Bob", parley.SetProfile{User: "Bob", Item: parley.ItemMuted + "ann", Value: "yes"})
	send("ann", "#ops", "@bob muted", "")
	send("ann", "Bob", "muted", "")
	send("ann", "#ops", "the bell has decided by now", "")
	do("Bob", parley.SetProfile{User: "Bob", Item: parley.ItemMuted + "ann"})
	send("ann", "Bob", "unmuted", "")
	expect("ring")
}

func TestConsoleLimitsItsBell(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		c := &console{t: term.NewTerminal(&out, "")}
		expectRings := func(want int, after string) {
			t.Helper()
			if got := strings.Count(out.String(), "\a"); got != want {
				t.Errorf("%d rings after %s, want %d", got, after, want)
			}
			out.Reset()
		}
		c.message(parley.Message{From: "\a", Body: "\a", Attributes: "name=\a\n"})
		c.note("\a")
		c.urgent(1, nil)
		expectRings(0, "hostile text")

		c.ring()
		c.ring()
		expectRings(1, "two mentions")
		c.urgent(2, []string{"one", "two"})
		c.urgent(3, []string{"three"})
		expectRings(1, "three urgent messages")

		time.Sleep(bellCooldown) // on the fake clock
		c.ring()
		expectRings(1, "the cooldown")
	})
}

// withoutQuorum is a service that, like the network client, retries a query until its context is done.
type withoutQuorum struct{ parley.Service }

func (withoutQuorum) Get(ctx context.Context, _ parley.Query) (parley.Result, error) {
	<-ctx.Done()
	return parley.Result{}, ctx.Err()
}

// The last messages before an outage must not wait for the end of it.
func TestBellDoesNotWaitForAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		muted, began := mutedConversations{service: withoutQuorum{}, user: "bob"}, time.Now()
		if muted.has(ctx, "#ops") {
			t.Error("the room counts as muted")
		}
		if waited := time.Since(began); waited > 5*time.Second {
			t.Errorf("the bell has waited for %v", waited)
		}
	})
}
