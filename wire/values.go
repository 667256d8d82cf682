package wire

import (
	"encoding/binary"
	"time"

	"github.com/parley-chat/parley"
)

// The numbers of the commands and queries in frames.
const (
	cmdCreateUser = 1
	cmdDeleteUser = 2
	cmdSend       = 3
	cmdAck        = 4
	cmdCreateRoom = 18
	cmdSetRoom    = 19
	cmdDeleteRoom = 20
	cmdSetRole    = 21
	cmdMark       = 22
	cmdSetProfile = 27

	queryUsers       = 1
	queryInbox       = 2
	queryStatus      = 3
	queryOpenSession = 7
	queryRooms       = 8
	queryShowRoom    = 9
	queryHistory     = 10

	queryConversations = 11
	queryPresence      = 12
	queryMaySend       = 13
	queryProfile       = 17
	querySearch        = 18
)

// The bits of the fields that a Result has. The fields follow in this order.
const (
	hasDetail = 1 << iota
	hasSession
	hasIncarnation
	hasMessage
	hasNames
	hasMore // without further bytes
	hasMessages
	hasUnread
	hasLast
	hasNodes
	hasPolicy
	hasTokens
	hasInvites
	hasTicket
	hasIndex
	hasRoom
	hasConversations
	hasActivity
	hasWriting
	hasProfile
	hasRooms
	hasMaxBody
	hasUnknown // this bit and all above it
)

// The minimum number of bytes for an item of a list.
const (
	minName    = 1
	minMessage = 7
	minNode    = 11
)

func appendRequest(b []byte, r *parley.Request) ([]byte, bool) {
	inSession := r.Session != parley.SessionID{} || r.Seq != 0 || r.Answered != 0
	if b = appendBool(b, inSession); inSession {
		b = append(b, r.Session[:]...)
		b = binary.AppendUvarint(binary.AppendUvarint(b, r.Seq), r.Answered)
	}
	if r.As != nil {
		b = appendActor(append(b, cmdAs), r.As)
	}
	switch c := r.Command.(type) {
	case parley.Send:
		b = appendRaw(appendRaw(appendRaw(append(b, cmdSend), c.From), c.To), c.Body)
		return appendRaw(b, string(c.Attributes)), true
	case parley.Ack:
		return appendBool(binary.AppendUvarint(appendRaw(append(b, cmdAck), c.User), uint64(c.UpTo)), c.Rooms), true
	case parley.CreateUser:
		if c.Password != "" || c.Invite != "" {
			return appendAccountCommand(b, c)
		}
		return appendRaw(append(b, cmdCreateUser), c.Name), true
	case parley.DeleteUser:
		return appendRaw(append(b, cmdDeleteUser), c.Name), true
	case parley.CreateRoom:
		return appendRoomSettings(appendRaw(appendRaw(append(b, cmdCreateRoom), c.Name), c.By), &c.Settings), true
	case parley.SetRoom:
		return appendRoomSettings(appendRaw(appendRaw(append(b, cmdSetRoom), c.Name), c.By), &c.Settings), true
	case parley.DeleteRoom:
		return appendRaw(appendRaw(append(b, cmdDeleteRoom), c.Name), c.By), true
	case parley.SetRole:
		b = appendRaw(appendRaw(appendRaw(append(b, cmdSetRole), c.Room), c.By), c.User)
		return append(b, byte(c.Role)), true
	case parley.SetProfile:
		return appendRaw(appendRaw(appendRaw(append(b, cmdSetProfile), c.User), c.Item), c.Value), true
	case parley.Mark:
		return binary.AppendUvarint(appendRaw(appendRaw(append(b, cmdMark), c.User), c.Conversation), uint64(c.UpTo)), true
	}
	return appendAccountCommand(b, r.Command)
}

