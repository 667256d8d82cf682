package chat

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/wait"
)

// messageScreen is a screen that passes the text of each message to a channel.
type messageScreen struct {
	screen
	shown chan string
}

func (s messageScreen) message(m parley.Message) error {
	s.shown <- cli.FormatMessage(m, cli.Escape)
	return nil
}

func TestBacklogShowsWhatBecameOfAMention(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	ann, bob := logIn(t, f, "ann"), logIn(t, f, "bob")
	do := func(s cli.Session, cmd parley.Command) parley.MessageID {
		t.Helper()
		r, err := s.Do(t.Context(), cmd)
		if err != nil {
			t.Fatal(err)
		}
		return r.Message
	}
	say := func(text string, attributes map[string]string) parley.MessageID {
		return do(ann, parley.Send{From: "ann", To: "#ops", Body: text, Attributes: parley.MakeAttributes(attributes)})
	}
	amend := func(id parley.MessageID, kind, text string) {
		say(text, map[string]string{parley.AttrKind: kind, parley.AttrRe: id.String()})
	}
	do(ann, parley.CreateRoom{Name: "#ops", By: "ann"})
	do(bob, parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember})
	amend(say("@bob restart db1", nil), parley.KindEdit, "leave db1 alone")
	amend(say("chatter", nil), parley.KindEdit, "more chatter")
	amend(say("@bob fire", map[string]string{parley.AttrUrgent: "1"}), parley.KindCancel, "")
	do(ann, parley.Send{From: "ann", To: "bob", Body: "the end"})

	c := newTestChat(t, f, strings.NewReader(""), io.Discard)
	shown := make(chan string, 100)
	c.screen, c.progress, c.interactive = messageScreen{c.screen, shown}, make(chan struct{}), true
	if err := c.connect(t.Context(), "bob", ""); err != nil {
		t.Fatal(err)
	}
	defer c.disconnect()
	var got []string
	for !slices.Contains(got, "ann: the end") {
		got = append(got, wait.For(t, "the backlog", shown))
	}
	want := []string{
		"#ops ann: @bob restart db1", "#ops ann corrected: leave db1 alone",
		"#ops ann: (urgent) @bob fire", "#ops ann canceled an urgent message",
		"ann: the end",
	}
	if !slices.Equal(got, want) {
		t.Errorf("shown %q, want %q", got, want)
	}
}
