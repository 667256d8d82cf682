package fsm

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// A conversation is a room, or the talk of two people.

// foldConversation returns the folded name of a room or a user.
func foldConversation(s string) (string, reply) {
	key, _, rep := folded(parley.CodeNoSuchUser, s, name.Parse)
	return key, rep
}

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

// displayName returns the name of a conversation as created. A talk can be with a user who was deleted.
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

// mark moves a read marker forward. A room's is in the member, a talk's in its mailbox.
func mark(st *state, o *op) reply {
	box, upTo := st.mailboxOf(o.name, o.conversation), min(uint64(o.id), o.pos)
	switch {
	case box == nil && isRoom(o.conversation):
		return reply{code: parley.CodePermissionDenied, reason: reasonNoMember}
	case box == nil: // the two have not talked yet
	case !isRoom(o.conversation):
		if upTo > box.mark {
			box.mark = upTo
			st.active.change(st.directory, box)
		}
	default:
		r := st.rooms[o.conversation]
		if m := r.members[o.name]; upTo > m.read {
			m.read = upTo
			st.storeMember(strings.Clone(o.conversation), r, strings.Clone(o.name), m)
		}
	}
	return reply{}
}

// attributes returns the attributes of a message that is sent.
func (o *op) attributes() parley.Attributes { return parley.Attributes(o.text[o.from : o.from+o.attr]) }

// said returns the body of a message that is applied.
func (o *op) said() string { return o.text[o.from+o.attr:] }

// setAttributes changes attributes of a message that is applied.
func (o *op) setAttributes(changes map[string]string) {
	a := string(o.attributes().With(changes))
	o.text, o.attr = o.text[:o.from]+a+o.said(), len(a)
}

// redacts returns whether a message takes another one back.
func (o *op) redacts() bool { return o.attributes().Kind() == parley.KindRedaction }

// findSubject returns the message that o edits or takes back, as the sender of o keeps it. pos is 0 if
// there is none. Redactions cannot be taken back, because they would fill a full disk. Nor can confirmations, because
// others rely on them.
func (st *state) findSubject(o *op) (box *mailbox, pos uint64, m parley.Message) {
	id, _ := parley.ParseMessageID(o.attributes().Get(parley.AttrRe))
	if box = st.mailboxOf(o.speaker(), o.name); isRoom(o.as.name) {
		box = st.directory.get(o.name)
	}
	if box == nil {
		return nil, 0, m
	}
	i := st.directory.upTo(box, uint64(id)) - 1
	if i < 0 || st.directory.position(box, i)&^copies != uint64(id) {
		return nil, 0, m
	}
	pos = st.directory.position(box, i)
	switch m = st.publicAt(pos); m.Attributes.Kind() {
	case parley.KindRedacted, parley.KindRedaction, parley.KindConfirm:
		return nil, 0, m
	case parley.KindEdit: // it is taken back with its message, or alone if it has outlived that
		if !o.redacts() || m.Body == "" || st.directory.upTo(box, st.message(pos, nil).edits) > 0 {
			return nil, 0, m
		}
	}
	return box, pos, m
}

// isAuthor returns whether the sender of o has sent m. An earlier user of that name is somebody else, and
// so is another webhook of the room.
func (st *state) isAuthor(o *op, m parley.Message) bool {
	return m.From == o.text[:o.from] && uint64(m.ID) > uint64(st.directory.get(o.speaker()).incarnation) &&
		m.Attributes.Get(parley.AttrHook) == o.attributes().Get(parley.AttrHook)
}

// findRedacted returns the ID of the message that o takes back, or 0 if o is no redaction.
// The sender of a message may take it back, and a moderator of the room.
func findRedacted(st *state, o *op) (id uint64, refusal reply) {
	if !o.redacts() {
		return 0, reply{}
	}
	_, pos, m := st.findSubject(o)
	if pos == 0 {
		return 0, reply{code: parley.CodeBadRequest, reason: reasonNoMessage}
	}
	if r := st.rooms[o.name]; !st.isAuthor(o, m) && (r == nil || r.members[o.speaker()].role < parley.RoomModerator) {
		return 0, reply{code: parley.CodePermissionDenied, reason: reasonNotSender}
	}
	return uint64(m.ID), reply{}
}

// redact takes a message back that findRedacted has found. Everybody who keeps it loses its text, and
// those of its edits.
func (st *state) redact(o *op, id uint64) {
	by := o.speaker()
	versions := append([]link{{pos: id}}, st.links[st.mailboxOf(by, o.name).incarnation].editsOf(id)...)
	for copy, name := range [...]string{0: o.name, copyReceived: dmName(o.name, by), copySent: dmName(by, o.name)} {
		for _, v := range versions {
			pos := v.pos&^copies | uint64(copy)
			if box := st.directory.get(name); box != nil && st.directory.has(box, pos) {
				st.redactAt(pos)
			}
		}
	}
}

// redactAt takes one copy of a message back. The next checkpoint overwrites its text.
func (st *state) redactAt(pos uint64) {
	st.closeUrgent(parley.MessageID(pos &^ copies))
	st.dropFile(pos)
	if !st.redacted[pos] {
		st.redacted[pos] = true
		st.active.redacted = append(st.active.redacted, pos)
	}
}

const (
	pageConversations = 50
	mostUnread        = 100 // then a count says no more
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
				all = append(all, found{conversation: name, last: st.lastIn(st.directory.get(name)), read: max(m.read, m.since)})
			}
		}
		for _, name := range st.dmPeers[user] {
			box := st.directory.get(dmName(user, name))
			all = append(all, found{conversation: name, last: st.lastIn(box), read: box.mark})
		}
		all = slices.DeleteFunc(all, func(c found) bool { return q.Before != 0 && c.last&^copies >= uint64(q.Before) })
		slices.SortFunc(all, func(a, b found) int { return cmp.Compare(b.last, a.last) })
		for i := range all[:min(len(all), limit)] {
			box := st.mailboxOf(user, all[i].conversation)
			all[i].displayName = st.displayName(user, all[i].conversation)
			all[i].unread = int(box.unread()) - st.directory.upTo(box, all[i].read)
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
		out := parley.Conversation{Name: c.displayName, ReadUpTo: parley.MessageID(c.read &^ copies), Active: parley.MessageID(c.last &^ copies)}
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
	page := f.history(parley.History{Of: conversation, By: user, Limit: max(1, min(unread, mostUnread)), AsSent: true})
	rest := unread - len(page.Messages)
	if rest <= 0 || !slices.ContainsFunc(page.Messages, func(m parley.Message) bool { return m.Attributes.Kind() == parley.KindEdit }) {
		return page
	}
	older := f.history(parley.History{Of: conversation, By: user, Limit: min(rest, mostUnread), Before: page.Messages[0].ID})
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
	return min(len(calls), mostUnread), called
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