func (d *fields) request(r *parley.Request) bool {
	*r = parley.Request{}
	if d.bool() {
		r.Session, r.Seq, r.Answered = d.session(), d.uvarint(), d.uvarint()
	}
	number := d.byte()
	if number == cmdAs {
		r.As = d.actor()
		number = d.byte()
	}
	switch number {
	case cmdSend:
		r.Command = d.send()
	case cmdAck:
		r.Command = parley.Ack{User: d.raw(), UpTo: d.messageID(), Rooms: d.bool()}
	case cmdCreateUser:
		r.Command = parley.CreateUser{Name: d.raw()}
	case cmdDeleteUser:
		r.Command = parley.DeleteUser{Name: d.raw()}
	case cmdCreateRoom:
		r.Command = parley.CreateRoom{Name: d.raw(), By: d.raw(), Settings: d.roomSettings()}
	case cmdSetRoom:
		r.Command = parley.SetRoom{Name: d.raw(), By: d.raw(), Settings: d.roomSettings()}
	case cmdDeleteRoom:
		r.Command = parley.DeleteRoom{Name: d.raw(), By: d.raw()}
	case cmdSetRole:
		r.Command = parley.SetRole{Room: d.raw(), By: d.raw(), User: d.raw(), Role: parley.RoomRole(d.byte())}
	case cmdSetProfile:
		r.Command = parley.SetProfile{User: d.raw(), Item: d.raw(), Value: d.raw()}
	case cmdMark:
		r.Command = parley.Mark{User: d.raw(), Conversation: d.raw(), UpTo: d.messageID()}
	default:
		return d.accountCommand(number, r)
	}
	return true
}

func (d *fields) session() (id parley.SessionID) {
	if len(d.b) < len(id) {
		d.fail("ends too early")
		return id
	}
	copy(id[:], d.b)
	d.b = d.b[len(id):]
	return id
}

// send reads the three strings of a Send. It needs only one allocation.
func (d *fields) send() parley.Send {
	all := d.b
	from, to, body := d.slice(), d.slice(), d.slice()
	if d.bad != "" {
		return parley.Send{}
	}
	s := string(all[:len(all)-len(d.b)])
	end := len(s) - len(body)
	c := parley.Send{Body: s[end:]}
	end -= uvarintLen(len(body))
	c.To = s[end-len(to) : end]
	end -= len(to) + uvarintLen(len(to))
	c.From = s[end-len(from) : end]
	c.Attributes = parley.Attributes(d.raw())
	return c
}

func uvarintLen(n int) int {
	l := 1
	for ; n >= 0x80; n >>= 7 {
		l++
	}
	return l
}

func appendQuery(b []byte, q parley.Query) ([]byte, bool) {
	switch q := q.(type) {
	case parley.Users:
		b = appendRaw(appendRaw(append(b, queryUsers), q.Pattern), q.After)
		return binary.AppendVarint(b, int64(q.Limit)), true
	case parley.Inbox:
		b = binary.AppendUvarint(appendRaw(append(b, queryInbox), q.User), uint64(q.After))
		return binary.AppendVarint(b, int64(q.Limit)), true
	case parley.Status:
		return appendBool(append(b, queryStatus), q.Activity), true
	case parley.OpenSession:
		return append(b, queryOpenSession), true
	case parley.Rooms:
		b = appendRaw(appendRaw(append(b, queryRooms), q.Pattern), q.After)
		return appendBool(appendRaw(binary.AppendVarint(b, int64(q.Limit)), q.By), q.Summaries), true
	case parley.ShowRoom:
		return appendRaw(appendRaw(append(b, queryShowRoom), q.Name), q.By), true
	case parley.History:
		b = appendRaw(appendRaw(append(b, queryHistory), q.Of), q.By)
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(q.Before)), uint64(q.After))
		return appendBool(binary.AppendVarint(b, int64(q.Limit)), q.AsSent), true
	case parley.Conversations:
		b = binary.AppendUvarint(appendRaw(append(b, queryConversations), q.User), uint64(q.Before))
		return binary.AppendVarint(b, int64(q.Limit)), true
	case parley.Presence:
		return appendBool(appendRaw(appendRaw(append(b, queryPresence), q.Conversation), q.By), q.Typing), true
	case parley.GetProfile:
		return appendRaw(append(b, queryProfile), q.User), true
	case parley.Search:
		return appendSearch(append(b, querySearch), &q), true
	case parley.MaySend:
		return appendRaw(appendRaw(append(b, queryMaySend), q.From), q.To), true
	case parley.GetPolicy:
		return append(b, queryPolicy), true
	case parley.Tokens:
		return appendRaw(appendRaw(append(b, queryTokens), q.User), q.Room), true
	case parley.Invites:
		return binary.AppendUvarint(append(b, queryInvites), uint64(q.After)), true
	}
	return b, false
}

