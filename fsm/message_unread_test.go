package fsm

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// naiveConversation works out a conversation from the whole of its history, by the definitions in
// parley.Conversation. wasText tells which deleted messages were texts.
func naiveConversation(f *FSM, user string, c parley.Conversation, wasText map[parley.MessageID]bool) parley.Conversation {
	want := parley.Conversation{Name: c.Name, ReadUpTo: c.ReadUpTo, Active: c.Active}
	moved := make(map[string]parley.MessageID) // by the ID of a message: its newest edit with AttrAgain
	sent := wholeHistory(f, parley.History{Of: c.Name, By: user, AsSent: true})
	for _, m := range sent {
		want.Active, want.ActiveTime = m.ID, m.Time
		if m.Attributes.Get(parley.AttrAgain) != "" {
			moved[m.Attributes.Get(parley.AttrRe)] = m.ID
		}
	}
	var firstPlace parley.MessageID
	for _, m := range wholeHistory(f, parley.History{Of: c.Name, By: user}) {
		if wasText[m.ID] || m.Attributes.IsSystem() {
			want.Last = preview(m)
		}
		place := cmp.Or(moved[m.ID.String()], m.ID)
		if !m.Attributes.IsText() || m.From == user {
			continue
		}
		if place > c.ReadUpTo {
			want.Unread = min(want.Unread+1, 100)
		}
		places := mentionPlaces(m, sent, place)
		for _, place := range [...]parley.MessageID{places[user], places[parley.Everybody]} {
			if place > c.ReadUpTo && (!want.Mentioned || place < firstPlace) {
				want.Mentioned, want.FirstMention, firstPlace = true, m.ID, place
			}
		}
	}
	if want.Mentioned {
		want.Unread = max(want.Unread, 1)
	}
	return want
}

// mentionPlaces replays the versions of m from its place on, and returns where each of its latest
// mentions counts as unread.
func mentionPlaces(m parley.Message, sent []parley.Message, place parley.MessageID) (places map[string]parley.MessageID) {
	for _, version := range sent {
		isEdit := version.Attributes.Kind() == parley.KindEdit && version.Attributes.Get(parley.AttrRe) == m.ID.String()
		if version.ID < place || version.ID != m.ID && !isEdit {
			continue
		}
		before := places
		places = make(map[string]parley.MessageID)
		mentioned := strings.Fields(version.Attributes.Get(parley.AttrMentions))
		for _, who := range mentioned {
			places[who] = cmp.Or(before[who], before[parley.Everybody], version.ID)
		}
		if len(mentioned) == 0 && m.Attributes.Urgent() {
			places[parley.Everybody] = cmp.Or(before[parley.Everybody], place)
		}
	}
	return places
}

func wholeHistory(f *FSM, q parley.History) (all []parley.Message) {
	for q.After = 1; ; q.After = all[len(all)-1].ID {
		r := f.history(q)
		all = append(all, r.Messages...)
		if !r.More {
			return all
		}
	}
}

// chatter makes random commands of a few users in two rooms and in direct messages.
type chatter struct {
	*script
	rand    *rand.Rand
	logins  map[string]*parley.Actor // by display name; a room's name stands for its webhook
	sent    []parley.Message         // only ID, From and To are set
	wasText map[parley.MessageID]bool
}

var (
	chatterUsers = []string{"Ann", "bob", "Çelik"}
	chatterRooms = []string{"#Large", "#small"}
)

func newChatter(t *testing.T, seed uint64) *chatter {
	c := &chatter{
		script:  newScript(t),
		rand:    rand.New(rand.NewPCG(seed, 0)),
		logins:  make(map[string]*parley.Actor),
		wasText: make(map[parley.MessageID]bool),
	}
	c.l.setLimits(Limits{DMHistory: 8})
	c.register("owner")
	for i, room := range chatterRooms {
		settings := parley.RoomSettings{RetentionMessages: []uint32{0, 12}[i], RetentionDays: 1}
		created := c.do("owner", parley.CreateRoom{Name: room, By: "owner", Settings: settings})
		token := parley.Token{Hash: parley.Hash{byte(i + 1)}, Scope: parley.ScopeSend, Room: room}
		if r := c.do("owner", parley.AddToken{User: "owner", Token: token}); r.Code != parley.CodeOK {
			t.Fatal(created, r)
		}
		incarnation := c.f.st.directory.get(strings.ToLower(room)).incarnation
		c.logins[room] = &parley.Actor{User: room, Incarnation: incarnation, Credential: uint64(token.Hash.ID()), ByToken: true}
	}
	for _, user := range chatterUsers {
		c.register(user)
		c.joinRooms(user)
	}
	return c
}

func (c *chatter) register(user string) {
	incarnation := c.l.cmd(parley.StoreUser{Name: user, Verifier: "hash"}).Incarnation
	c.logins[user] = &parley.Actor{User: user, Incarnation: incarnation, Credential: uint64(incarnation)}
}

