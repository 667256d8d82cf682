package chat

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/wait"
)

// loggedIn is a fake cluster as a user with a password sees it.
type loggedIn struct {
	*parleytest.Fake
	actor *parley.Actor
}

func logIn(t *testing.T, f *parleytest.Fake, user string) cli.Session {
	r, err := cli.NewSession(f).Do(t.Context(), parley.StoreUser{Name: user, Verifier: "hash"})
	if err != nil {
		t.Fatal(err)
	}
	return cli.NewSession(loggedIn{f, &parley.Actor{User: user, Incarnation: r.Incarnation, Credential: uint64(r.Incarnation)}})
}

func (l loggedIn) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	r.As = l.actor
	l.Fake.Start(ctx, r, done)
}

// alarmScreen is a screen that passes each message, and each change of its alarms, to a channel.
type alarmScreen struct {
	screen
	shown   chan string
	waiting int
}

func (s *alarmScreen) urgent(waiting int, alarms []string) {
	if waiting != s.waiting || len(alarms) > 0 {
		s.waiting = waiting
		s.shown <- fmt.Sprint(waiting, alarms)
	}
}

func (s *alarmScreen) message(m parley.Message) error {
	if m.Attributes.Kind() == "" {
		s.shown <- m.Body
	}
	return nil
}

func TestChatRaisesAnAlarmUntilConfirmed(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	ann, bob := logIn(t, f, "ann"), logIn(t, f, "bob")
	do := func(s cli.Session, cmd parley.Command) {
		if _, err := s.Do(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
	}
	do(ann, parley.CreateRoom{Name: "#ops", By: "ann"})
	do(bob, parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember})
	c := newTestChat(t, f, strings.NewReader(""), io.Discard)
	shown := make(chan string, 100)
	c.screen, c.progress, c.interactive = &alarmScreen{screen: c.screen, shown: shown}, make(chan struct{}), true
	if err := c.connect(t.Context(), "bob", ""); err != nil {
		t.Fatal(err)
	}
	defer c.disconnect()
	c.session = bob

	c.noteActive(t.Context())
	do(ann, parley.Send{From: "ann", To: "#ops", Body: "@bob\r\ndown\n", Attributes: "urgent=true\n"})
	if got := wait.For(t, "an alarm", shown); !strings.HasSuffix(got, " URGENT: #ops ann: (urgent) @bob down -- type /confirm to take it]") {
		t.Errorf("shown: %s", got)
	}
	do(ann, parley.Send{From: "ann", To: "#ops", Body: "next"})
	if got := wait.For(t, "the next message", shown); got != "next" {
		t.Errorf("shown after the alarm: %s", got)
	}
	if answer, err := c.execute(t.Context(), chatCommand{verb: "confirm"}); answer != "ok: confirmed #ops ann: (urgent) @bob down" {
		t.Errorf("answer %q, error %v", answer, err)
	}
	if got := wait.For(t, "the alarm ends", shown); got != "0 []" {
		t.Errorf("shown: %s", got)
	}
	r, err := getReport(t.Context(), f, parley.GetReport{Conversation: "#ops", By: "ann"})
	if err != nil || r.Text(time.UTC) != "Confirmed by bob. bob was active, but had no working device." {
		t.Errorf("report %+v, error %v", r, err)
	}

	long := "@bob " + strings.Repeat("down ", 100)
	do(ann, parley.Send{From: "ann", To: "#ops", Body: long, Attributes: "urgent=true\n"})
	wait.For(t, "the alarm of a long message", shown)
	if got := wait.For(t, "its whole text", shown); got != long {
		t.Errorf("shown: %s", got)
	}

	// After the next login, it is not merely counted with the rest of the room.
	if err := c.connect(t.Context(), "bob", ""); err != nil {
		t.Fatal(err)
	}
	if got := wait.For(t, "the alarm after a login", shown); !strings.Contains(got, "URGENT") {
		t.Errorf("shown: %s", got)
	}
	for got := ""; got != long; {
		got = wait.For(t, "its whole text after a login", shown)
	}
}

func TestChatConfirmsOnlyTheAlertsThatItHasShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := parleytest.NewFake()
		defer f.Close()
		do := func(s cli.Session, cmd parley.Command) {
			if _, err := s.Do(t.Context(), cmd); err != nil {
				t.Fatal(err)
			}
		}
		ann := logIn(t, f, "ann")
		token := parley.Token{Hash: parley.Hash{1}, Scope: parley.ScopeSend, Room: "#ops", Urgent: true}
		do(ann, parley.CreateRoom{Name: "#ops", By: "ann"})
		do(ann, parley.AddToken{User: "ann", Token: token})
		room, _ := f.Account("#ops")
		webhook := cli.NewSession(loggedIn{f, &parley.Actor{
			User: "#ops", Incarnation: room.Incarnation, Credential: uint64(token.Hash.ID()), ByToken: true,
		}})
		c := newTestChat(t, f, strings.NewReader(""), io.Discard)
		shown := make(chan string, 100)
		c.screen, c.progress, c.interactive = &alarmScreen{screen: c.screen, shown: shown}, make(chan struct{}), true
		if err := c.connect(t.Context(), "ann", ""); err != nil {
			t.Fatal(err)
		}
		defer c.disconnect()
		c.session = ann
		fire := func(titles ...string) {
			for _, title := range titles {
				do(webhook, parley.Send{To: "#ops", Body: title, Attributes: "kind=notice\nurgent=true\n"})
				time.Sleep(2 * alarmInterval)
			}
		}
		wantAlarm := func(text string) {
			t.Helper()
			if got := <-shown; !strings.Contains(got, "(urgent) "+text+" -- ") || len(shown) > 0 {
				t.Fatalf("got %s and %d more, want one alarm for %q", got, len(shown), text)
			}
		}

		fire("db-1", "db-2", "db-3")
		wantAlarm("db-1")
		if answer, err := c.confirm(t.Context(), ""); err != nil || !strings.HasSuffix(answer, "db-1") {
			t.Fatalf("answer %q, error %v", answer, err)
		}
		wantAlarm("db-3, and 1 more")
		fire("db-4", "db-5")
		wantAlarm("db-5, and 3 more")
	})
}
