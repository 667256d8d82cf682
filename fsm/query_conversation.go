package fsm

import (
	"cmp"
	"slices"
	"unicode/utf8"

	"github.com/parley-chat/parley"
)

// mailboxOf returns the mailbox in which a user reads a conversation: the room, or the user's DM
// history with a peer. It returns nil if there is none, or if the user is not in the room.
func (st *state) mailboxOf(user, conversation string) *mailbox {
	if !isRoom(conversation) {
		return st.directory.get(dmName(user, conversation))
	}
	if r := st.rooms[conversation]; r == nil || r.members[user].role < parley.RoomMember {
		return nil
	}
	return st.directory.get(conversation)
}

// displayName returns the display name of a room or a user. For a deleted peer, it falls back to
// the name that user's DM history has kept.
func (st *state) displayName(user, conversation string) (displayName string) {
	box := st.directory.get(conversation)
	if box == nil {
		box = st.mailboxOf(user, conversation)
	}
	if box != nil {
		_, displayName = st.directory.names(box)
	}
	return displayName
}

const (
	pageConversations = 50  // maximum number of conversations in one result
	maxUnreadCount    = 100 // unread counts are capped at this number
	maxExcerpt        = 200 // bytes of the preview of a conversation's last message
)

// conversations returns one page of a user's rooms and DM histories, most recently active first,
// each with its unread count and last message.
func (f *FSM) conversations(q parley.Conversations) parley.Result {
	user, self, rep := foldName(q.User, parley.CodeNoSuchUser)
	if rep.code != parley.CodeOK {
		return rep.result()
	}
	limit := pageConversations
	if q.Limit > 0 {
		limit = min(q.Limit, limit)
	}
	type found struct {
		conversation string // folded name of the room or the peer
		last, read   uint64
		unread       int
		displayName  string
	}
	var all []found
	f.mu.RLock()
	st, err := f.st, f.usable()
	known := err == nil && st.directory.get(user) != nil
	if known {
		self = st.displayName(user, user)
		for _, name := range st.joined[user] {
			if m := st.rooms[name].members[user]; m.role >= parley.RoomMember {
				last := st.lastPosition(st.directory.get(name))
				all = append(all, found{conversation: name, last: last, read: max(m.read, m.since)})
			}
		}
		for _, name := range st.dmPeers[user] {
			box := st.directory.get(dmName(user, name))
			all = append(all, found{conversation: name, last: st.lastPosition(box), read: box.readMarker})
		}
		all = slices.DeleteFunc(all, func(c found) bool { return q.Before != 0 && c.last&^copyMask >= uint64(q.Before) })
		slices.SortFunc(all, func(a, b found) int { return cmp.Compare(b.last, a.last) })
		for i := range all[:min(len(all), limit)] {
			box := st.mailboxOf(user, all[i].conversation)
			all[i].displayName = st.displayName(user, all[i].conversation)
			all[i].unread = int(box.count()) - st.directory.countUpTo(box, all[i].read)
		}
	}
	f.mu.RUnlock()
	switch {
	case err != nil:
		return parley.Result{Code: parley.CodeShuttingDown, Detail: err.Error()}
	case !known:
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	r := parley.Result{More: len(all) > limit}
	for _, c := range all[:min(len(all), limit)] {
		out := parley.Conversation{
			Name:     c.displayName,
			ReadUpTo: parley.MessageID(c.read &^ copyMask),
			Active:   parley.MessageID(c.last &^ copyMask),
		}
		page := f.lastMessages(c.conversation, user, c.unread)
		if !page.Code.IsAnswer() {
			return page
		}
		out.Unread, out.Mentioned = countUnread(page.Messages, self, out.ReadUpTo)
		if n := len(page.Messages); n > 0 {
			out.Last = page.Messages[n-1]
			out.Last.Body = excerpt(out.Last.Body)
			// With up to 4 KiB of IRC tags each, senders could make the list too large for a frame.
			out.Last.Attributes = out.Last.Attributes.With(map[string]string{parley.AttrTags: ""})
		}
		r.Conversations = append(r.Conversations, out)
	}
	return r
}

// lastMessages returns the newest messages of a conversation, enough to count the unread ones.
// unread includes edits. Edits can fill the whole page, for example when a webhook resolves many
// alerts. Then it also fetches the unread messages before them.
func (f *FSM) lastMessages(conversation, user string, unread int) parley.Result {
	page := f.history(parley.History{Of: conversation, By: user, Limit: max(1, min(unread, maxUnreadCount)), AsSent: true})
	rest := unread - len(page.Messages)
	isEdit := func(m parley.Message) bool { return m.Attributes.Kind() == parley.KindEdit }
	if rest <= 0 || !slices.ContainsFunc(page.Messages, isEdit) {
		return page
	}
	older := f.history(parley.History{
		Of: conversation, By: user, Limit: min(rest, maxUnreadCount), Before: page.Messages[0].ID,
	})
	older.Messages = append(older.Messages, page.Messages...)
	return older
}

// countUnread returns how many of the messages a user has not read, and whether any of those
// mentions the user. read is the user's read marker.
func countUnread(messages []parley.Message, user string, read parley.MessageID) (n int, mentioned bool) {
	unread := make(map[parley.MessageID]bool) // for each unread message, whether it mentions the user
	for _, m := range messages {
		if m.ID <= read {
			continue
		}
		switch kind := m.Attributes.Kind(); {
		case kind == parley.KindReaction, kind == parley.KindConfirm:
		case kind == parley.KindRedaction, kind == parley.KindRedacted:
		case kind == parley.KindEdit:
			id, _ := parley.ParseMessageID(m.Attributes.Get(parley.AttrRe))
			_, counted := unread[id]
			isUnread := counted || id > read || m.Attributes.Get(parley.AttrAgain) != ""
			if m.From != user && m.Body != "" && isUnread {
				unread[id] = m.Attributes.Mentions(user)
			}
		case m.From != user:
			unread[m.ID] = m.Attributes.Mentions(user)
		case kind != parley.KindNotice:
			// A user who writes has read what came before. A notice does not count, because it
			// comes from the user's bot.
			read = m.ID
			clear(unread)
		}
	}
	for _, mentions := range unread {
		mentioned = mentioned || mentions
	}
	return min(len(unread), maxUnreadCount), mentioned
}

// excerpt truncates a text to maxExcerpt bytes at a character boundary, and adds an ellipsis if
// it was longer.
func excerpt(text string) string {
	if len(text) <= maxExcerpt {
		return text
	}
	end := maxExcerpt
	for !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end] + "…"
}

