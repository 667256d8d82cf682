package fsm

import (
	"cmp"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/strutil"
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

// readMarker returns the position up to which a user has read a conversation, whose mailbox is box.
// Unread counts and notifications both go by it, and by nothing else. What a room had before the
// user joined counts as read.
func (st *state) readMarker(user, conversation string, box *mailbox) uint64 {
	if r := st.rooms[conversation]; r != nil {
		m := r.members[user]
		return max(m.read, m.since)
	}
	return box.readMarker
}

// activity is a conversation of a user, with the position of its newest entry.
type activity struct {
	conversation string // folded name of the room or the peer
	active       uint64
}

// conversations returns one page of a user's rooms and DM histories, most recently active first,
// each with its unread count and last message.
func (f *FSM) conversations(q parley.Conversations) parley.Result {
	user, _, rep := foldName(q.User, parley.CodeNoSuchUser)
	if rep.code != parley.CodeOK {
		return rep.result()
	}
	limit := pageConversations
	if q.Limit > 0 {
		limit = min(q.Limit, limit)
	}
	all, refusal := f.activities(user)
	if refusal.Code != parley.CodeOK {
		return refusal
	}
	all = slices.DeleteFunc(all, func(a activity) bool { return q.Before != 0 && a.active >= uint64(q.Before) })
	slices.SortFunc(all, func(a, b activity) int { return cmp.Compare(b.active, a.active) })
	r := parley.Result{More: len(all) > limit}
	for _, a := range all[:min(len(all), limit)] {
		// Each conversation takes the lock anew, so that commands never wait for the whole page.
		o := overview{activity: a, user: user}
		one := f.query(o.collect, o.read)
		if one.Code != parley.CodeOK {
			return one
		}
		r.Conversations = append(r.Conversations, one.Conversations...)
	}
	return r
}

// activities returns all conversations of a user.
func (f *FSM) activities(user string) (all []activity, refusal parley.Result) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	if err := f.usable(); err != nil {
		return nil, parley.Result{Code: parley.CodeShuttingDown, Detail: err.Error()}
	}
	if st.directory.get(user) == nil {
		return nil, parley.Result{Code: parley.CodeNoSuchUser}
	}
	for _, name := range slices.Concat(st.joined[user], st.dmPeers[user]) {
		if box := st.mailboxOf(user, name); box != nil {
			all = append(all, activity{name, st.lastPosition(box) &^ copyMask})
		}
	}
	return all, parley.Result{}
}

// overview builds one parley.Conversation, in the two phases of a query. It leaves out messages
// after its activity, so that a watch which begins there does not count them a second time.
type overview struct {
	activity
	user string

	found  *parley.Conversation // nil if the user has lost the conversation meanwhile
	last   page                 // the newest text, with its newest edit
	newest page                 // the newest entry of any kind
}

func (o *overview) collect(st *state) {
	box := st.mailboxOf(o.user, o.conversation)
	if box == nil {
		return
	}
	read := st.readMarker(o.user, o.conversation, box)
	view := unreadView{
		directory: st.directory,
		box:       box,
		index:     st.unreadIndexes[box.incarnation],
		reader:    st.directory.userID(o.user),
		isDM:      !isRoom(o.conversation),
		start:     st.directory.countUpTo(box, read),
		end:       st.directory.countUpTo(box, o.active),
	}
	o.found = &parley.Conversation{
		Name:     st.displayName(o.user, o.conversation),
		Active:   parley.MessageID(o.active),
		ReadUpTo: parley.MessageID(read &^ copyMask),
	}
	if o.conversation != o.user { // all messages to oneself are one's own
		o.found.Unread = view.count()
		o.found.FirstMention = view.firstMention()
		o.found.Mentioned = o.found.FirstMention != 0
		if o.found.Mentioned { // an edit may have added the mention to a message that was read
			o.found.Unread = max(o.found.Unread, 1)
		}
	}
	last := view.lastText() &^ copyMask
	if last != 0 {
		o.last.limit = 1
		o.last.collectHistory(st, o.conversation, o.user, last+1, false)
	}
	if last != o.active {
		o.newest.limit = 1
		o.newest.collectHistory(st, o.conversation, o.user, o.active+1, true)
	}
}

func (o *overview) read(tx *bbolt.Tx) (parley.Result, error) {
	if o.found == nil {
		return parley.Result{}, nil
	}
	last, err := o.last.read(tx)
	if err != nil {
		return parley.Result{}, err
	}
	newest, err := o.newest.read(tx)
	if err != nil {
		return parley.Result{}, err
	}
	if len(last.Messages) > 0 {
		o.found.Last = preview(last.Messages[0])
		o.found.ActiveTime = o.found.Last.Time
	}
	if len(newest.Messages) > 0 {
		o.found.ActiveTime = newest.Messages[0].Time
	}
	return parley.Result{Conversations: []parley.Conversation{*o.found}}, nil
}

// preview shortens a message for a list of conversations.
func preview(m parley.Message) parley.Message {
	m.Body = excerpt(m.Body)
	// With up to 4 KiB of IRC tags each, senders could make the list too large for a frame.
	m.Attributes = m.Attributes.With(map[string]string{parley.AttrTags: ""})
	return m
}

// excerpt truncates a text to maxExcerpt bytes at a character boundary, and adds an ellipsis if
// it was longer.
func excerpt(text string) string {
	if len(text) <= maxExcerpt {
		return text
	}
	return strutil.Truncate(text, maxExcerpt) + "…"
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
		return "", "", refusedNotAMember.result()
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