func (c *chatter) joinRooms(user string) {
	for _, room := range chatterRooms {
		c.do(user, parley.SetRole{Room: room, By: user, Role: parley.RoomMember})
	}
}

func (c *chatter) do(as string, cmd parley.Command) parley.Result {
	return c.l.do(parley.Request{As: c.logins[as], Command: cmd})[0]
}

func (c *chatter) pick(from ...string) string { return from[c.rand.IntN(len(from))] }

// send sends a new text with random mentions. It may be refused.
func (c *chatter) send(from, to string, values map[string]string) {
	c.submit(from, parley.Send{From: from, To: to, Body: c.text(), Attributes: parley.MakeAttributes(values)})
}

func (c *chatter) text() string {
	names := []string{"", "", "", "", "", "", "", "@ann", "@BOB", "@çelik", "@all"}
	return fmt.Sprint(c.pick(names...), " ", c.pick(names...), " ", c.l.index)
}

func (c *chatter) submit(from string, command parley.Command) {
	m, _ := parley.MessageOf(command)
	if r := c.do(from, command); r.Message != 0 {
		c.sent = append(c.sent, parley.Message{ID: r.Message, From: from, To: m.To})
		c.wasText[r.Message] = m.Attributes.IsText()
	}
}

// step runs one random command.
func (c *chatter) step() {
	user, room := c.pick(chatterUsers...), c.pick(chatterRooms...)
	conversation := c.pick(room, room, c.pick(chatterUsers...))
	earlier := parley.Message{From: user, To: room}
	if len(c.sent) > 0 {
		earlier = c.sent[max(0, len(c.sent)-1-c.rand.IntN(40))]
	}
	about := func(kind string) map[string]string {
		return map[string]string{parley.AttrKind: kind, parley.AttrRe: earlier.ID.String()}
	}
	c.l.now = c.l.now.Add(3 * time.Minute)
	switch n := c.rand.IntN(200); {
	case n < 10:
		c.send(user, earlier.To, about(""))
	case n < 50:
		c.send(user, conversation, map[string]string{parley.AttrKind: c.pick("", "", parley.KindNotice, parley.KindAction, "unknown")})
	case n < 56:
		c.send(user, conversation, map[string]string{parley.AttrUrgent: "true"})
	case n < 80:
		alerts := c.pick("a,f,1,0", "a,f,1,0 b,f,2,0", "b,f,2,0", "a,r,1,3", "a,r,1,3 b,r,2,3")
		c.submit(room, alertPostTo(room, c.pick("a", "b"), c.text(), alerts))
	case n < 100:
		c.send(user, earlier.To, about(c.pick(parley.KindReaction, parley.KindReaction, parley.KindConfirm)))
	case n < 150:
		c.send(earlier.From, earlier.To, about(parley.KindEdit))
	case n < 170:
		c.send(c.pick(earlier.From, "owner"), earlier.To, about(parley.KindRedaction))
	case n < 190:
		c.do(user, parley.Mark{User: user, Conversation: conversation, UpTo: earlier.ID})
	case n < 192:
		c.do(user, parley.SetRole{Room: room, By: user, Role: parley.RoomNobody})
		c.joinRooms(user)
	case n < 193:
		c.do(user, parley.DeleteUser{Name: user})
		c.register(fmt.Sprint("filler", c.l.index)) // so that the user gets another slot
		c.register(user)
		c.joinRooms(user)
	case n < 194:
		c.line("erase " + user)
	case n < 197:
		c.line("trim")
	case n < 199:
		c.line("checkpoint")
	default:
		c.line("restart")
	}
}

// check compares all conversations of all users in f with the naive model.
func (c *chatter) check(f *FSM, when string) {
	for _, user := range chatterUsers {
		list := f.conversations(parley.Conversations{User: user}).Conversations
		if len(list) < len(chatterRooms) {
			c.t.Fatalf("%s: %s has the conversations %+v", when, user, list)
		}
		for _, got := range list {
			if want := naiveConversation(f, user, got, c.wasText); got != want {
				c.t.Fatalf("%s, for %s:\n got %+v\nwant %+v", when, user, got, want)
			}
		}
	}
	for incarnation, x := range f.st.unreadIndexes {
		box := f.st.directory.history(incarnation)
		if box == nil || x.summaries.Len() > int(box.count()) || x.mentionsAmongFirst(box, 0) > 0 {
			c.t.Fatalf("%s: the index of mailbox %v has messages that are not retained", when, incarnation)
		}
	}
}

func TestUnreadMatchesNaiveModel(t *testing.T) {
	t.Parallel()
	for seed := range uint64(6) {
		c := newChatter(t, seed)
		for step := range 800 {
			c.step()
			c.check(c.f, fmt.Sprintf("seed %d, step %d", seed, step))
		}
		c.l.checkpoint()
		other := start(t, Config{})
		install(t, c.f, other)
		c.check(other, fmt.Sprintf("seed %d, after a snapshot", seed))
	}
}