// Audience returns a key that identifies a conversation, and is the same for all participants. It
// also returns the folded form of the user name by. It refuses a user who is not in the room.
func (f *FSM) Audience(conversation, by string) (key, user string, refusal parley.Result) {
	name, rep := foldConversation(conversation)
	if rep.code == parley.CodeOK {
		user, _, rep = foldName(by, parley.CodeNoSuchUser)
	}
	if rep.code != parley.CodeOK {
		return "", "", rep.result()
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	switch {
	case st.directory.get(user) == nil:
		return "", "", parley.Refusal(NoSuchUser(by))
	case st.directory.get(name) == nil:
		return "", "", parley.Refusal(NoSuchUser(conversation))
	case !isRoom(name):
		return dmName(min(name, user), max(name, user)), user, parley.Result{}
	case st.rooms[name].members[user].role < parley.RoomMember:
		return "", "", reply{code: parley.CodePermissionDenied, reason: reasonNoMember}.result()
	}
	return name, user, parley.Result{}
}

// MaySend returns the refusal that a message would get because its recipient does not exist or
// its sender may not write in the room, or CodeOK. The caller must have authenticated the sender.
func (f *FSM) MaySend(q parley.MaySend) parley.Result {
	to, rep := foldConversation(q.To)
	if rep.code != parley.CodeOK {
		return rep.result()
	}
	from, _, _ := foldName(q.From, parley.CodeNoSuchUser) // an invalid name folds to "", which is not a member of any room
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.st.directory.get(to) == nil {
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	if r := f.st.rooms[to]; r != nil {
		return r.checkCanSend(r.members[from], false).result()
	}
	return parley.Result{}
}

// MailboxesOf returns the mailboxes whose watches follow a conversation: the room, or both users
// of a direct conversation. key must come from Audience.
func MailboxesOf(key string) []string {
	if one, other, isDM := splitDMName(key); isDM {
		return []string{one, other}
	}
	return []string{key}
}

// DisplayNames returns the display names for the folded names of users. It skips unknown users.
func (f *FSM) DisplayNames(keys []string) (names []string) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, key := range keys {
		if box := f.st.directory.get(key); box != nil {
			_, displayName := f.st.directory.names(box)
			names = append(names, displayName)
		}
	}
	return names
}
