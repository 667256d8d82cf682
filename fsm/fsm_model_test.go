package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// model is a simple reference implementation of the state machine, with which tests compare the
// real one. It knows users, their mailboxes, nodes and anonymous sessions.
type model struct {
	users    map[string]*modelUser
	sessions map[parley.SessionID]*modelSession
	floor    uint64 // highest creation index of any evicted session
	nodes    map[string]string
	limits   Limits
	now      time.Time
}

type modelUser struct {
	displayName string
	incarnation parley.Incarnation
	sent        uint64
	mail        []parley.Message
}

type modelSession struct {
	answered, last uint64
	replies        map[uint64]parley.Result
	used           uint64 // position of the session's latest command
}

func newModel() *model {
	return &model{
		users: map[string]*modelUser{}, sessions: map[parley.SessionID]*modelSession{}, nodes: map[string]string{},
		limits: Limits{}.WithDefaults(), now: time.Unix(0, 0),
	}
}

func (m *model) apply(r parley.Request, pos uint64) parley.Result {
	if r.Session == (parley.SessionID{}) {
		return m.perform(r.Command, pos)
	}
	s := m.sessions[r.Session]
	if s == nil {
		if r.Session.Index() <= m.floor || r.Session.Index() >= pos>>16 {
			return parley.Result{Code: parley.CodeSessionOver, Index: pos >> 16}
		}
		s = &modelSession{replies: map[uint64]parley.Result{}}
	}
	s.answered = max(s.answered, r.Answered)
	s.last = max(s.last, s.answered)
	switch {
	case r.Seq <= s.answered:
		return parley.Result{Code: parley.CodeForgotten}
	case r.Seq <= s.last:
		s.used = pos
		return s.replies[r.Seq]
	case r.Seq > s.last+1:
		return parley.Result{Code: parley.CodeOutOfOrder}
	case r.Seq-s.answered > 4096:
		return parley.Result{Code: parley.CodeOverloaded}
	}
	s.last, s.used = r.Seq, pos
	s.replies[r.Seq] = m.perform(r.Command, pos)
	m.sessions[r.Session] = s
	for m.sessionBytes() > m.limits.SessionBytes/2 && len(m.sessions) > 1 {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(m.sessions)), func(a, b parley.SessionID) int {
			return cmp.Compare(m.sessions[a].used, m.sessions[b].used)
		})
		m.floor = max(m.floor, oldest.Index())
		delete(m.sessions, oldest)
	}
	return s.replies[r.Seq]
}

func (m *model) sessionBytes() (n uint64) {
	for _, s := range m.sessions {
		n += 160 + 16*(s.last-s.answered)
	}
	return n
}

