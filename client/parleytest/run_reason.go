package parleytest

import (
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// checkRefusalsHaveReasons: refusals with the same code differ in their reason, for commands and for
// queries, and a retry gets the same reason.
func checkRefusalsHaveReasons(s *suite) {
	ann, _ := s.create("ann")
	bob, _ := s.create("bob")
	eve, _ := s.create("eve")
	room := "#" + s.name("room")
	nobody := s.name("nobody")
	nowhere := "#" + s.name("nowhere")
	s.ok(parley.CreateRoom{Name: room, By: ann, Settings: parley.RoomSettings{InviteOnly: true}})
	s.ok(parley.SetRole{Room: room, By: ann, User: eve, Role: parley.RoomBanned})

	check := func(what any, r parley.Result, code parley.Code, reason parley.Reason) {
		s.Helper()
		s.checkCode(r, code, what)
		if got := parley.ReasonOf(r.Err()); got != reason {
			s.Errorf("%#.200v: reason %s (%s), want %s", what, got, r.Detail, reason)
		}
	}
	for _, c := range []struct {
		command parley.Command
		code    parley.Code
		reason  parley.Reason
	}{
		{parley.CreateUser{Name: ann}, parley.CodeNameTaken, parley.CodeNameTaken.Reason()},
		{parley.CreateUser{Name: "a,b"}, parley.CodeBadName, parley.ReasonNameHasComma},
		{parley.CreateUser{Name: strings.Repeat("x", 65)}, parley.CodeBadName, parley.ReasonNameTooLong},
		{text(nobody, "hello"), parley.CodeNoSuchUser, parley.ReasonNoSuchUser},
		{text(nowhere, "hello"), parley.CodeNoSuchUser, parley.ReasonNoSuchRoom},
		{parley.SetRole{Room: nowhere, By: ann, User: bob, Role: parley.RoomInvited}, parley.CodeNoSuchUser, parley.ReasonNoSuchRoom},
		{parley.SetRole{Room: room, By: ann, User: nobody, Role: parley.RoomInvited}, parley.CodeNoSuchUser, parley.ReasonNoSuchUser},
		{parley.SetRole{Room: room, By: ann, User: bob, Role: parley.RoomOwner}, parley.CodePermissionDenied, parley.ReasonTargetNotAMember},
		{parley.Send{From: bob, To: room, Body: "hello"}, parley.CodePermissionDenied, parley.ReasonNotAMember},
		{parley.SetRole{Room: room, By: bob, Role: parley.RoomMember}, parley.CodePermissionDenied, parley.ReasonRoomInviteOnly},
		{parley.SetRole{Room: room, By: eve, Role: parley.RoomMember}, parley.CodePermissionDenied, parley.ReasonBanned},
	} {
		request := parley.Request{Session: s.openSession(), Seq: 1, Command: c.command}
		for range 2 { // the second attempt gets the stored answer
			check(c.command, s.request(request), c.code, c.reason)
		}
	}
	for _, q := range []struct {
		query  parley.Query
		reason parley.Reason
	}{
		{parley.Inbox{User: nobody}, parley.ReasonNoSuchUser},
		{parley.ShowRoom{Name: nowhere}, parley.ReasonNoSuchRoom},
	} {
		check(q.query, s.get(q.query), parley.CodeNoSuchUser, q.reason)
	}
}
