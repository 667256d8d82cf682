package chat

import (
	"context"
	"fmt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// maxCountedUnread is where the cluster stops counting the unread messages of a [parley.Conversation].
const maxCountedUnread = 100

// showUnreadRooms shows one line for each of the user's rooms that has unread messages. It reports
// whether it could read all rooms.
func (c *chat) showUnreadRooms(ctx context.Context, user string) bool {
	rooms, err := listJoinedRooms(ctx, c, user)
	for _, room := range rooms {
		if room.Unread > 0 {
			c.screen.note(describeUnread(room))
		}
	}
	return err == nil
}

// listJoinedRooms returns the rooms of which a user is a member, the most recently active first.
func listJoinedRooms(ctx context.Context, s parley.Service, user string) (rooms []parley.Conversation, err error) {
	query := parley.Conversations{User: user}
	for {
		page, err := parley.Ask(ctx, s, query)
		if err != nil {
			return nil, err
		}
		for _, conversation := range page.Conversations {
			if name.IsRoom(conversation.Name) {
				rooms = append(rooms, conversation)
			}
			query.Before = conversation.Active
		}
		if !page.More {
			return rooms, nil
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

// backlogFilter chooses which of the messages that have waited for a user are shown, and not only counted.
// It holds the IDs of the chosen ones, as [parley.AttrRe] spells them.
type backlogFilter map[string]bool

// admit reports whether m is a direct message, a mention, an urgent message that is still open, or a
// later change to one of these. Without the changes, the user would act on a request that was withdrawn.
func (f backlogFilter) admit(m parley.Message, user string, urgent *alarms) bool {
	if urgent.ShownMessage(m.ID) != nil || !name.IsRoom(m.To) || mentionsUser(m, user) {
		f[m.ID.String()] = true
		if m.Attributes.Kind() == parley.KindEdit { // later changes refer to the original
			f[m.Attributes.Get(parley.AttrRe)] = true
		}
		return true
	}
	switch m.Attributes.Kind() {
	case parley.KindEdit, parley.KindRedaction, parley.KindConfirm, parley.KindCancel:
		return f[m.Attributes.Get(parley.AttrRe)]
	}
	return false
}