func (d *fields) query() (parley.Query, bool) {
	switch d.byte() {
	case queryUsers:
		return parley.Users{Pattern: d.raw(), After: d.raw(), Limit: d.int()}, true
	case queryInbox:
		return parley.Inbox{User: d.raw(), After: d.messageID(), Limit: d.int()}, true
	case queryStatus:
		return parley.Status{Activity: d.bool()}, true
	case queryOpenSession:
		return parley.OpenSession{}, true
	case queryRooms:
		return parley.Rooms{Pattern: d.raw(), After: d.raw(), Limit: d.int(), By: d.raw(), Summaries: d.bool()}, true
	case queryShowRoom:
		return parley.ShowRoom{Name: d.raw(), By: d.raw()}, true
	case queryHistory:
		return parley.History{Of: d.raw(), By: d.raw(), Before: d.messageID(), After: d.messageID(), Limit: d.int(), AsSent: d.bool()}, true
	case queryConversations:
		return parley.Conversations{User: d.raw(), Before: d.messageID(), Limit: d.int()}, true
	case queryPresence:
		return parley.Presence{Conversation: d.raw(), By: d.raw(), Typing: d.bool()}, true
	case queryProfile:
		return parley.GetProfile{User: d.raw()}, true
	case querySearch:
		return d.search(), true
	case queryMaySend:
		return parley.MaySend{From: d.raw(), To: d.raw()}, true
	case queryPolicy:
		return parley.GetPolicy{}, true
	case queryTokens:
		return parley.Tokens{User: d.raw(), Room: d.raw()}, true
	case queryInvites:
		return parley.Invites{After: parley.TokenID(d.uvarint())}, true
	}
	return nil, false
}

// resultHas returns the bits of r.
func resultHas(r *parley.Result) uint64 {
	var has uint64
	set := func(bit uint64, on bool) {
		if on {
			has |= bit
		}
	}
	set(hasDetail, r.Detail != "")
	set(hasSession, r.Session != parley.SessionID{})
	set(hasIncarnation, r.Incarnation != 0)
	set(hasMessage, r.Message != 0)
	set(hasNames, len(r.Names) > 0)
	set(hasMore, r.More)
	set(hasMessages, len(r.Messages) > 0)
	set(hasUnread, r.Unread != 0)
	set(hasLast, r.Last != 0)
	set(hasNodes, len(r.Nodes) > 0)
	set(hasPolicy, r.Policy != nil)
	set(hasTokens, len(r.Tokens) > 0)
	set(hasInvites, len(r.Invites) > 0)
	set(hasTicket, r.Ticket != "")
	set(hasIndex, r.Index != 0)
	set(hasRoom, r.Room != nil)
	set(hasConversations, len(r.Conversations) > 0)
	set(hasActivity, r.Activity != nil)
	set(hasWriting, len(r.Typing) > 0)
	set(hasProfile, r.Profile != nil)
	set(hasRooms, len(r.Rooms) > 0)
	set(hasMaxBody, r.MaxBody != 0)
	return has
}

