package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/disk"
)

// The maximum size of a page of messages or names, so that every result fits a frame.
const (
	pageMessages = 256
	pageBytes    = 64 << 10
)

// begin begins a read transaction on the checkpoint. look is called with the state of the
// same moment, and copies what it needs. It may keep the older delta.
func (f *FSM) begin(look func(*state)) (tx *bbolt.Tx, err error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if err := f.usable(); err != nil {
		return nil, err
	}
	err = disk.CatchPanic(func() error {
		tx, err = f.st.db.Begin(false)
		return err
	})
	if err == nil {
		look(f.st)
	}
	return tx, err
}

// query answers a query: look copies from memory, then read reads the checkpoint without
// the lock. A storage error is fatal.
func (f *FSM) query(look func(*state), read func(*bbolt.Tx) (parley.Result, error)) (r parley.Result) {
	tx, err := f.begin(look)
	if err == nil {
		err = disk.CatchPanic(func() error {
			defer tx.Rollback()
			r, err = read(tx)
			return err
		})
	}
	if err != nil {
		f.fail(err) // no effect if the FSM has failed before
		return parley.Result{Code: parley.CodeShuttingDown, Detail: err.Error()}
	}
	return r
}

// Get answers a query about the state. The caller has checked that the client may see the answer.
func (f *FSM) Get(q parley.Query) (parley.Result, error) {
	var r parley.Result
	about := "" // the user or the room
	switch q := q.(type) {
	case parley.OpenSession:
		r.Session = parley.NewSessionID(f.Applied())
	case parley.GetPolicy:
		policy := f.Policy()
		r.Policy, r.MaxBody = &policy, f.Limits().BodyBytes
	case parley.Users:
		r = f.listUsers(q)
	case parley.Rooms:
		r = f.listRooms(q)
	case parley.Invites:
		r = f.listInvites(q)
	case parley.Tokens:
		r, about = f.listTokens(q), cmp.Or(q.Room, q.User)
	case parley.ShowRoom:
		r, about = f.showRoom(q), q.Name
	case parley.Inbox:
		r, about = f.inbox(q), q.User
	case parley.Conversations:
		r, about = f.conversations(q), q.User
	case parley.History:
		r, about = f.history(q), q.Of
	case parley.GetProfile:
		r, about = f.getProfile(q), q.User
	case parley.Search:
		r, about = f.search(q, searchTime), q.In
	case parley.MaySend:
		r, about = f.MaySend(q), q.To
	default:
		return r, parley.Errorf(parley.CodeUnsupported, "query %T", q)
	}
	if !r.Code.IsAnswer() {
		return parley.Result{}, r.Err()
	}
	if r.Code == parley.CodeNoSuchUser && r.Detail == "" {
		r = parley.Refusal(NoSuchUser(about))
	}
	return r, nil
}

// inbox answers a query. As in all these methods, a code from 100 on means that there is no answer.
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

// Watched returns what a watch of a user shows after a message: unread mail, and what was said
// in the user's rooms, in the order of the log. If there is no more, Last is the position up to
// which the watch is complete. What was read elsewhere or sent up to the position began is left out: a
// watch from the start began there. limit is the maximum number of messages; 0 means that of the service.
func (f *FSM) Watched(user string, after, began parley.MessageID, limit int) parley.Result {
	name, _, rep := foldName(user, parley.CodeNoSuchUser)
	if rep.code != parley.CodeOK {
		return rep.result()
	}
	m := page{after: after, began: began, limit: min(cmp.Or(limit, pageMessages), pageMessages)}
	return f.query(func(st *state) {
		if m.collectInbox(st, name); m.result.Code == parley.CodeOK {
			m.collectConversations(st, name)
			m.result.Last = parley.MessageID(st.nextPosition() - 1)
		}
	}, m.read)
}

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

// mailbox is one page of a mailbox, or of the conversations of a user.
type page struct {
	after parley.MessageID
	began parley.MessageID // see Watched
	limit int

	result      parley.Result // without messages
	available   int           // messages after the beginning of the page
	items       []pageItem    // sorted by position
	cutoff      uint64        // if it is not 0, the page has enough messages up to this position
	newestFirst bool          // the page begins with the newest message, which must fit
	older       *delta
	now         int64
}

// pageItem is a message of a page.
type pageItem struct {
	pos      uint64
	to       string    // the name of the room, the recipient of a message that the reader has sent, or ""
	redacted bool      // taken back since the last checkpoint
	missing  bool      // the last message that the room has dropped
	recent   []byte    // a copy of the message, if it is in the active delta and fits the page
	edit     *pageItem // the newest one, if the page shows its text
}

// collectInbox copies from memory what the page needs.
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

// add adds the messages of a mailbox from number i up to number end, as far as they fit the page.
func (p *page) add(st *state, box *mailbox, i, end int, to string) {
	p.available += max(end-i, 0)
	for end = min(end, i+p.limit); i < end && p.push(pageItem{pos: st.directory.position(box, i), to: to}); i++ {
	}
}

// push adds a message to the page, or returns false if the page is full of older ones. A user can
// have 2,000 conversations, and nobody must wait for the lock while all their messages are sorted.
func (p *page) push(it pageItem) bool {
	if p.cutoff != 0 && it.pos > p.cutoff {
		return false
	}
	if p.items = append(p.items, it); len(p.items) > 8*p.limit {
		p.sort()
		p.cutoff = p.items[p.limit-1].pos
	}
	return true
}

// sort sorts the page by position, and keeps what fits it.
func (p *page) sort() {
	slices.SortFunc(p.items, func(a, b pageItem) int { return cmp.Compare(a.pos, b.pos) })
	p.items = p.items[:min(len(p.items), p.limit)]
}

