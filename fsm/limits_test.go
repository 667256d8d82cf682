package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// TestDiskFull checks that nothing new is stored while the disks are nearly full, and that commands
// which free space still work.
func TestDiskFull(t *testing.T) {
	f := start(t, Config{})
	l := newTestLog(t, f)
	l.cmd(parley.CreateUser{Name: "ann"})
	l.cmd(parley.CreateUser{Name: "bob"})
	sent := l.cmd(parley.Send{From: "ann", To: "bob", Body: "text"}).Message
	l.setLimits(Limits{DiskFull: true})
	for _, c := range []parley.Command{
		parley.Send{To: "bob", Body: "x"},
		parley.CreateUser{Name: "eve"},
		parley.StoreUser{Name: "eve", Verifier: "v"},
		parley.CreateRoom{Name: "#full", By: "ann"},
	} {
		if r := l.cmd(c); r.Code == parley.CodeOK || r.Reason != parley.ReasonDiskFull {
			t.Errorf("%T: %+v", c, r)
		}
	}
	sendRedaction := func(id parley.MessageID) parley.Result {
		values := map[string]string{parley.AttrKind: parley.KindRedaction, parley.AttrRe: id.String()}
		return l.cmd(parley.Send{From: "ann", To: "bob", Attributes: parley.MakeAttributes(values)})
	}
	redaction := sendRedaction(sent)
	if redaction.Code != parley.CodeOK {
		t.Errorf("redacting a message: %+v", redaction)
	}
	// Redactions are messages too, so an endless series of them would fill the disks.
	for _, id := range []parley.MessageID{sent, redaction.Message} {
		if r := sendRedaction(id); r.Code != parley.CodeBadRequest {
			t.Errorf("redacting a message again: %+v", r)
		}
	}
	for _, c := range []parley.Command{
		parley.Ack{User: "bob", UpTo: sent}, parley.DeleteUser{Name: "ann"},
	} {
		if r := l.cmd(c); r.Code != parley.CodeOK {
			t.Errorf("%T: %+v", c, r)
		}
	}
	l.checkpoint()
	if !f.Limits().DiskFull {
		t.Error("the limits do not say that the disks are full")
	}
	l.setLimits(Limits{})
	if r := l.cmd(parley.Send{To: "bob", Body: "x"}); r.Code != parley.CodeOK {
		t.Errorf("when there is space: %+v", r)
	}
}

// TestManyInvitations checks that others cannot use up a user's quota of rooms with invitations.
func TestManyInvitations(t *testing.T) {
	s := newScript(t)
	s.line("create ann")
	s.line("create bob")
	last := ""
	for i := range maxRoomsOfUser {
		s.line(fmt.Sprintf("room bob #%d open 0", i))
		last = s.line(fmt.Sprintf("role bob #%d ann invited", i))
	}
	if !strings.HasPrefix(last, parley.CodeTooManyUsers.String()) {
		t.Errorf("the last invitation: %s", last)
	}
	if got := s.line("room ann #mine open 0"); got != "ok\n" {
		t.Errorf("an own room: %s", got)
	}
}

// TestManyBans checks that one user cannot fill the memory of all nodes by banning made-up names.
func TestManyBans(t *testing.T) {
	s := newScript(t)
	s.line("create ann")
	s.line("room ann #ops open 0")
	for i := range maxBans {
		s.line(fmt.Sprintf("role ann #ops nobody%d banned", i))
	}
	s.line("restart")
	if got := s.line("role ann #ops one-more banned"); !strings.HasPrefix(got, parley.CodeTooManyUsers.String()) {
		t.Errorf("the ban after the last one: %s", got)
	}
	s.line("role ann #ops nobody0 nobody")
	if got := s.line("role ann #ops one-more banned"); got != "ok\n" {
		t.Errorf("a ban in the place of another one: %s", got)
	}
}

// TestMembersInviteOnlySoMany checks that a member cannot fill a room with invitations.
func TestMembersInviteOnlySoMany(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{"create ann", "create eve", "create bob", "room ann #ops open 0", "role eve #ops _ member"} {
		s.line(line)
	}
	for i := range maxInvited {
		s.line(fmt.Sprintf("create guest%d", i))
		if got := s.line(fmt.Sprintf("role eve #ops guest%d invited", i)); got != "ok\n" {
			t.Fatalf("invitation %d: %s", i, got)
		}
	}
	if got := s.line("role eve #ops bob invited"); !strings.Contains(got, "limit of 100 invited users") {
		t.Errorf("the invitation after the last one: %s", got)
	}
	if got := s.line("role ann #ops bob invited"); got != "ok\n" {
		t.Errorf("an invitation by the owner: %s", got)
	}
}

