package parleytest

import "github.com/parley-chat/parley/api/parley"

// The suite has no login, so it cannot send urgent messages. It checks what surrounds them.

// checkWatchOnCall: only a member can be on call. When that member goes, the room is told with an event and a
// notice, each with an ID of its own.
func checkWatchOnCall(s *suite) {
	ann, _ := s.create("ann")
	bob, _ := s.create("bob")
	room := s.roomOf("room", ann)
	want := parley.RoomSettings{OnCall: bob, EscalateAfter: 60}
	onCall := parley.SetRoom{Name: room, By: ann, Change: want.AsChange()}
	s.want(parley.CodePermissionDenied, onCall)
	s.ok(parley.SetRole{Room: room, By: bob, Role: parley.RoomMember})
	live := s.watchEvents(ann)
	s.ok(onCall)
	live.wantsEvent(parley.Event{Kind: parley.EventSettings, Conversation: room, By: ann, Settings: want})
	if m := live.next(); !m.Attributes.IsSystem() || !m.Attributes.Mentions(bob) {
		s.Errorf("got %+v, want a notice of the cluster that mentions %s", m, bob)
	}
	live.wantsEvent(parley.Event{Kind: parley.EventUrgent, Conversation: room})
	if got := s.get(parley.ShowRoom{Name: room, By: ann}).Room.Settings; got != want {
		s.Errorf("the settings are %+v, want %+v", got, want)
	}

	s.ok(parley.SetRole{Room: room, By: bob, Role: parley.RoomNobody})
	left := live.wantsEvent(roleEvent(room, bob, bob, parley.RoomMember, parley.RoomNobody))
	for _, w := range []*watcher{live, s.resumeEvents(ann, left)} {
		cleared := w.wantsEvent(parley.Event{Kind: parley.EventSettings, Conversation: room, Settings: parley.RoomSettings{EscalateAfter: 60}})
		if m := w.next(); !m.Attributes.IsSystem() || m.To != room || m.ID <= cleared || cleared <= left {
			s.Errorf("after the events %v and %v comes %+v, want a notice of the cluster", left, cleared, m)
		}
	}
}

func checkNoReports(s *suite) {
	ann, _ := s.create("ann")
	room := s.roomOf("room", ann)
	forged := s.ok(parley.Send{From: ann, To: room, Body: "ordinary", Attributes: "system=true\n"}).Message
	if m := s.get(parley.History{Of: room, By: ann}).Messages[0]; m.Attributes.IsSystem() {
		s.Errorf("a client has sent a notice of the cluster: %+v", m)
	}
	for _, id := range []parley.MessageID{0, forged} {
		if r := s.get(parley.GetReport{Conversation: room, ID: id, By: ann}); r.Reason != parley.ReasonNoSuchReport {
			s.Errorf("the report of %v: %+v", id, r)
		}
	}
	if r := s.get(parley.ListUrgent{User: ann}); r.Code != parley.CodeOK || len(r.Alarms) > 0 {
		s.Errorf("the urgent messages for %s: %+v", ann, r)
	}
	s.checkCode(s.get(parley.ListUrgent{User: s.name("nobody")}), parley.CodeNoSuchUser, "the urgent messages for nobody")
}

// checkPagingProblems: a command that keeps a room from paging returns a warning, and only members see the problem.
func checkPagingProblems(s *suite) {
	ann, _ := s.create("ann")
	bob, _ := s.create("bob")
	room := s.roomOf("room", ann)
	list := parley.ListAlerts{Room: room, By: bob}
	s.checkCode(s.get(list), parley.CodePermissionDenied, list)
	s.ok(parley.SetRole{Room: room, By: bob, Role: parley.RoomMember})
	if s.ok(parley.SetRoom{Name: room, By: ann, Change: parley.RoomChange{OnCall: &bob}}).Warning == "" {
		s.Errorf("%s is put on call without a device, and without a warning", bob)
	}
	if got := s.get(list).Alerts; got == nil || got.OnCall != bob || len(got.Problems) != 1 {
		s.Errorf("the list is %+v, want one problem with %s", got, bob)
	}
	if s.ok(parley.SetRole{Room: room, By: bob, Role: parley.RoomNobody}).Warning == "" {
		s.Errorf("%s leaves while on call, without a warning", bob)
	}
}