// collectConversations merges what was said in the user's rooms into the page. A watch from the start
// leaves out what the user has shown elsewhere. A watch after a message has everything that
// came since then, also mail that another client has acknowledged, and what the user has sent.
func (p *page) collectConversations(st *state, user string) {
	mailOnly, u, after := p.available, st.directory.get(user), uint64(p.after)
	if after <= uint64(u.incarnation) { // clients use it as the ID before all messages of the user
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

// addRoom adds what was said in a room after a position. If the room has dropped some of it, a
// message says that something is missing.
func (p *page) addRoom(st *state, room *mailbox, after uint64) {
	_, displayName := st.directory.names(room)
	if room.lastDropped > after {
		p.push(pageItem{pos: room.lastDropped, to: displayName, missing: true})
		p.available++
	}
	p.add(st, room, st.directory.countUpTo(room, after), int(room.count()), displayName)
}

// addDM adds the messages of a talk that the mailbox does not have: those that its user has
// sent, and those that were acknowledged.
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
		if found++; !p.push(it) {
			return
		}
	}
}

// collectHistory copies from memory what a page of a room's history needs, or of a talk's.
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
		p.result = reply{code: parley.CodePermissionDenied, reason: reasonNoMember}.result()
		return
	}
	_, to = st.directory.names(box)
	p.result.Names = []string{st.displayName(reader, name)}
	i, end := st.directory.countUpTo(box, uint64(p.after)), int(box.count())
	if before != 0 {
		end = max(i, st.directory.countUpTo(box, before-1))
	}
	var l editIndex // without links, edits are messages like all others
	if !asSent {
		l = st.editIndexes[box.incarnation]
	}
	i, end = i-l.editsAmongFirst(box, i), end-l.editsAmongFirst(box, end)
	if p.after == 0 { // the last ones
		i = max(i, end-p.limit)
	}
	for p.available = end - i; i < end && len(p.items) < p.limit; i++ {
		it := pageItem{pos: st.directory.position(box, l.indexOfNonEdit(box, i)), to: to}
		if newest := l.newest(it.pos); newest != it.pos {
			it.edit = &pageItem{pos: newest}
		}
		p.items = append(p.items, it)
	}
	if p.newestFirst = p.after == 0; p.newestFirst {
		slices.Reverse(p.items)
	}
	if !isRoom(name) {
		p.setRecipients(st, reader)
	}
	p.copyRecent(st)
}

// setRecipients sets the recipient of the messages that the reader of a talk has received.
func (p *page) setRecipients(st *state, reader string) {
	_, displayName := st.directory.names(st.directory.get(reader))
	for i := range p.items {
		if p.items[i].pos&copyMask == copyReceived {
			p.items[i].to = displayName
		}
	}
}

// copyRecent copies the messages of the page that are in the active delta, as far as they fit.
func (p *page) copyRecent(st *state) {
	p.older, p.now = st.older, st.now
	var copied []byte
	for i := range p.items {
		fits := len(copied) <= pageBytes+2*pageMessages*(4+maxHeaderLen)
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

// read makes the result.
func (p *page) read(tx *bbolt.Tx) (parley.Result, error) {
	r := p.result
	size := 0
	mail := tx.Bucket(bucketMail.name).Cursor()
	for i, it := range p.items {
		if size > pageBytes { // of the first message alone; copyRecent may have copied no other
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
		if size += len(msg.text) + len(edit.text); size > pageBytes && i > 0 {
			break
		}
		r.Messages = append(r.Messages, msg.public(it.pos))
		r.Messages[i].To = it.to
		if it.edit != nil && !msg.redacted {
			r.Messages[i] = edited(r.Messages[i], edit.public(it.edit.pos))
		}
		if it.missing {
			r.Messages[i].Attributes = parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindMissing})
		}
	}
	if r.More = len(r.Messages) < p.available; p.newestFirst {
		slices.Reverse(r.Messages)
		r.More = false // there is nothing after the last one
	}
	return r, nil
}

// message returns a message of the page.
func (p *page) message(mail *bbolt.Cursor, it *pageItem) (msg message, err error) {
	var text []byte
	switch {
	case it.missing:
		return message{messageHeader: messageHeader{time: p.now}}, nil
	case it.recent != nil:
		msg.messageHeader, text, err = openRecent(it.recent)
	case it.pos >= p.older.from:
		msg.messageHeader, text, err = openRecent(p.older.mail.find(it.pos)) // needs no lock, because older deltas do not change
	default:
		msg.messageHeader, text, err = txMessage(mail, it.pos)
	}
	msg.redacted = msg.redacted || it.redacted
	msg.text = string(text)
	return msg, err
}

// txMessage reads a message from the checkpoint. The text is valid until the transaction
// ends.
func txMessage(mail *bbolt.Cursor, pos uint64) (h messageHeader, text []byte, err error) {
	var buf [8]byte
	key := mailKey(buf[:0], pos)
	k, value := mail.Seek(key)
	if string(k) != string(key) {
		return messageHeader{}, nil, damaged("bucket mail, key %x: the message is missing", key)
	}
	return openMessage(key, value)
}

// openMessage checks and decodes a record of bucketMail.
func openMessage(key, value []byte) (h messageHeader, text []byte, err error) {
	payload, err := bucketMail.open(key, value)
	if err != nil {
		return messageHeader{}, nil, err
	}
	h, text, ok := readHeader(payload)
	if !ok {
		return messageHeader{}, nil, bucketMail.malformed(key)
	}
	return h, text, nil
}
