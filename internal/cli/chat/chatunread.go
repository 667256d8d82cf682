package chat

import (
	"context"
	"fmt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// maxCountedUnread is where the cluster stops counting the unread messages of a [parley.Conversation].
const maxCountedUnread = 100

// showUnreadRooms shows one line for each of the user's rooms that has unread messages. It reports
// whether it could read all rooms.
func (c *chat) showUnreadRooms(ctx context.Context, user string) bool {
	query := parley.Conversations{User: user}
	for {
		page, err := parley.Ask(ctx, c, query)
		if err != nil {
			return false
		}
		for _, conversation := range page.Conversations {
			if name.IsRoom(conversation.Name) && conversation.Unread > 0 {
				c.screen.note(describeUnread(conversation))
			}
			query.Before = conversation.Active
		}
		if !page.More {
			return true
		}
	}
}

// describeUnread says how many messages of a room are unread, and how to read them.
func describeUnread(room parley.Conversation) string {
	count := fmt.Sprintf("%d unread", room.Unread)
	if room.Unread >= maxCountedUnread {
		count = fmt.Sprintf("%d or more unread", room.Unread)
	}
	if room.Mentioned {
		count += ", and you are mentioned"
	}
	return fmt.Sprintf("%s: %s; type /history %s %d", room.Name, count, room.Name, room.Unread)
}

// needsAttention reports whether a message that has waited for user must be shown, and not only counted:
// a direct message, a mention, or an urgent message that is still open.
func needsAttention(m parley.Message, user string, urgent alarmTexts) bool {
	_, isOpen := urgent[m.ID]
	return isOpen || !name.IsRoom(m.To) || mentionsUser(m, user)
}