// TestSpamDoesNotEvictDMHistory checks that direct messages from many new users do not evict a DM
// history in which the recipient has taken part.
func TestSpamDoesNotEvictDMHistory(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{"create ann", "create bob", "send bob ann hi", "send ann bob hello"} {
		s.line(line)
	}
	for i := range maxDMs + 1 {
		s.line(fmt.Sprintf("create eve%d", i))
		s.line(fmt.Sprintf("send eve%d ann spam", i))
	}
	if got := s.line("history ann bob 0 0 0"); !strings.Contains(got, "hello") {
		t.Errorf("the DM history with bob: %s", got)
	}
	if got := s.line("history ann eve0 0 0 0"); strings.Contains(got, "spam") {
		t.Errorf("the oldest DM history in which ann has not replied: %s", got)
	}
	// Lower the space limit until the history is over its quota, which is at most half of it.
	s.f.st.limits.MailBytes = (s.f.st.textBytes + costMessage*s.f.st.messages) / 2 * 3
	for i := range maxDMs / 10 {
		s.line(fmt.Sprintf("create late%d", i))
		s.line(fmt.Sprintf("send late%d ann spam", i))
	}
	if got := s.line("history ann eve100 0 0 0"); !strings.Contains(got, "spam") {
		t.Errorf("a DM history was evicted for a new one that had no space: %s", got)
	}
}

// TestAnonymousQuotaOfMembersAndDMs checks that anonymous clients cannot fill the memory of all
// nodes with room memberships or DM histories.
func TestAnonymousQuotaOfMembersAndDMs(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{"create ann", "create bob", "room ann #ops open 0", "role ann #ops eve banned", "restart"} {
		s.line(line)
	}
	if s.f.st.members != 2 {
		t.Errorf("%d members after a restart, want 2", s.f.st.members)
	}
	// Pretend that the anonymous quota is used up. The last quarter is for logged-in users.
	s.f.st.members, s.f.st.dmIndex.count = maxMembers/4*3, maxAllDMs/4*3
	if got := s.line("role bob #ops bob member"); !strings.HasPrefix(got, parley.CodeTooManyUsers.String()) {
		t.Errorf("the member after the last one: %s", got)
	}
	s.line("send ann bob hi")
	if len(s.f.st.dmPeers) > 0 {
		t.Error("a DM history was created beyond the quota")
	}
	s.line("role ann #ops eve nobody")
	if got := s.line("role bob #ops bob member"); got != "ok\n" {
		t.Errorf("a member in the place of another one: %s", got)
	}
}

// TestTopic checks that a room's topic must be one short line of UTF-8, which is all IRC can show.
func TestTopic(t *testing.T) {
	for topic, want := range map[string]parley.Code{
		strings.Repeat("t", maxTopic):   parley.CodeOK,
		strings.Repeat("t", maxTopic+1): parley.CodeBadText,
		"two\nlines":                    parley.CodeBadText,
		"\xff":                          parley.CodeBadText,
	} {
		var b Batch
		create := parley.CreateRoom{Name: "#ops", By: "ann", Settings: parley.RoomSettings{Topic: topic}}
		if r, _ := b.Add(parley.Request{Command: create}); r.Code != want {
			t.Errorf("%.10q with %d bytes: %v, want %v", topic, len(topic), r.Code, want)
		}
	}
}

// TestFullDeletesNothing checks that a message which is refused for lack of space evicts no others.
func TestFullDeletesNothing(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{
		"create ann", "create bob", "room ann #news open 2",
		"send ann #news one", "send ann #news two", "limits 0 0 0 1500 0 0",
	} {
		s.line(line)
	}
	for range 20 { // use up the space for unread messages
		s.line("send _ bob x*10")
	}
	if got := s.line("send ann #news x*900"); !strings.HasPrefix(got, parley.CodeMailboxFull.String()) {
		t.Fatal(got)
	}
	if got := s.line("history ann #news 0 0 0"); !strings.Contains(got, "one") {
		t.Errorf("a refused message has deleted another one: %s", got)
	}
}

// TestWhyNotInRoom checks that a refusal names a ban only to a user who is kept from joining by it.
func TestWhyNotInRoom(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{
		"create ann", "create bob", "create eve", "room ann #ops open 0",
		"role bob #ops _ member", "role ann #ops bob moderator", "role ann #ops eve banned",
	} {
		s.line(line)
	}
	for line, want := range map[string]reason{"role eve #ops _ member": refusedBanned.reason, "role bob #ops bob member": refusedRoleTooLow.reason} {
		if got := s.line(line); !strings.Contains(got, reasons[want].text) {
			t.Errorf("%s: %s", line, got)
		}
	}
}
