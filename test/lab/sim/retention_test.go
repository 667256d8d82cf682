package sim

import (
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

func TestRetentionRunsWhileTheClusterIsIdle(t *testing.T) {
	runLastNode(t, func(t *testing.T, c *lastNode) {
		c.must(parley.CreateUser{Name: "bob"})
		c.must(parley.CreateRoom{Name: "#ops", By: "bob", Settings: parley.RoomSettings{RetentionDays: 1}})
		c.must(parley.Send{From: "bob", To: "#ops", Body: "expires"})
		kept := func() int {
			r, err := parley.Ask(t.Context(), c.node(c.last), parley.History{Of: "#ops", By: "bob"})
			if err != nil {
				t.Fatal(err)
			}
			return len(r.Messages)
		}
		c.crash(c.names...)
		time.Sleep(24*time.Hour - time.Minute) // virtual time, which passes faster without heartbeats
		c.start(c.names...)
		if kept() != 1 {
			t.Fatal("the message was deleted too early")
		}
		time.Sleep(2 * time.Minute) // virtual time: it expires after one, and the leader checks each minute
		if kept() != 0 {
			t.Error("the message has outlived the room's retention")
		}
	})
}
