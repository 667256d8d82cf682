package fsm

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// A page of messages must fit into a frame. A page of the newest messages leaves out older ones to
// fit, and a message that exceeds the size limit gets a page of its own.
func TestPagesOfLongMessages(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{"limits 1000000 1000 100000000 1000000000 100 1000000", "create ann", "create bob"} {
		s.line(line)
	}
	const all = "abcdefghijklmnopqrst"
	for _, letter := range strings.Split(all, "") {
		s.line("send ann bob " + letter + "*5000")
	}
	read := func(r parley.Result) (letters string) {
		for _, m := range r.Messages {
			letters += m.Body[:1]
		}
		return letters
	}
	if got := read(s.f.history(parley.History{By: "ann", Of: "bob"})); !strings.HasSuffix(all, got) || len(got) < 10 {
		t.Errorf("the last messages of %s are %s", all, got)
	}
	s.line("send bob ann y*200000")
	s.line("send bob ann z*200000")
	if got := read(s.f.inbox(parley.Inbox{User: "ann"})); got != "y" {
		t.Errorf("the page with a long message is %q", got)
	}
}

// The pages of a watch contain each message once and in log order, however many rooms the user is in.
func TestWatchedInManyRooms(t *testing.T) {
	s := newScript(t)
	s.line("create bob")
	s.line("create ann")
	for room := range 10 {
		s.line(fmt.Sprintf("room ann #%d open 0", room))
	}
	sent := 0
	say := func(to string, n int) {
		for ; n > 0; n-- {
			s.line(fmt.Sprintf("send ann %s %d", to, sent))
			sent++
		}
	}
	say("ann", 300)
	for room := range 10 {
		say(fmt.Sprintf("#%d", 9-room), 300) // fill the rooms in the reverse of the order in which ann joined them
	}
	read, at, more := 0, parley.MessageID(0), true
	for more {
		r := s.f.Watched("ann", at, 0, 0, nil)
		for _, m := range r.Messages {
			if m.Body != strconv.Itoa(read) {
				t.Fatalf("message %s comes after %d", m.Body, read-1)
			}
			read, at = read+1, m.ID
		}
		more = r.More
	}
	if read != sent {
		t.Errorf("read %d of %d messages", read, sent)
	}
}

// ShowRoom includes the requesting user, even if the room has more members than a result can list.
func TestShowRoomHasWhoAsks(t *testing.T) {
	s := newScript(t)
	s.line("create zoe")
	s.line("room zoe #big open 0")
	for i := range maxListedMembers + 1 {
		name := fmt.Sprintf("user%04d", i)
		s.line("create " + name)
		s.line("role " + name + " #big " + name + " member")
	}
	last := fmt.Sprintf("user%04d", maxListedMembers)
	r := s.f.showRoom(parley.ShowRoom{Name: "#big", By: last})
	roles := make(map[string]parley.RoomRole)
	for _, m := range r.Room.Members {
		roles[m.User] = m.Role
	}
	if len(roles) != maxListedMembers || roles["zoe"] != parley.RoomOwner || roles[last] != parley.RoomMember {
		t.Errorf("%d members, the owner has the role %v, the user who asks %v", len(roles), roles["zoe"], roles[last])
	}
}

// TestPages checks that long results come in pages that fit into a frame, whether the data is in
// memory or in the checkpoint.
func TestPages(t *testing.T) {
	f := start(t, Config{CheckpointEvery: time.Hour})
	l := newTestLog(t, f)
	l.cmd(parley.CreateUser{Name: "bob"})
	for i := range 900 {
		if i%300 == 299 {
			l.checkpoint()
		}
		l.cmd(parley.Send{From: "ann", To: "bob", Body: fmt.Sprintf("%d %s", i+1, strings.Repeat("x", i))})
	}
	l.cmd(parley.Send{To: "bob", Body: strings.Repeat("y", 64<<10)})
	next, pages := uint64(1), 0
	for after := parley.MessageID(0); ; pages++ {
		r := f.inbox(parley.Inbox{User: "bob", After: after})
		size := 0
		for _, m := range r.Messages {
			size += len(m.Body) + len(m.From)
			if m.Number != next || next <= 900 && !strings.HasPrefix(m.Body, fmt.Sprint(next)+" ") {
				t.Fatalf("message %d where %d was due", m.Number, next)
			}
			after = m.ID
			next++
		}
		if len(r.Messages) == 0 || len(r.Messages) > pageMessages || size > pageBytes && len(r.Messages) > 1 {
			t.Fatalf("%d messages of %d bytes", len(r.Messages), size)
		}
		if !r.More {
			break
		}
	}
	if next != 902 || pages < 6 {
		t.Errorf("%d messages in %d pages", next-1, pages)
	}

	for i := range 5000 {
		if i == 2500 {
			l.checkpoint()
		}
		l.cmd(parley.CreateUser{Name: fmt.Sprintf("User-%04d-%s", i, strings.Repeat("z", 20))})
	}
	for _, pattern := range []string{"", "User", "^User-", "z$"} {
		n, last, pages := 0, "", 0
		for more := true; more; pages++ {
			r := f.listUsers(parley.Users{Pattern: pattern, After: last})
			for _, name := range r.Names {
				if name <= last && last != "bob" {
					t.Fatalf("%s after %s", name, last)
				}
				last = name
			}
			n, more = n+len(r.Names), r.More
		}
		if want := 5000; n != want && !(pattern == "" && n == want+1) || pages < 3 {
			t.Errorf("pattern %q: %d names in %d pages", pattern, n, pages)
		}
	}
}
