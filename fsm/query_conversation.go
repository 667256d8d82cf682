package fsm

import (
	"cmp"
	"slices"
	"unicode/utf8"

	"github.com/parley-chat/parley"
)

// mailboxOf returns where a user finds the messages of a conversation, or nil.
func (st *state) mailboxOf(user, conversation string) *mailbox {
	if !isRoom(conversation) {
		return st.directory.get(dmName(user, conversation))
	}
	if r := st.rooms[conversation]; r == nil || r.members[user].role < parley.RoomMember {
		return nil
	}
	return st.directory.get(conversation)
}

// displayNameLen returns the name of a conversation as created. A talk can be with a user who was deleted.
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
	pageConversations = 50
	maxUnreadCount    = 100 // then a count says no more
	maxExcerpt        = 200 // bytes of the last message's text
)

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
		conversation string // its folded name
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
				all = append(all, found{conversation: name, last: st.lastPosition(st.directory.get(name)), read: max(m.read, m.since)})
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
		out := parley.Conversation{Name: c.displayName, ReadUpTo: parley.MessageID(c.read &^ copyMask), Active: parley.MessageID(c.last &^ copyMask)}
		page := f.lastMessages(c.conversation, user, c.unread)
		if !page.Code.IsAnswer() {
			return page
		}
		out.Unread, out.Mentioned = countUnread(page.Messages, self, out.ReadUpTo)
		if n := len(page.Messages); n > 0 {
			out.Last = page.Messages[n-1]
			out.Last.Body = excerpt(out.Last.Body)
		}
		r.Conversations = append(r.Conversations, out)
	}
	return r
}

// lastMessages returns the end of a conversation with so many unread messages and edits. Edits can fill a
// page, for example when alerts are resolved. They must not hide the unread messages before them.
func (f *FSM) lastMessages(conversation, user string, unread int) parley.Result {
	page := f.history(parley.History{Of: conversation, By: user, Limit: max(1, min(unread, maxUnreadCount)), AsSent: true})
	rest := unread - len(page.Messages)
	if rest <= 0 || !slices.ContainsFunc(page.Messages, func(m parley.Message) bool { return m.Attributes.Kind() == parley.KindEdit }) {
		return page
	}
	older := f.history(parley.History{Of: conversation, By: user, Limit: min(rest, maxUnreadCount), Before: page.Messages[0].ID})
	older.Messages = append(older.Messages, page.Messages...)
	return older
}

// countUnread returns how many of these messages are new for a user, and whether one of them calls the user.
func countUnread(messages []parley.Message, user string, read parley.MessageID) (n int, called bool) {
	calls := make(map[parley.MessageID]bool) // of each unread message
	for _, m := range messages {
		switch kind := m.Attributes.Kind(); {
		case m.ID <= read, kind == parley.KindReaction, kind == parley.KindConfirm, kind == parley.KindRedaction, kind == parley.KindRedacted:
		case kind == parley.KindEdit:
			id, _ := parley.ParseMessageID(m.Attributes.Get(parley.AttrRe))
			if _, unread := calls[id]; m.From != user && m.Body != "" && (unread || id > read || m.Attributes.Get(parley.AttrAgain) != "") {
				calls[id] = m.Attributes.Mentions(user)
			}
		case m.From != user:
			calls[m.ID] = m.Attributes.Mentions(user)
		case kind != parley.KindNotice: // a person who answers has read, but a person's script has not
			read = m.ID
			clear(calls)
		}
	}
	for _, c := range calls {
		called = called || c
	}
	return min(len(calls), maxUnreadCount), called
}

// excerpt returns the beginning of a text.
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

// Audience returns the key of a conversation, which is the same for all who take part, and the
// folded name of the user by. It refuses users who take no part.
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
	case st.directory.get(name) == nil || st.directory.get(user) == nil:
		return "", "", parley.Result{Code: parley.CodeNoSuchUser}
	case !isRoom(name):
		return dmName(min(name, user), max(name, user)), user, parley.Result{}
	case st.rooms[name].members[user].role < parley.RoomMember:
		return "", "", reply{code: parley.CodePermissionDenied, reason: reasonNoMember}.result()
	}
	return name, user, parley.Result{}
}

// MaySend answers a query. Package auth has checked that the client is the sender.
func (f *FSM) MaySend(q parley.MaySend) parley.Result {
	to, rep := foldConversation(q.To)
	if rep.code != parley.CodeOK {
		return rep.result()
	}
	from, _, _ := foldName(q.From, parley.CodeNoSuchUser) // "" is in no room
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.st.directory.get(to) == nil {
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	if r := f.st.rooms[to]; r != nil {
		return r.speak(r.members[from], false).result()
	}
	return parley.Result{}
}

// MailboxesOf returns the mailboxes whose watches are those of a conversation. The key is one that
// Audience has returned.
func MailboxesOf(key string) []string {
	if one, other, isTalk := splitDMName(key); isTalk {
		return []string{one, other}
	}
	return []string{key}
}

// DisplayNames returns the names of users as created.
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
