package fsm

import (
	"encoding/json"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// FuzzClient applies arbitrary client requests to two nodes, one of which keeps restarting. Both
// must be able to decode every entry, and must reach the same state. Otherwise a single client
// could stop the whole cluster for good. Among the requests is a [chat], whose invariants must hold.
func FuzzClient(f *testing.F) {
	f.Add([]byte("\x02\x05\x00\x01"), "Ⱥ"+strings.Repeat("x", 61), false) // a name that gets longer when it is folded to lower case
	random := rand.New(rand.NewPCG(1, 2))
	for _, text := range []string{"hi", "kind=notice\n", "\uff0a"} {
		choices := make([]byte, 4000)
		for i := range choices {
			choices[i] = byte(random.Uint32())
		}
		f.Add(choices, text, false)
		f.Add(choices, text, true)
	}
	f.Fuzz(func(t *testing.T, choices []byte, text string, onlyChat bool) {
		steady, restarting := newScript(t), newScript(t)
		c := &clients{b: choices, text: text, state: steady.f, onlyChat: onlyChat}
		c.chat = newChat(c, steady, restarting)
		for len(c.b) > 0 {
			steady.l.now = steady.l.now.Add(choose(c, 0, time.Minute, time.Hour, 25*time.Hour))
			switch c.roll(16) {
			case 0:
				restarting.line("restart")
			case 1:
				restarting.line("checkpoint")
			case 2:
				c.chat.checkTextsAreGone()
			}
			steady.l.index++
			entry := &raft.Log{Index: steady.l.index, Term: 1, Type: raft.LogCommand, Data: c.batch().Encode(steady.l.now)}
			one, ok := resultsOf(steady.f.Apply(entry))
			other, _ := resultsOf(restarting.f.Apply(entry))
			if !ok {
				t.Fatal(steady.f.Err())
			}
			sameAnswer(t, one, other)
			c.chat.checkEntry(one)
			for _, r := range one {
				if r.Message != 0 {
					c.sent = append(c.sent, r.Message)
				}
			}
		}
		c.chat.checkTextsAreGone()
		for _, name := range c.names() {
			for _, s := range []func(*FSM) parley.Result{
				func(f *FSM) parley.Result { return f.Watched(name, 0, 0, 0, nil) },
				func(f *FSM) parley.Result { return f.Watched(name, c.id(), 0, 1, nil) },
				func(f *FSM) parley.Result { return f.conversations(parley.Conversations{User: name}) },
				func(f *FSM) parley.Result {
					r := f.showRoom(parley.ShowRoom{Name: name, All: true})
					r.LastEvent = 0 // a restart forgets the events
					if r.Room != nil {
						r.Room.Removed = nil
					}
					return r
				},
				func(f *FSM) parley.Result { return f.history(parley.History{Of: name, By: "ann"}) },
			} {
				sameAnswer(t, s(steady.f), s(restarting.f))
			}
		}
		if mustDigest(t, steady.f) != mustDigest(t, restarting.f) {
			t.Error("the nodes have different states")
		}
		steady.line("restart")
		// Begin a new generation, as a restore does.
		if err := steady.f.BeginGeneration(raft.Server{ID: "new", Address: "n1"}, time.Now(), true); err != nil {
			t.Fatal(err)
		}
		steady.line("restart")
		steady.l.index = steady.f.Applied()
		steady.line("send ann bob hi")
		steady.line("restart")
	})
}

// sameAnswer checks that two nodes have given the same answer.
func sameAnswer(t *testing.T, one, other any) {
	t.Helper()
	a, _ := json.Marshal(one)
	b, _ := json.Marshal(other)
	if string(a) != string(b) {
		t.Errorf("the nodes differ:\n%s\n%s", a, b)
	}
}

// clients generates requests from the fuzzer's input, using one byte for each choice. Once the
// input is used up, it always takes the first option.
type clients struct {
	b     []byte
	text  string
	state *FSM
	sent  []parley.MessageID

	chat     *chat
	onlyChat bool // arbitrary requests soon delete the users and the room of the chat
}

func (c *clients) roll(n int) int {
	if len(c.b) == 0 {
		return 0
	}
	v := int(c.b[0]) % n
	c.b = c.b[1:]
	return v
}

func choose[T any](c *clients, all ...T) T { return all[c.roll(len(all))] }

func (c *clients) names() []string {
	return []string{"ann", "#ops", "Bob", "#Ops2", "Zoë", "cyd", c.text, "#" + c.text, ""}
}

func (c *clients) name() string { return choose(c, c.names()...) }

func (c *clients) body() string {
	return choose(c, "hi", c.text, "", strings.Repeat("y", 300), strings.Repeat("z", 64<<10))
}

func (c *clients) number() uint64 {
	return choose[uint64](c, 0, 1, 2, 3, 40, 1<<16, 1<<20, 1<<31, 1<<32-1, 1<<32, 1<<62, 1<<63, 1<<64-2, 1<<64-1)
}

func (c *clients) id() parley.MessageID {
	if n := len(c.sent); n > 0 && c.roll(8) > 0 {
		return c.sent[max(0, n-1-c.roll(20))] + parley.MessageID(choose(c, 0, 0, 0, 1, 2, 3, 4))
	}
	return parley.MessageID(c.number())
}

// batch returns the commands for one log entry.
func (c *clients) batch() *Batch {
	var b Batch
	for range 1 + c.roll(6) {
		if c.onlyChat || c.roll(2) == 1 {
			c.chat.addCommand(&b)
			continue
		}
		r := parley.Request{Command: c.command()}
		if c.roll(4) == 1 {
			applied := c.state.Applied()
			index := applied - min(applied, uint64(c.roll(5)))
			r.Session = sessionID(index, byte(c.roll(3)))
			r.Seq, r.Answered = uint64(1+c.roll(5)), uint64(c.roll(3))
			if c.roll(8) == 1 {
				r.Seq, r.Answered = c.number(), c.number()
			}
		}
		switch c.roll(8) {
		case 1:
			r.As = &parley.Actor{Root: true}
		case 2, 3:
			a, _ := c.state.Account(c.name())
			r.As = &parley.Actor{User: a.Name, Incarnation: a.Incarnation, Credential: a.Changed}
			if len(a.Tokens) > 0 && c.roll(2) == 1 {
				r.As.Credential, r.As.ByToken = uint64(a.Tokens[0].Hash.ID()), true
			}
		case 4:
			r.As = &parley.Actor{User: c.name(), Incarnation: parley.Incarnation(c.number()), Credential: c.number(), ByToken: c.number()%2 == 0}
		}
		if send, ok := r.Command.(parley.Send); ok && r.As != nil {
			send.From = r.As.User // as package auth does
			r.Command = send
		}
		b.Add(r)
	}
	switch c.roll(40) { // sometimes add a command that the leader itself proposes
	case 1:
		b.AddSetLimits(Limits{
			MailboxMessages: 3, MailboxBytes: 1000, MailBytes: 25_000, DMHistory: 2, Users: 5, SessionBytes: 1000,
		})
	case 2:
		b.AddSetLimits(Limits{DiskFull: true})
	case 3:
		b.AddSetLimits(Limits{DMHistory: NoDMHistory})
	case 4, 5, 6:
		b.AddSetLimits(Limits{})
	case 7, 8:
		for _, name := range c.state.RoomsPastRetention(3) {
			b.AddApplyRetention(name)
		}
	case 9, 10:
		c.chat.addErasure(&b)
	case 11:
		due := c.state.UrgentDue(func(Urgent) time.Duration { return parley.UrgentFor })
		b.AddProgress(NotificationProgress{Urgent: UrgentProgress{End: due.End}})
	}
	return &b
}

func (c *clients) command() parley.Command {
	at := time.Unix(int64(c.number()), 0)
	hash := parley.Hash{byte(c.roll(3)), 31: byte(c.roll(2))}
	settings := parley.RoomSettings{
		Topic:             choose(c, "", c.text, strings.Repeat("t", 390)),
		InviteOnly:        c.roll(4) == 1,
		Hidden:            c.roll(4) == 1,
		Moderated:         c.roll(4) == 1,
		RetentionMessages: uint32(c.number()),
		RetentionDays:     uint32(c.number()),
	}
	switch c.roll(32) {
	case 0, 1:
		return parley.CreateUser{Name: c.name()}
	case 2:
		return parley.StoreUser{Name: c.name(), Verifier: c.text, Invite: hash}
	case 3:
		a, _ := c.state.Account(c.name())
		return parley.StorePassword{
			User:     a.Name,
			Verifier: choose(c, "v", c.text),
			Was:      choose(c, a.Changed, c.number()),
			Rehash:   c.roll(2) == 1,
		}
	case 4:
		return parley.AddToken{User: c.name(), Token: parley.Token{
			Hash:    hash,
			Scope:   parley.Scope(c.roll(4)),
			Room:    choose(c, "", c.name()),
			Label:   c.text,
			Expires: choose(c, time.Time{}, at),
		}}
	case 5:
		return parley.RevokeToken{User: c.name(), ID: choose(c, hash.ID(), parley.TokenID(c.number()))}
	case 6, 7:
		return parley.CreateRoom{Name: c.name(), By: c.name(), Settings: settings}
	case 8:
		return parley.SetRoom{Name: c.name(), By: c.name(), Change: settings.AsChange()}
	case 9:
		return parley.DeleteRoom{Name: c.name(), By: c.name()}
	case 10, 11:
		name := c.name()
		return parley.SetRole{Room: c.name(), By: name, User: choose(c, "", name), Role: parley.RoomMember}
	case 12:
		return parley.SetRole{Room: c.name(), By: c.name(), User: c.name(), Role: parley.RoomRole(c.roll(8))}
	case 13:
		return parley.Mark{User: c.name(), Conversation: c.name(), UpTo: c.id()}
	case 14, 15:
		return parley.Ack{User: c.name(), UpTo: c.id(), Rooms: c.roll(2) == 1}
	case 16:
		return parley.AddInvite{Hash: hash, Uses: uint32(c.number()), Lifetime: time.Duration(c.number()), Administrator: c.roll(2) == 1}
	case 17:
		return parley.RevokeInvite{ID: hash.ID()}
	case 18:
		return parley.SetPolicy{Change: parley.Policy{
			Auth:         parley.AuthMode(c.roll(9) / 7),
			Registration: parley.RegistrationMode(c.roll(9) / 7),
			Tokens:       uint32(c.number()),
			Invites:      uint32(c.number()),
		}.AsChange()}
	case 19:
		return parley.DeleteUser{Name: c.name()}
	case 20:
		return parley.Refuse{Code: parley.Code(c.number())}
	case 21, 22:
		values := map[string]string{
			parley.AttrKind: choose(c, parley.KindRedaction, parley.KindReaction, parley.KindEdit, parley.KindConfirm, c.text),
			parley.AttrRe:   c.id().String(),
		}
		return parley.Send{From: c.name(), To: c.name(), Body: choose(c, "", c.body()), Attributes: parley.MakeAttributes(values)}
	case 28:
		return parley.SetProfile{User: c.name(), Item: choose(c, "key", c.text), Value: choose(c, "", c.body())}
	case 24:
		return parley.SetDisabled{User: c.name(), Disabled: c.roll(2) == 1}
	case 23:
		return parley.Send{From: c.name(), To: c.name(), Attributes: parley.Attributes(c.text)}
	}
	return parley.Send{From: c.name(), To: c.name(), Body: c.body()}
}
