package chat

import (
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/wait"
)

// typingScreen is a screen whose current line began at a fixed time.
type typingScreen struct {
	screen
	began time.Time
}

func (s typingScreen) lineBegan() time.Time { return s.began }

func TestReplyChoosesWhatWasShownWhenTheLineBegan(t *testing.T) {
	say := func(id parley.MessageID, from, body string) parley.Message {
		return parley.Message{ID: id, To: "#ops", From: from, Body: body}
	}
	amend := func(kind string, id parley.MessageID, body string) parley.Message {
		m := say(99, "cy", body)
		m.Attributes = parley.MakeAttributes(map[string]string{parley.AttrKind: kind, parley.AttrRe: id.String()})
		return m
	}
	type messages = []parley.Message
	for _, c := range []struct {
		name           string
		before, during messages // after the messages of ann and cy
		author, want   string
	}{
		{name: "the last", want: "#ops cy: two"},
		{name: "an author", author: "ANN", want: "#ops ann: one"},
		{name: "an author without messages", author: "dan"},
		{name: "an own message", before: messages{say(3, "Bob", "mine")}, want: "#ops cy: two"},
		{name: "another conversation", before: messages{{ID: 3, From: "ann", Body: "psst"}}, want: "#ops cy: two"},
		{name: "a reaction", before: messages{amend(parley.KindReaction, 1, "👍")}, want: "#ops cy: two"},
		{name: "an edit", before: messages{amend(parley.KindEdit, 2, "2")}, want: "#ops cy: 2"},
		{name: "a deletion", before: messages{amend(parley.KindRedaction, 2, "")}, want: "#ops ann: one"},
		{name: "a message while typing", during: messages{say(3, "cy", "late")}, want: "#ops cy: two"},
		{name: "a deletion while typing", during: messages{amend(parley.KindRedaction, 2, "")}, want: "#ops cy: (deleted)"},
		{name: "a flood while typing", during: slices.Repeat(messages{say(3, "cy", "late")}, maxRecent)},
		{
			name: "hostile text", before: messages{say(3, "cy", "\a\n"+strings.Repeat("ü", 100))},
			want: `#ops cy: \x07 ` + strings.Repeat("ü", maxExcerpt-2) + "…",
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			chat := &chat{user: "bob", conversation: "#OPS", screen: typingScreen{&pipe{out: io.Discard}, time.Now()}}
			for _, m := range append(messages{say(1, "ann", "one"), say(2, "cy", "two")}, c.before...) {
				chat.showMessage(m, chat.user)
			}
			time.Sleep(time.Second) // on the fake clock
			for _, m := range c.during {
				chat.showMessage(m, chat.user)
			}
			got := ""
			if target, ok := chat.replyTarget(c.author); ok {
				got = target.quote()
			}
			if got != c.want {
				t.Errorf("%s: the target is %q, want %q", c.name, got, c.want)
			}
		})
	}
}

// During a failover, a command can run for seconds. A line that is typed meanwhile begins when it
// is typed, and not when the line editor gets it.
func TestConsoleDatesALineThatWasTypedAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, keyboard := io.Pipe()
		defer keyboard.Close()
		c := &console{keys: newKeyReader(t.Context(), in, func() {})}
		typedAt := time.Now()
		io.WriteString(keyboard, "/")
		time.Sleep(time.Minute) // on the fake clock
		if _, err := c.keys.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		c.noteKey("")
		if got := c.lineBegan(); !got.Equal(typedAt) {
			t.Errorf("the line began at %v, want %v", got, typedAt)
		}
	})
}

func TestReplyNeverChoosesAMessageOfADeletedRoom(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	ann := logIn(t, f, "ann")
	c := newTestChat(t, f, strings.NewReader(""), io.Discard)
	shown := make(chan string, 100)
	c.screen, c.progress = &bellScreen{c.screen, shown}, make(chan struct{})
	if err := c.connect(t.Context(), "ann", ""); err != nil {
		t.Fatal(err)
	}
	defer c.disconnect()
	do := func(cmd parley.Command) {
		t.Helper()
		if _, err := ann.Do(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
	}
	for _, room := range []string{"#ops", "#other"} {
		do(parley.CreateRoom{Name: room, By: "ann"})
		do(parley.Send{From: "ann", To: room, Body: "hello"})
		wait.For(t, "the message in "+room, shown)
	}
	do(parley.DeleteRoom{Name: "#ops", By: "ann"})
	do(parley.Send{From: "ann", To: "ann", Body: "the chat has seen the deletion by now"})
	wait.For(t, "the last message", shown)

	for room, want := range map[string]bool{"#ops": false, "#other": true} {
		c.open(room)
		if _, got := c.replyTarget("ann"); got != want {
			t.Errorf("%s has a message to reply to: %v, want %v", room, got, want)
		}
	}
}
