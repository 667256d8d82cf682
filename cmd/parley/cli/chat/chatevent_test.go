package chat

import (
	"io"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

// notingScreen is a screen that passes its notes and messages to a channel.
type notingScreen struct {
	screen
	shown chan string
}

func (s notingScreen) note(line string) { s.shown <- line }

func (s notingScreen) message(m parley.Message) error {
	s.shown <- "message " + m.Body
	return nil
}

func TestChatShowsChangesOfTheOpenRoom(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	do := func(commands ...parley.Command) {
		for _, cmd := range commands {
			if _, err := cli.NewSession(f).Do(t.Context(), cmd); err != nil {
				t.Fatal(err)
			}
		}
	}
	do(parley.CreateUser{Name: "ann"}, parley.CreateUser{Name: "Bob"},
		parley.CreateRoom{Name: "#Ops", By: "ann"}, parley.CreateRoom{Name: "#other", By: "ann"})
	c := newTestChat(t, f, strings.NewReader(""), io.Discard)
	shown := make(chan string, 100)
	c.screen, c.progress = notingScreen{c.screen, shown}, make(chan struct{})
	if err := c.connect(t.Context(), "ann", ""); err != nil {
		t.Fatal(err)
	}
	defer c.disconnect()
	c.open("#ops")
	do(parley.Send{To: "ann", Body: "begun"})
	<-shown
	do(parley.SetRole{Room: "#other", By: "bob", Role: parley.RoomMember},
		parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember},
		parley.SetRoom{Name: "#ops", By: "ann", Change: parley.RoomChange{Topic: new("disks")}},
		parley.SetRole{Room: "#ops", By: "ann", User: "bob"})
	for _, want := range []string{"Bob joined #Ops", "ann set the topic of #Ops: disks", "ann removed Bob from #Ops"} {
		if got := <-shown; got != want {
			t.Errorf("shown %q, want %q", got, want)
		}
	}
}