func appendResult(b []byte, r *parley.Result) []byte {
	has := resultHas(r)
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(r.Code)), has)
	if has&hasDetail != 0 {
		b = appendText(b, r.Detail)
	}
	if has&hasSession != 0 {
		b = append(b, r.Session[:]...)
	}
	if has&hasIncarnation != 0 {
		b = binary.AppendUvarint(b, uint64(r.Incarnation))
	}
	if has&hasMessage != 0 {
		b = binary.AppendUvarint(b, uint64(r.Message))
	}
	if has&hasNames != 0 {
		b = appendNames(b, r.Names)
	}
	if has&hasMessages != 0 {
		b = appendMessages(b, r.Messages)
	}
	if has&hasUnread != 0 {
		b = binary.AppendUvarint(b, r.Unread)
	}
	if has&hasLast != 0 {
		b = binary.AppendUvarint(b, uint64(r.Last))
	}
	if has&hasNodes != 0 {
		b = appendNodes(b, r.Nodes)
	}
	if has >= hasPolicy {
		b = appendAccountResult(b, has, r)
	}
	if has&hasIndex != 0 {
		b = binary.AppendUvarint(b, r.Index)
	}
	if has&hasRoom != 0 {
		b = appendRoom(b, r.Room)
	}
	if has&hasConversations != 0 {
		b = appendConversations(b, r.Conversations)
	}
	if has&hasActivity != 0 {
		b = appendActivity(b, r.Activity)
	}
	if has&hasWriting != 0 {
		b = appendNames(b, r.Typing)
	}
	if has&hasProfile != 0 {
		b = appendProfile(b, r.Profile)
	}
	if has&hasRooms != 0 {
		b = appendSummaries(b, r.Rooms)
	}
	if has&hasMaxBody != 0 {
		b = binary.AppendUvarint(b, r.MaxBody)
	}
	return b
}

func (d *fields) result(r *parley.Result) {
	r.Code = d.code()
	has := d.uvarint()
	if has >= hasUnknown {
		d.fail("a result with unknown fields")
	}
	if has&hasDetail != 0 {
		r.Detail = d.text()
	}
	if has&hasSession != 0 {
		r.Session = d.session()
	}
	if has&hasIncarnation != 0 {
		r.Incarnation = parley.Incarnation(d.uvarint())
	}
	if has&hasMessage != 0 {
		r.Message = d.messageID()
	}
	if has&hasNames != 0 {
		r.Names = d.names()
	}
	r.More = has&hasMore != 0
	if has&hasMessages != 0 {
		r.Messages = d.messages()
	}
	if has&hasUnread != 0 {
		r.Unread = d.uvarint()
	}
	if has&hasLast != 0 {
		r.Last = d.messageID()
	}
	if has&hasNodes != 0 {
		r.Nodes = d.nodes()
	}
	if has >= hasPolicy {
		d.accountResult(has, r)
	}
	if has&hasIndex != 0 {
		r.Index = d.uvarint()
	}
	if has&hasRoom != 0 {
		r.Room = d.room()
	}
	if has&hasConversations != 0 {
		r.Conversations = d.conversations()
	}
	if has&hasActivity != 0 {
		r.Activity = d.activity()
	}
	if has&hasWriting != 0 {
		r.Typing = d.names()
	}
	if has&hasProfile != 0 {
		r.Profile = d.profile()
	}
	if has&hasRooms != 0 {
		r.Rooms = d.summaries()
	}
	if has&hasMaxBody != 0 {
		r.MaxBody = d.uvarint()
	}
	if d.bad == "" && resultHas(r) != has {
		d.fail("a result with an empty field")
	}
}

func (d *fields) code() parley.Code {
	c := d.uvarint()
	if c > 0xFFFF {
		d.fail("a code beyond 65535")
	}
	return parley.Code(c)
}

func appendNames(b []byte, names []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(names)))
	for _, n := range names {
		b = appendText(b, n)
	}
	return b
}

