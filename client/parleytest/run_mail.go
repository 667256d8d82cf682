package parleytest

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

func checkSend(s *suite) {
	to, born := s.create("u")
	sent := []parley.Send{
		{From: "suite-sender", To: to, Body: "hello"},
		{From: "", To: to, Body: "a,b,,c, ", Attributes: "kind=notice\nre=x\n"},
		{From: "nobody-you-know", To: to, Body: ""},
		{From: to, To: to, Body: "ünïcode 🎉\n\ttabs"},
		{From: "x", To: to, Body: strings.Repeat("x", 64<<10)}, // the longest
	}
	start := time.Now()
	var ids []parley.MessageID
	last := parley.MessageID(born)
	for i, c := range sent {
		r := s.ok(c)
		if r.Message <= last {
			s.Errorf("message %d got ID %v after %v", i+1, r.Message, last)
		}
		last = r.Message
		ids = append(ids, last)
	}
	got := s.mail(to)
	if len(got) != len(sent) {
		s.Fatalf("%d messages of %d", len(got), len(sent))
	}
	for i, m := range got {
		if m.ID != ids[i] || m.Number != uint64(i+1) || m.From != sent[i].From || m.Body != sent[i].Body || m.Attributes != sent[i].Attributes {
			s.Errorf("message %d: %.200v, want %.200v", i+1, m, sent[i])
		}
		if d := m.Time.Sub(start); d < -time.Minute || d > time.Minute {
			s.Errorf("message %d: time %v is far from now", i+1, m.Time)
		}
		if i > 0 && m.Time.Before(got[i-1].Time) {
			s.Errorf("message %d: time %v is before its predecessor's %v", i+1, m.Time, got[i-1].Time)
		}
	}
}

func checkSendRefused(s *suite) {
	to, _ := s.create("u")
	s.want(parley.CodeNoSuchUser, parley.Send{To: s.name("nobody"), Body: "b"})
	s.want(parley.CodeBadText, parley.Send{To: to, Body: "a\xffb"})
	r := s.want(parley.CodeBodyTooLarge, parley.Send{To: to, Body: strings.Repeat("x", 64<<10+1)})
	if !strings.Contains(r.Detail, "65536") || !strings.Contains(r.Detail, "65537") {
		s.Errorf("the detail %q does not name size and limit", r.Detail)
	}
	s.ok(parley.Send{To: to, Body: "b"})
	if r := s.inbox(to); r.Unread != 1 || r.Messages[0].Number != 1 {
		s.Errorf("refused messages took numbers: %+v", r)
	}
}

// mail returns all unread messages of a user, from all pages.
func (s *suite) mail(user string) []parley.Message {
	s.Helper()
	return s.mailPages(parley.Inbox{User: user})
}

func (s *suite) mailPages(q parley.Inbox) []parley.Message {
	s.Helper()
	var all []parley.Message
	for {
		r := s.get(q)
		s.checkCode(r, parley.CodeOK, q)
		if q.Limit > 0 && len(r.Messages) > q.Limit {
			s.Fatalf("%d messages although the limit is %d", len(r.Messages), q.Limit)
		}
		all = append(all, r.Messages...)
		if !r.More {
			return all
		}
		if len(r.Messages) == 0 {
			s.Fatalf("%+v: more, but nothing to go on with", q)
		}
		q.After = r.Messages[len(r.Messages)-1].ID
	}
}

// checkBodies checks that messages have the numbers and texts first, first+1, and so on.
func (s *suite) checkBodies(what string, got []parley.Message, first, last int) {
	s.Helper()
	if len(got) != last-first+1 {
		s.Fatalf("%s: %d messages, want %d to %d: %.300v", what, len(got), first, last, got)
	}
	for i, m := range got {
		if m.Number != uint64(first+i) || m.Body != fmt.Sprint(first+i) {
			s.Fatalf("%s: in place of message %d: %.200v", what, first+i, m)
		}
	}
}

func checkInboxPages(s *suite) {
	user, born := s.create("u")
	const n = 7
	ids := s.send(user, n)
	for _, limit := range []int{0, 1, 2, 3, 6, 7, 8, 1 << 30} {
		s.checkBodies(fmt.Sprintf("pages of %d", limit), s.mailPages(parley.Inbox{User: user, Limit: limit}), 1, n)
	}
	for after, id := range append([]parley.MessageID{0}, ids...) {
		q := parley.Inbox{User: user, After: id}
		r := s.get(q)
		s.checkBodies(fmt.Sprintf("after %d", after), r.Messages, after+1, n)
		if r.Unread != n || r.Incarnation != born || r.Last != ids[n-1] || r.More {
			s.Errorf("after %d: unread %d, incarnation %d, last %v, more %v", after, r.Unread, r.Incarnation, r.Last, r.More)
		}
	}
	r := s.get(parley.Inbox{User: user, Limit: -1})
	if len(r.Messages) != 0 || r.Unread != n || r.Incarnation != born || r.Last != ids[n-1] {
		s.Errorf("inbox without messages: %+v", r)
	}
	s.ok(parley.Ack{User: user, UpTo: ids[2]})
	s.checkBodies("after 1, with 3 acknowledged",
		s.mailPages(parley.Inbox{User: user, After: ids[0], Limit: 2}), 4, n)
}

