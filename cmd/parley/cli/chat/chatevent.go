package chat

import (
	"cmp"
	"fmt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// showEvent shows a change of the open room as a note.
func (c *chat) showEvent(e *parley.Event) {
	c.mu.Lock()
	open := c.conversation
	c.mu.Unlock()
	if text := describeEvent(e); text != "" && name.Key(e.Conversation) == name.Key(open) {
		c.screen.note(text)
	}
}

// describeEvent returns a sentence about a change of a room, or "" for any other event.
func describeEvent(e *parley.Event) string {
	by, room := cmp.Or(e.By, "an administrator"), e.Conversation
	switch e.Kind {
	case parley.EventRole:
		return describeRoleChange(e, by)
	case parley.EventSettings:
		if e.TopicChanged {
			return fmt.Sprintf("%s set the topic of %s: %s", by, room, cmp.Or(e.Settings.Topic, "(none)"))
		}
		return fmt.Sprintf("%s changed the settings of %s", by, room)
	case parley.EventRoomDeleted:
		return fmt.Sprintf("%s deleted %s", by, room)
	}
	return ""
}

func describeRoleChange(e *parley.Event, by string) string {
	wasMember, isMember := e.PreviousRole >= parley.RoomMember, e.Role >= parley.RoomMember
	room := e.Conversation
	switch {
	case isMember && !wasMember:
		return fmt.Sprintf("%s joined %s", e.User, room)
	case isMember:
		return fmt.Sprintf("%s changed the role of %s in %s to %s", by, e.User, room, e.Role)
	case e.Role == parley.RoomBanned:
		return fmt.Sprintf("%s banned %s from %s", by, e.User, room)
	case wasMember && e.By == e.User:
		return fmt.Sprintf("%s left %s", e.User, room)
	case wasMember:
		return fmt.Sprintf("%s removed %s from %s", by, e.User, room)
	case e.Role == parley.RoomInvited:
		return fmt.Sprintf("%s invited %s to %s", by, e.User, room)
	}
	return ""
}