func (d *fields) names() []string {
	n := d.count(minName)
	if n == 0 {
		return nil
	}
	names := make([]string, n)
	for i := range names {
		names[i] = d.text()
	}
	return names
}

func appendMessages(b []byte, ms []parley.Message) []byte {
	b = binary.AppendUvarint(b, uint64(len(ms)))
	for i := range ms {
		m := &ms[i]
		b = appendTime(binary.AppendUvarint(binary.AppendUvarint(b, uint64(m.ID)), m.Number), m.Time)
		b = appendText(appendText(appendText(appendText(b, m.To), m.From), m.Body), string(m.Attributes))
	}
	return b
}

func (d *fields) messages() []parley.Message {
	n := d.count(minMessage)
	if n == 0 {
		return nil
	}
	ms := make([]parley.Message, n)
	all := string(d.b) // one allocation for the texts of all messages
	text := func() string {
		n := len(d.valid(d.slice()))
		end := len(all) - len(d.b)
		return all[end-n : end]
	}
	for i := range ms {
		m := &ms[i]
		m.ID, m.Number, m.Time = d.messageID(), d.uvarint(), d.time()
		m.To, m.From, m.Body, m.Attributes = text(), text(), text(), parley.Attributes(text())
	}
	if d.bad != "" {
		return nil
	}
	return ms
}

func appendNodes(b []byte, ms []parley.Node) []byte {
	b = binary.AppendUvarint(b, uint64(len(ms)))
	for i := range ms {
		m := &ms[i]
		for _, s := range [...]string{m.ID, m.Server, string(m.Role), m.Client, m.Peer} {
			b = appendText(b, s)
		}
		b = binary.AppendUvarint(binary.AppendUvarint(b, m.Term), m.Applied)
		b = appendText(appendBool(b, m.Reachable), m.BinaryVersion)
		b = binary.AppendUvarint(binary.AppendUvarint(b, m.MaxVersion), m.Version)
	}
	return b
}

func (d *fields) nodes() []parley.Node {
	n := d.count(minNode)
	if n == 0 {
		return nil
	}
	ms := make([]parley.Node, n)
	for i := range ms {
		ms[i] = parley.Node{
			ID: d.text(), Server: d.text(), Role: parley.Role(d.text()), Client: d.text(), Peer: d.text(),
			Term: d.uvarint(), Applied: d.uvarint(), Reachable: d.bool(),
			BinaryVersion: d.text(), MaxVersion: d.uvarint(), Version: d.uvarint(),
		}
	}
	return ms
}

func appendActivity(b []byte, a *parley.Activity) []byte {
	b = binary.AppendUvarint(b, uint64(len(a.Elections)))
	for _, e := range a.Elections {
		b = appendText(appendText(appendTime(b, e.Time), e.Leader), e.Previous)
		b = binary.AppendUvarint(binary.AppendUvarint(b, e.Term), uint64(e.Pause))
	}
	b = binary.AppendUvarint(b, uint64(len(a.Minutes)))
	for _, n := range a.Minutes {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return binary.AppendUvarint(b, a.Messages)
}

func (d *fields) activity() *parley.Activity {
	a := &parley.Activity{}
	for range d.count(5) {
		a.Elections = append(a.Elections, parley.Election{
			Time: d.time(), Leader: d.text(), Previous: d.text(), Term: d.uvarint(), Pause: time.Duration(d.uvarint()),
		})
	}
	for range d.count(1) {
		a.Minutes = append(a.Minutes, d.uint32())
	}
	a.Messages = d.uvarint()
	return a
}

func appendErr(b []byte, e *parley.Error) []byte {
	return appendText(appendText(binary.AppendUvarint(b, uint64(e.Code)), e.Detail), e.Leader)
}

func (d *fields) err() *parley.Error {
	return &parley.Error{Code: d.code(), Detail: d.text(), Leader: d.text()}
}