func (m *model) perform(c parley.Command, pos uint64) parley.Result {
	key := strings.ToLower(c.Key())
	u := m.users[key]
	if send, ok := c.(parley.Send); ok {
		if strings.Contains(send.From, ",") {
			return parley.Result{Code: parley.CodeBadText}
		}
		if sender := m.users[strings.ToLower(send.From)]; sender != nil { // messages carry the sender's display name
			send.From = sender.displayName
			c = send
		}
	}
	switch c := c.(type) {
	case parley.CreateUser:
		switch {
		case strings.Contains(c.Name, ","):
			return parley.Result{Code: parley.CodeBadName}
		case u != nil:
			return parley.Result{Code: parley.CodeNameTaken}
		case uint64(len(m.users)) >= anonymousQuota(m.limits.Users):
			return parley.Result{Code: parley.CodeTooManyUsers}
		}
		m.users[key] = &modelUser{displayName: c.Name, incarnation: parley.Incarnation(pos)}
		return parley.Result{Incarnation: parley.Incarnation(pos)}
	}
	if u == nil {
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	switch c := c.(type) {
	case parley.DeleteUser:
		delete(m.users, key)
	case parley.Send:
		bytes := len(c.From) + len(c.Body)
		for _, x := range u.mail {
			bytes += len(x.From) + len(x.Body)
		}
		switch {
		case uint64(len(c.Body)) > m.limits.BodyBytes:
			return parley.Result{Code: parley.CodeBodyTooLarge}
		case uint64(len(u.mail)) >= anonymousQuota(m.limits.MailboxMessages), uint64(bytes) > anonymousQuota(m.limits.MailboxBytes):
			return parley.Result{Code: parley.CodeMailboxFull}
		}
		u.sent++
		u.mail = append(u.mail, parley.Message{
			ID: parley.MessageID(pos), Number: u.sent, From: c.From, Body: c.Body, Time: m.now.UTC(),
		})
		return parley.Result{Message: parley.MessageID(pos)}
	case parley.Ack:
		u.mail = slices.DeleteFunc(u.mail, func(x parley.Message) bool { return x.ID <= c.UpTo })
	}
	return parley.Result{}
}

// anonymousQuota returns the part of a limit that clients without a login may use.
func anonymousQuota(limit uint64) uint64 { return limit - limit/4 }

// dump describes the model in the same format as the function dump describes an FSM.
func (m *model) dump() string {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(m.users)) {
		u := m.users[key]
		fmt.Fprintf(&b, "user %s incarnation=%#x read=%d unread=%d\n",
			u.displayName, uint64(u.incarnation), u.sent-uint64(len(u.mail)), len(u.mail))
		for _, x := range u.mail {
			fmt.Fprintf(&b, "  %d %#x %s <%s> %s\n", x.Number, uint64(x.ID), x.Time.Format("15:04:05"), x.From, x.Body)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(m.nodes)) {
		fmt.Fprintf(&b, "member %s server= client=%s peer=\n", id, m.nodes[id])
	}
	fmt.Fprintf(&b, "users=%d sessions=%d %d/%d 0/0 0/0\n", len(m.users), len(m.sessions), m.sessionBytes(), m.floor)
	return b.String()
}

// history is a random Raft log, with the replies and the final state that the model predicts.
type history struct {
	logs    []*raft.Log
	replies [][]parley.Result // for each entry, without reasons and details; nil for a configuration
	dump    string
}

// generate returns a random history of n entries. It draws from few names, sessions and sequence
// numbers, so that conflicts and retries are frequent.
func generate(t testing.TB, rng *rand.Rand, n int) *history {
	m := newModel()
	h := &history{}
	type client struct {
		id             parley.SessionID
		next, answered uint64
		sent           map[uint64]parley.Command
	}
	var clients []*client
	now := epoch
	index := uint64(0)
	for range n {
		index += 1 + rng.Uint64N(2)*rng.Uint64N(3) // Raft's no-op and barrier entries leave gaps in the indexes
		if rng.IntN(40) == 0 {
			conf := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(fmt.Sprint(index)), Address: "n1"}}}
			h.logs = append(h.logs, &raft.Log{
				Index: index, Term: 1 + index/100, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(conf),
			})
			h.replies = append(h.replies, nil)
			continue
		}
		now = now.Add(time.Duration(rng.IntN(3000)-500) * time.Millisecond)
		if now.After(m.now) {
			m.now = now
		}
		var b Batch
		var replies []parley.Result
		for range rng.IntN(8) {
			pos := position(index, b.Len())
			switch k := rng.IntN(100); {
			case k == 0:
				l := Limits{
					Users:           4 + rng.Uint64N(8),
					SessionBytes:    400 + rng.Uint64N(2500),
					BodyBytes:       20,
					MailboxMessages: 5 + rng.Uint64N(40),
					MailboxBytes:    200 + rng.Uint64N(900),
				}
				b.AddSetLimits(l)
				m.limits = l.WithDefaults()
				replies = append(replies, parley.Result{})
				continue
			}
			id := fmt.Sprint("n", rng.IntN(3))
			switch rng.IntN(60) {
			case 0:
				b.AddSetNode(parley.Node{ID: id, Client: fmt.Sprint(pos)})
				m.nodes[id] = fmt.Sprint(pos)
				replies = append(replies, parley.Result{})
				continue
			case 1:
				b.AddRemoveNode(id)
				delete(m.nodes, id)
				replies = append(replies, parley.Result{})
				continue
			}
			r := parley.Request{Command: randomCommand(rng, index)}
			if rng.IntN(20) == 0 { // a new session, whose ID may have an old index or a future one
				born := sessionID(index+2-min(index+2, rng.Uint64N(9)), byte(len(clients)))
				clients = append(clients, &client{id: born, next: 1, sent: map[uint64]parley.Command{}})
			}
			if len(clients) > 0 && rng.IntN(4) > 0 {
				c := clients[max(0, len(clients)-1-rng.IntN(8))]
				seq := c.next
				if rng.IntN(4) == 0 {
					seq = max(c.answered+1, seq-rng.Uint64N(min(seq, 6))+rng.Uint64N(3)/2)
				}
				if rng.IntN(3) == 0 {
					c.answered = rng.Uint64N(seq-c.answered) + c.answered
				}
				if old, ok := c.sent[seq]; ok {
					r.Command = old
				}
				c.sent[seq] = r.Command
				c.next = max(c.next, seq+1)
				r.Session, r.Seq, r.Answered = c.id, seq, min(c.answered, seq-1)
			}
			if _, answered := b.Add(r); answered {
				continue
			}
			want := m.apply(r, pos)
			replies = append(replies, want)
		}
		h.logs = append(h.logs, &raft.Log{
			Index: index, Term: 1 + index/100, Type: raft.LogCommand, Data: slices.Clone(b.Encode(now)),
		})
		h.replies = append(h.replies, replies)
	}
	h.dump = m.dump()
	return h
}

func randomCommand(rng *rand.Rand, index uint64) parley.Command {
	name := []string{"ann", "Ann", "bob", "BOB", "cy", "dee", "Eve", "fay", "gus", "a,b"}[rng.IntN(10)]
	switch k := rng.IntN(100); {
	case k < 12 || k >= 92:
		return parley.CreateUser{Name: name}
	case k < 16:
		return parley.DeleteUser{Name: name}
	case k < 66:
		return parley.Send{From: name, To: []string{"ann", "BOB", "cy"}[rng.IntN(3)], Body: strings.Repeat("x", rng.IntN(24))}
	default:
		upTo := position(rng.Uint64N(min(index, 150)+1), rng.IntN(8)) // usually acknowledges little, so that mailboxes fill up
		switch rng.IntN(16) {
		case 0:
			upTo = 1 << 40
		case 1:
			upTo = position(index-rng.Uint64N(min(index, 10)+1), rng.IntN(8))
		}
		return parley.Ack{User: name, UpTo: parley.MessageID(upTo)}
	}
}

// check compares an entry's response with the model's replies.
func (h *history) check(t testing.TB, i int, response any) {
	t.Helper()
	if h.replies[i] == nil {
		if response != nil && response != ErrApplied && h.logs[i].Type == raft.LogConfiguration {
			t.Fatalf("entry %d: response to a configuration: %v", h.logs[i].Index, response)
		}
		return
	}
	got, ok := resultsOf(response)
	if !ok {
		t.Fatalf("entry %d: %v", h.logs[i].Index, response)
	}
	for j := range got {
		got[j].Reason, got[j].Detail = "", "" // the model knows only codes
	}
	if fmt.Sprint(got) != fmt.Sprint(h.replies[i]) {
		t.Fatalf("entry %d:\n got %v\nwant %v", h.logs[i].Index, got, h.replies[i])
	}
}
