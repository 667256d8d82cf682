package rpc

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestEventAboutAlertsNamesNoMessage(t *testing.T) {
	e := toEvent(parley.Message{ID: 2, Event: &parley.Event{Kind: parley.EventUrgent, Conversation: "#ops"}})
	if e.GetMessageId() != "" {
		t.Errorf("the event names the message %q", e.GetMessageId())
	}
}
