package node

import (
	"slices"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

func TestActivity(t *testing.T) {
	start := time.Now()
	a := &activity{minuteStart: start}
	at := func(s int) time.Time { return start.Add(time.Duration(s) * time.Second) }
	a.recordLeader("n1", 2, at(1))
	a.recordLeader("", 2, at(5))
	a.recordLeader("n2", 3, at(7))
	fresh := parley.Message{Time: start}
	toRoom, copied, old := fresh, fresh, parley.Message{Time: start.Add(-time.Hour)}
	toRoom.To, copied.To = "#ops", "bob"
	events := []fsm.Event{{Kind: fsm.EventDeleted}}
	for _, m := range []parley.Message{fresh, toRoom, copied, old} {
		events = append(events, fsm.Event{Kind: fsm.EventMail, Message: m})
	}
	a.countMessages(events)
	a.tick(at(59))
	a.tick(at(60))
	a.tick(at(61))
	got := a.get()
	want := []parley.Election{
		{Time: at(1), Leader: "n1", Term: 2},
		{Time: at(7), Leader: "n2", Previous: "n1", Term: 3, Pause: 2 * time.Second},
	}
	if !slices.Equal(got.Elections, want) || !slices.Equal(got.Minutes, []uint32{2, 0}) || got.Messages != 2 {
		t.Errorf("got %+v", got)
	}
}

func TestActivityDoesNotCountMessagesFromBeforeARestart(t *testing.T) {
	n := newNode(Config{})
	n.publish([]fsm.Event{
		{Kind: fsm.EventMail, Message: parley.Message{Time: n.started.Add(-time.Second)}},
		{Kind: fsm.EventMail, Message: parley.Message{Time: n.started.Add(time.Hour)}},
	})
	if got := n.activity.get(); got.Messages != 1 || !slices.Equal(got.Minutes, []uint32{1}) {
		t.Errorf("got %+v, want only the message from after the start", got)
	}
}
