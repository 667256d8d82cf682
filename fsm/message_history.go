package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
)

// inbox returns one page of the unacknowledged messages in a user's mailbox.
func (f *FSM) inbox(q parley.Inbox) parley.Result {
	name, _, rep := foldName(q.User, parley.CodeNoSuchUser)
	if rep.code != parley.CodeOK {
		return rep.result()
	}
	m := page{after: q.After, limit: pageMessages}
	switch {
	case q.Limit < 0:
		m.limit = 0
	case q.Limit > 0:
		m.limit = min(q.Limit, pageMessages)
	}
	return f.query(func(st *state) { m.collectInbox(st, name) }, m.read)
}

// Watched returns the next page of a user's watch after a message ID: direct messages and the
// messages of the user's rooms, merged in log order. If there are no more, Result.Last is the
// position up to which the watch is complete.
//
// began is the position at which the watch was opened, if it was opened without a message ID.
// Direct messages up to there are left out if the user sent them or acknowledged them elsewhere.
// limit is the maximum number of messages, and 0 selects the default. If events is not nil, the page
// also has the user's events, which do not count against limit.
func (f *FSM) Watched(user string, after, began parley.MessageID, limit int, events *EventCursor) parley.Result {
	name, _, rep := foldName(user, parley.CodeNoSuchUser)
	if rep.code != parley.CodeOK {
		return rep.result()
	}
	m := page{after: after, began: began, limit: min(cmp.Or(limit, pageMessages), pageMessages)}
	r := f.query(func(st *state) {
		m.collectInbox(st, name)
		if m.result.Code != parley.CodeOK {
			return
		}
		m.collectConversations(st, name)
		m.result.Last = parley.MessageID(st.nextPosition() - 1)
		if events != nil {
			m.collectEvents(st, name, events)
		}
	}, m.read)
	m.mergeEvents(&r)
	return r
}

