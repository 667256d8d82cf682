package parleytest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// RunLimits checks that a service enforces its limits. They should be small, with at least
// 16 bytes for a body, and a few bodies with the names of their senders for a mailbox. The service
// must be empty, and only RunLimits can use it.
func RunLimits(t *testing.T, limits fsm.Limits, newService func(t *testing.T) parley.Service) {
	t.Run("limits", func(t *testing.T) {
		svc := newService(t)
		limits = limits.WithDefaults()
		for _, limit := range []*uint64{&limits.MailboxMessages, &limits.MailboxBytes, &limits.Users} {
			*limit -= *limit / 4 // clients without a login leave a quarter to users
		}
		for _, check := range []struct { // one after the other: they need what the others would use
			name string
			run  func(*suite, fsm.Limits)
		}{
			{"Body", checkLimitBody},
			{"MailboxMessages", checkLimitMailboxMessages},
			{"MailboxBytes", checkLimitMailboxBytes},
			{"Flood", checkLimitFlood},
			{"Users", checkLimitUsers},
		} {
			t.Run(check.name, func(t *testing.T) { check.run(newSuite(t, svc), limits) })
		}
	})
}

// wantLimit checks that a command is refused because of a limit, and that the detail has the
// limit.
func (s *suite) wantLimit(code parley.Code, limit uint64, c parley.Command) {
	s.Helper()
	if r := s.want(code, c); !strings.Contains(r.Detail, fmt.Sprint(limit)) {
		s.Errorf("%v: the detail %q does not name the limit %d", code, r.Detail, limit)
	}
}

func checkLimitBody(s *suite, l fsm.Limits) {
	user, _ := s.create("u")
	body := strings.Repeat("x", int(l.BodyBytes))
	s.ok(text(user, body))
	s.wantLimit(parley.CodeBodyTooLarge, l.BodyBytes, text(user, body+"x"))
	s.ok(parley.DeleteUser{Name: user})
}

func checkLimitMailboxMessages(s *suite, l fsm.Limits) {
	user, _ := s.create("u")
	most := int(l.MailboxMessages)
	first := s.send(user, most)[0]
	s.wantLimit(parley.CodeMailboxFull, l.MailboxMessages, text(user, "x"))
	s.ok(parley.Ack{User: user, UpTo: first}) // room for one
	s.sendFrom(user, most+1, most+1)
	s.wantLimit(parley.CodeMailboxFull, l.MailboxMessages, text(user, "x"))
	s.checkBodies("in the end", s.mail(user), 2, most+1)
	s.ok(parley.DeleteUser{Name: user})
}

func checkLimitMailboxBytes(s *suite, l fsm.Limits) {
	user, _ := s.create("u")
	n := l.MailboxBytes / l.BodyBytes
	body := strings.Repeat("x", int(l.BodyBytes))
	first := s.ok(text(user, body)).Message
	for range n - 1 {
		s.ok(text(user, body))
	}
	s.wantLimit(parley.CodeMailboxFull, l.MailboxBytes, text(user, body))
	s.ok(parley.Ack{User: user, UpTo: first})
	s.ok(text(user, body))
	s.wantLimit(parley.CodeMailboxFull, l.MailboxBytes, text(user, body))
	s.ok(parley.DeleteUser{Name: user})
}

func checkLimitFlood(s *suite, l fsm.Limits) {
	owner, _ := s.create("owner")
	flooder, _ := s.create("flooder")
	room := "#" + s.name("room")
	s.ok(parley.CreateRoom{Name: room, By: owner})
	first := s.ok(parley.Send{From: owner, To: room, Body: "x"}).Message
	s.ok(parley.SetRole{Room: room, By: flooder, Role: parley.RoomMember})
	var last parley.Result
	for range 2 * l.MailboxMessages {
		if last = s.do(parley.Send{From: flooder, To: room, Body: "y"}); last.Code != parley.CodeOK {
			break
		}
	}
	if last.Reason != parley.ReasonRoomRateLimit {
		s.Errorf("the flood ends with %v, want %s", last.Err(), parley.ReasonRoomRateLimit)
	}
	if kept := s.get(parley.History{Of: room, By: owner}).Messages; len(kept) == 0 || kept[0].ID != first {
		s.Errorf("the flood has evicted the history: %v", kept)
	}
	s.ok(parley.DeleteRoom{Name: room, By: owner})
	s.ok(parley.DeleteUser{Name: owner})
	s.ok(parley.DeleteUser{Name: flooder})
}

func checkLimitUsers(s *suite, l fsm.Limits) {
	for i := range l.Users {
		s.create(fmt.Sprint(i))
	}
	s.wantLimit(parley.CodeTooManyUsers, l.Users, parley.CreateUser{Name: s.name("more")})
	s.want(parley.CodeNameTaken, parley.CreateUser{Name: s.name("0")})
	s.ok(parley.DeleteUser{Name: s.name("0")})
	s.create("more")
	s.ok(parley.DeleteUser{Name: s.name("more")})
	for i := 1; i < int(l.Users); i++ {
		s.ok(parley.DeleteUser{Name: s.name(fmt.Sprint(i))})
	}
}
