package fsm

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/parley-chat/parley"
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
		r := s.f.Watched("ann", at, 0, 0)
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