func checkInboxLargeBodies(s *suite) {
	user, _ := s.create("u")
	const n = 6
	for i := range n {
		s.ok(parley.Send{To: user, Body: strings.Repeat(string(rune('a'+i)), 50<<10)})
	}
	got := s.mail(user)
	if len(got) != n {
		s.Fatalf("%d messages of %d", len(got), n)
	}
	for i, m := range got {
		if m.Number != uint64(i+1) || len(m.Body) != 50<<10 || m.Body[0] != byte('a'+i) {
			s.Errorf("message %d: %.100v", i+1, m)
		}
	}
}

func checkAck(s *suite) {
	user, born := s.create("u")
	ids := s.send(user, 5)
	for _, step := range []struct {
		upTo   parley.MessageID
		unread int
	}{
		{ids[1], 3},
		{ids[1], 3},                     // again
		{ids[0], 3},                     // behind
		{parley.MessageID(born) - 1, 3}, // of an earlier user
		{0, 3},
		{ids[3] - 1, 2},     // between two messages, or the first of them
		{ids[4] + 1<<30, 0}, // ahead
	} {
		s.ok(parley.Ack{User: user, UpTo: step.upTo})
		r := s.inbox(user)
		if int(r.Unread) != step.unread || r.Last < ids[4] || step.unread > 0 && r.Last != ids[4] {
			s.Fatalf("after ack of %v: unread %d, last %v, want %d unread", step.upTo, r.Unread, r.Last, step.unread)
		}
		s.checkBodies(fmt.Sprintf("after ack of %v", step.upTo), r.Messages, 6-step.unread, 5)
	}
	// An Ack beyond the last message must not acknowledge future messages.
	s.sendFrom(user, 6, 7)
	s.checkBodies("after an ack ahead", s.mail(user), 6, 7)
}

// A repeated acknowledgement without a session changes nothing.
func checkAckEarlier(s *suite) {
	user, _ := s.create("u")
	ids := s.send(user, 3)
	ack := parley.Request{Command: parley.Ack{User: user, UpTo: ids[1]}}
	for range 2 {
		s.checkCode(s.request(ack), parley.CodeOK, ack.Command)
	}
	s.checkBodies("after the acks", s.mail(user), 3, 3)
}

// The messages of each sender keep their order, and the numbers have no gaps and no
// repetitions.
func checkConcurrentSenders(s *suite) {
	user, _ := s.create("u")
	const senders, each = 6, 12
	var wg sync.WaitGroup
	for n := range senders {
		session := parley.NewSession(s.svc)
		wg.Go(func() {
			done := make(chan error, each)
			for i := range each {
				c := parley.Send{From: fmt.Sprint(n), To: user, Body: fmt.Sprint(i)}
				session.Start(s.ctx, c, func(_ parley.Result, err error) { done <- err })
			}
			for range each {
				if err := <-done; err != nil {
					s.Errorf("sender %d: %v", n, err)
				}
			}
		})
	}
	wg.Wait()
	got := s.mail(user)
	if len(got) != senders*each {
		s.Fatalf("%d messages of %d", len(got), senders*each)
	}
	next := make(map[string]int)
	for i, m := range got {
		if m.Number != uint64(i+1) || i > 0 && m.ID <= got[i-1].ID {
			s.Fatalf("message %d has number %d and ID %v", i+1, m.Number, m.ID)
		}
		if m.Body != fmt.Sprint(next[m.From]) {
			s.Fatalf("sender %s: %q in place of %d", m.From, m.Body, next[m.From])
		}
		next[m.From]++
	}
}

// A query sees every command that was acknowledged before it.
func checkSeenAtOnce(s *suite) {
	user, _ := s.create("u")
	other := s.name("other")
	for i := range 5 {
		s.ok(parley.Send{To: user, Body: "b"})
		if r := s.get(parley.Inbox{User: user, Limit: -1}); r.Unread != uint64(i+1) {
			s.Fatalf("%d unread right after message %d was acknowledged", r.Unread, i+1)
		}
		s.ok(parley.CreateUser{Name: other})
		if got := s.list("other$"); len(got) != 1 {
			s.Fatalf("round %d: the user is not listed right after its creation", i)
		}
		s.ok(parley.DeleteUser{Name: other})
		if got := s.list("other$"); len(got) != 0 {
			s.Fatalf("round %d: the user is listed right after its deletion", i)
		}
	}
}