// busyRoom returns a log with the room #ops and its members ann and bob.
func busyRoom(t testing.TB, dir string) *testLog {
	l := newTestLog(t, start(t, Config{Dir: dir}))
	l.cmd(parley.CreateUser{Name: "ann"})
	l.cmd(parley.CreateUser{Name: "bob"})
	l.cmd(parley.CreateRoom{Name: "#ops", By: "ann"})
	l.cmd(parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember})
	return l
}

// flood sends a message n times.
func (l *testLog) flood(n int, send parley.Send) {
	for requests := range slices.Chunk(slices.Repeat([]parley.Request{{Command: send}}, n), 250) {
		if r := l.do(requests...); r[0].Code != parley.CodeOK {
			l.t.Fatal(r[0])
		}
	}
}

func TestMentionIsFoundAtAnyDepth(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		times, unread int
		send          parley.Send
	}{
		"lines":        {99_999, 100, parley.Send{From: "ann", Body: "line"}},
		"large logs":   {3, 4, parley.Send{From: "ann", Body: strings.Repeat("x", 60_000)}},
		"reactions":    {1000, 1, parley.Send{From: "ann", Body: "👍", Attributes: "kind=reaction\n"}},
		"own messages": {1000, 1, parley.Send{From: "bob", Body: "@all"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			l := busyRoom(t, dir)
			mention := l.cmd(parley.Send{From: "ann", To: "#ops", Body: "@bob look"}).Message
			c.send.To = "#ops"
			l.flood(c.times, c.send)
			for _, when := range []string{"at first", "after a restart"} {
				got := l.f.conversations(parley.Conversations{User: "bob"}).Conversations[0]
				if got.Unread != c.unread || got.FirstMention != mention {
					t.Errorf("%s: %d unread, first mention %v; want %d, %v", when, got.Unread, got.FirstMention, c.unread, mention)
				}
				if err := l.f.Close(); err != nil {
					t.Fatal(err)
				}
				l.f = start(t, Config{Dir: dir})
			}
		})
	}
}

// mentionMany adds 100 members to #ops, and returns a text that mentions them all.
func mentionMany(l *testLog) (text string) {
	for i := range 100 {
		user := fmt.Sprint("u", i)
		l.cmd(parley.CreateUser{Name: user})
		l.cmd(parley.SetRole{Room: "#ops", By: user, Role: parley.RoomMember})
		text += " @" + user
	}
	return text
}

// A mention takes more memory than its few bytes of text would pay for.
func TestMentionsCountAgainstTheLimitOfARoom(t *testing.T) {
	t.Parallel()
	const limit = 1 << 20
	l := busyRoom(t, t.TempDir())
	l.setLimits(Limits{MailboxBytes: limit})
	l.flood(500, parley.Send{From: "ann", To: "#ops", Body: mentionMany(l)})
	x := l.f.st.unreadIndexes[l.f.st.directory.get("#ops").incarnation]
	if n := x.mentions.Len(); n == 0 || n > limit/costMention {
		t.Errorf("the index has %d mentions, want at most %d", n, limit/costMention)
	}
}

// BenchmarkConversations lists one full, unread room. The last two cases are the worst that an
// attacker can do with messages.
func BenchmarkConversations(b *testing.B) {
	for _, name := range []string{"lines", "reactions", "mentions"} {
		b.Run(name, func(b *testing.B) {
			l := busyRoom(b, b.TempDir())
			send := parley.Send{From: "ann", To: "#ops", Body: "line"}
			switch name {
			case "reactions":
				send.Attributes = "kind=reaction\n"
			case "mentions":
				send.Body = mentionMany(l)
			}
			l.flood(100_000, send)
			l.checkpoint()
			for b.Loop() {
				l.f.conversations(parley.Conversations{User: "bob"})
			}
		})
	}
}

// BenchmarkSend applies ordinary messages to a room and to a DM history, which soon are full. One op
// is an entry of 250 messages.
func BenchmarkSend(b *testing.B) {
	for _, to := range []string{"#ops", "bob"} {
		b.Run(to, func(b *testing.B) {
			l := busyRoom(b, b.TempDir())
			send := parley.Request{Command: parley.Send{From: "ann", To: to, Body: strings.Repeat("x", 100)}}
			ack := parley.Request{Command: parley.Ack{User: "bob", UpTo: 1 << 60}}
			entry := entryOf(b, l.index, epoch, append(slices.Repeat([]parley.Request{send}, 250), ack)...)
			b.ReportAllocs()
			for b.Loop() {
				entry.Index++
				l.f.Apply(entry)
			}
		})
	}
}