// history returns one page of the history of a room, or of the reader's direct messages with a peer.
func (f *FSM) history(q parley.History) parley.Result {
	name, refusal := foldConversation(q.Of)
	reader, _, rep := foldName(q.By, parley.CodeNoSuchUser)
	if refusal.code != parley.CodeOK || rep.code != parley.CodeOK {
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	m := page{after: q.After, limit: pageMessages}
	if q.Limit > 0 {
		m.limit = min(q.Limit, pageMessages)
	}
	return f.query(func(st *state) { m.collectHistory(st, name, reader, uint64(q.Before), q.AsSent) }, m.read)
}

// page builds one page of messages for a query. Its collect methods select the messages under the
// state's lock. Then read loads their contents without it.
type page struct {
	after parley.MessageID // the page begins after this message
	began parley.MessageID // a watch leaves out the DM histories up to this position
	limit int              // maximum number of messages

	result      parley.Result // the answer so far, without its messages
	available   int           // number of matching messages, including those that do not fit
	items       []pageItem    // the selected messages, sorted by position
	cutoff      uint64        // if not 0, the page is already full with messages up to this position
	newestFirst bool          // items is reversed, so that the size limit cuts off the oldest messages
	older       *delta        // the state's older delta, which can be read without the lock
	now         int64         // the state's clock, used as the time of a "messages are missing" notice

	events []parley.Message // the selected events of a watch, unsorted
}

// pageItem is a message that was selected for a page, but not loaded yet.
type pageItem struct {
	pos      uint64
	to       string     // the value for Message.To: a room, the recipient of a direct message, or ""
	redacted *redaction // a redaction that the stored copy may not show yet, or nil
	missing  bool       // placeholder for messages that the room dropped before the reader saw them
	recent   []byte     // a copy of the encoded message, if it is in the active delta and fits the page
	edit     *pageItem  // the message's newest edit, if the page shows edited texts
}

// collectInbox selects the messages after p.after in a user's own mailbox.
func (p *page) collectInbox(st *state, name string) {
	box := st.directory.get(name)
	switch {
	case uint64(p.after) >= st.nextPosition():
		p.result = parley.Result{
			Code:   parley.CodeBadRequest,
			Reason: parley.ReasonForeignMessageID,
			Detail: fmt.Sprintf("message ID %v is of another cluster, because this one has no ID as great as that", p.after),
		}
		return
	case box == nil, p.after != 0 && p.after < parley.MessageID(box.incarnation):
		p.result.Code = parley.CodeNoSuchUser
		return
	}
	unread := int(box.count())
	p.result = parley.Result{Incarnation: box.incarnation, Last: parley.MessageID(st.nextPosition() - 1), Unread: box.count()}
	if unread > 0 {
		p.result.Last = parley.MessageID(st.directory.position(box, unread-1))
	}
	p.add(st, box, st.directory.countUpTo(box, uint64(p.after)), unread, "")
	p.copyRecent(st)
}

// add selects the messages with indexes in [i, end) of a mailbox, as far as they fit the page.
func (p *page) add(st *state, box *mailbox, i, end int, to string) {
	p.available += max(end-i, 0)
	end = min(end, i+p.limit)
	for ; i < end; i++ {
		if !p.push(pageItem{pos: st.directory.position(box, i), to: to}) {
			return
		}
	}
}

// push adds a message to the page, or returns false if the page is already full of older ones. It
// prunes the selection as it grows: a user can have 2,000 conversations, and sorting all their
// messages would hold the lock for too long.
func (p *page) push(it pageItem) bool {
	if p.cutoff != 0 && it.pos > p.cutoff {
		return false
	}
	p.items = append(p.items, it)
	if len(p.items) > 8*p.limit {
		p.sort()
		p.cutoff = p.items[p.limit-1].pos
	}
	return true
}

// sort orders the selected messages by position, and discards those beyond the page's limit.
func (p *page) sort() {
	slices.SortFunc(p.items, func(a, b pageItem) int { return cmp.Compare(a.pos, b.pos) })
	p.items = p.items[:min(len(p.items), p.limit)]
}

// collectConversations merges a user's rooms and DM histories into a page of a watch. A new watch
// gets only the room messages that the user has not acknowledged. A watch that resumes after a
// message gets everything since then, including direct messages that the user has sent or that
// another client has acknowledged.
func (p *page) collectConversations(st *state, user string) {
	mailOnly := p.available
	u := st.directory.get(user)
	after := uint64(p.after)
	if after <= uint64(u.incarnation) { // clients use the incarnation as the ID before the user's first message
		after = u.roomsAckedUpTo
	} else {
		firstUnread := st.nextPosition()
		if u.count() > 0 {
			firstUnread = st.directory.position(u, 0)
		}
		for _, other := range st.dmPeers[user] {
			p.addDM(st, st.directory.get(dmName(user, other)), firstUnread)
		}
	}
	for _, name := range st.joined[user] {
		if member := st.rooms[name].members[user]; member.role >= parley.RoomMember {
			p.addRoom(st, st.directory.get(name), max(after, member.since))
		}
	}
	if p.available > mailOnly {
		p.sort()
		p.copyRecent(st)
	}
}

// addRoom selects a room's messages after a position. If the room has already dropped some of
// them, it first adds a notice that messages are missing.
func (p *page) addRoom(st *state, room *mailbox, after uint64) {
	_, displayName := st.directory.names(room)
	if room.lastDropped > after {
		p.push(pageItem{pos: room.lastDropped, to: displayName, missing: true})
		p.available++
	}
	p.add(st, room, st.directory.countUpTo(room, after), int(room.count()), displayName)
}

// addDM selects the messages of a DM history that are not in its owner's mailbox: those that the
// owner sent, and those that were already acknowledged.
func (p *page) addDM(st *state, dm *mailbox, firstUnread uint64) {
	_, displayName := st.directory.names(dm)
	found := 0
	for i := st.directory.countUpTo(dm, uint64(max(p.after, p.began))); i < int(dm.count()) && found <= p.limit; i++ {
		it := pageItem{pos: st.directory.position(dm, i)}
		if it.pos&copyMask == copySent {
			it.to = displayName
		} else if it.pos >= firstUnread {
			continue
		}
		p.available++
		found++
		if !p.push(it) {
			return
		}
	}
}

// collectHistory selects a page of the history of a room, or of the reader's direct messages with
// a peer. If asSent is true, edits are separate messages. Otherwise they replace the original text.
func (p *page) collectHistory(st *state, name, reader string, before uint64, asSent bool) {
	box, to := st.directory.get(name), ""
	switch r := st.rooms[name]; {
	case !isRoom(name):
		if box = st.directory.get(dmName(reader, name)); box == nil {
			if st.directory.get(name) == nil || st.directory.get(reader) == nil {
				p.result.Code = parley.CodeNoSuchUser
			} else {
				p.result.Names = []string{st.displayName(reader, name)}
			}
			return
		}
	case r == nil:
		p.result.Code = parley.CodeNoSuchUser
		return
	case r.members[reader].role < parley.RoomMember:
		p.result = refusedNotAMember.result()
		return
	}
	_, to = st.directory.names(box)
	p.result.Names = []string{st.displayName(reader, name)}
	i, end := st.directory.countUpTo(box, uint64(p.after)), int(box.count())
	if before != 0 {
		end = max(i, st.directory.countUpTo(box, before-1))
	}
	var l editIndex // an empty index treats edits as ordinary messages
	if !asSent {
		l = st.editIndexes[box.incarnation]
	}
	i, end = i-l.editsAmongFirst(box, i), end-l.editsAmongFirst(box, end)
	if p.after == 0 { // without a starting point, return the newest messages
		i = max(i, end-p.limit)
	}
	p.available = end - i
	for ; i < end && len(p.items) < p.limit; i++ {
		it := pageItem{pos: st.directory.position(box, l.indexOfNonEdit(box, i)), to: to}
		if newest := l.newest(it.pos); newest != it.pos {
			it.edit = &pageItem{pos: newest}
		}
		p.items = append(p.items, it)
	}
	p.newestFirst = p.after == 0
	if p.newestFirst {
		slices.Reverse(p.items)
	}
	if !isRoom(name) {
		p.setRecipients(st, reader)
	}
	p.copyRecent(st)
}

// setRecipients names the reader as the recipient of the received messages in a page of DM history.
func (p *page) setRecipients(st *state, reader string) {
	_, displayName := st.directory.names(st.directory.get(reader))
	for i := range p.items {
		if p.items[i].pos&copyMask == copyReceived {
			p.items[i].to = displayName
		}
	}
}

// copyRecent copies the selected messages that are in the active delta, which may change once the
// lock is released. It stops copying when the page's size limit is certainly exceeded.
func (p *page) copyRecent(st *state) {
	p.older, p.now = st.older, st.now
	var copied []byte
	for i := range p.items {
		fits := len(copied) <= pageBytes+2*pageMessages*(checkpoint.ChecksumLen+maxHeaderLen)
		for it := &p.items[i]; it != nil; it = it.edit {
			it.redacted = st.redacted[it.pos]
			if it.pos >= st.active.from && fits {
				from := len(copied)
				copied = append(copied, st.active.mail.find(it.pos)...)
				it.recent = copied[from:]
			}
		}
	}
}

// read loads the selected messages, up to the page's size limit, and returns the query's result.
func (p *page) read(tx *bbolt.Tx) (parley.Result, error) {
	r := p.result
	size := 0
	mail := checkpoint.Mail.Cursor(tx)
	for i, it := range p.items {
		if size > pageBytes { // the first message alone is over the limit, so copyRecent may have skipped the rest
			break
		}
		var edit message
		msg, err := p.message(mail, &it)
		if err == nil && it.edit != nil {
			edit, err = p.message(mail, it.edit)
		}
		if err != nil {
			return parley.Result{}, err
		}
		size += len(msg.text) + len(edit.text)
		if size > pageBytes && i > 0 {
			break
		}
		r.Messages = append(r.Messages, msg.public(it.pos))
		r.Messages[i].To = it.to
		if it.edit != nil && !msg.redacted {
			r.Messages[i] = withEdit(r.Messages[i], edit.public(it.edit.pos))
		}
		if it.missing {
			r.Messages[i].Attributes = parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindMissing})
		}
	}
	if p.newestFirst {
		slices.Reverse(r.Messages)
	}
	// A page that ends with the newest message has nothing after it.
	r.More = !p.newestFirst && len(r.Messages) < p.available
	return r, nil
}

// message loads a selected message from the page's own copy, the older delta or the checkpoint.
func (p *page) message(mail *bbolt.Cursor, it *pageItem) (msg message, err error) {
	var text []byte
	switch {
	case it.missing:
		return message{messageHeader: messageHeader{time: p.now}}, nil
	case it.recent != nil:
		msg.messageHeader, text, err = openRecent(it.recent)
	case it.pos >= p.older.from:
		// The older delta is immutable, so reading it needs no lock.
		msg.messageHeader, text, err = openRecent(p.older.mail.find(it.pos))
	default:
		msg.messageHeader, text, err = txMessage(mail, it.pos)
	}
	msg.applyRedaction(it.redacted)
	msg.text = string(text)
	return msg, err
}
