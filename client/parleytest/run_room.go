package parleytest

import (
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// checkRooms: members can post and read, and a watch delivers direct and room messages in one order.
// RunRoomRights checks who may do what.
func checkRooms(s *suite) {
	ann, _ := s.create("ann")
	bob, _ := s.create("bob")
	cy, _ := s.create("cy")
	room := "#" + s.name("room")
	s.ok(parley.CreateRoom{Name: room, By: ann, Settings: parley.RoomSettings{Topic: "a topic"}})
	s.want(parley.CodeNameTaken, parley.CreateRoom{Name: room, By: bob})
	s.want(parley.CodeBadName, parley.CreateRoom{Name: "room", By: bob})
	s.want(parley.CodeNoSuchUser, parley.SetRole{Room: room + "-2", By: bob, Role: parley.RoomMember})
	s.ok(parley.SetRole{Room: room, By: bob, Role: parley.RoomMember})

	w := s.watch(bob, 0)
	say := func(from, to, body string) { s.ok(parley.Send{From: from, To: to, Body: body}) }
	say(ann, bob, "1") // shown when the watch runs
	w.wants("", "1")
	say(ann, room, "2")
	say(ann, bob, "3")
	say(bob, room, "4")
	w.wants(room, "2")
	w.wants("", "3")
	w.wants(room, "4")

	read := func(q parley.History) (bodies []string) {
		q.Of = room
		r := s.get(q)
		s.checkCode(r, parley.CodeOK, q)
		for _, m := range r.Messages {
			bodies = append(bodies, m.Body)
		}
		return bodies
	}
	if got := read(parley.History{By: ann}); !slices.Equal(got, []string{"2", "4"}) {
		s.Errorf("history: %q", got)
	}
	if got := read(parley.History{By: ann, Limit: 1}); !slices.Equal(got, []string{"4"}) {
		s.Errorf("the last message: %q", got)
	}

	var found []string
	for q, more := (parley.Search{By: bob, From: ann}), true; more; {
		r := s.get(q)
		for _, m := range r.Messages {
			found = append(found, m.Body)
		}
		q.Before, more = r.Last, r.More
	}
	if !slices.Equal(found, []string{"3", "2", "1"}) {
		s.Errorf("search: %q", found)
	}

	s.ok(parley.SetRole{Room: room, By: ann, User: bob, Role: parley.RoomBanned})
	say(ann, room, "5")
	say(ann, bob, "6")
	w.wants("", "6")

	r := s.get(parley.ShowRoom{Name: room, By: ann})
	s.checkCode(r, parley.CodeOK, "ShowRoom")
	if r.Room == nil || r.Room.Name != room || r.Room.Settings.Topic != "a topic" || r.Room.Messages != 3 || len(r.Room.Members) != 2 {
		s.Errorf("the room: %+v", r.Room)
	}
	for by, want := range map[string]int{bob: 2, cy: 1, "": 1} { // only members, and bob himself, see that he is banned
		if r := s.get(parley.ShowRoom{Name: room, By: by}); r.Room == nil || len(r.Room.Members) != want {
			s.Errorf("%q is shown the room %+v", by, r.Room)
		}
	}
	if got := s.get(parley.Rooms{Pattern: "^" + room + "$"}).Names; !slices.Contains(got, room) {
		s.Errorf("rooms: %q", got)
	}
	summary := parley.RoomSummary{Name: room, Settings: parley.RoomSettings{Topic: "a topic"}, Members: 1}
	if got := s.get(parley.Rooms{Pattern: "^" + room + "$", Summaries: true}).Rooms; !slices.Contains(got, summary) {
		s.Errorf("summaries: %+v", got)
	}
	s.ok(parley.SetRoom{Name: room, By: ann, Change: parley.RoomChange{Hidden: new(true)}})
	for by, want := range map[string]int{ann: 1, bob: 0, cy: 0, "": 0} { // bob is banned
		if got := s.get(parley.Rooms{Pattern: "^" + room + "$", By: by}).Names; len(got) != want {
			s.Errorf("%q sees the hidden rooms %q", by, got)
		}
	}
	s.ok(parley.SetRole{Room: room, By: ann, Role: parley.RoomMember}) // an owner who joins again stays the owner
	s.ok(parley.SetRoom{Name: room, By: ann, Change: parley.RoomChange{Hidden: new(false)}})
	s.ok(parley.SetRole{Room: room, By: ann, Role: parley.RoomNobody})
	s.ok(parley.SetRole{Room: room, By: cy, Role: parley.RoomMember}) // the first one in an empty room is its owner
	s.ok(parley.SetRole{Room: room, By: ann, Role: parley.RoomMember})
	s.want(parley.CodePermissionDenied, parley.DeleteRoom{Name: room, By: ann})
	s.ok(parley.DeleteRoom{Name: room, By: cy})
	s.want(parley.CodeNoSuchUser, parley.Send{From: ann, To: room, Body: "gone"})
}

// checkProfile: a device learns what another one has stored.
func checkProfile(s *suite) {
	ann, _ := s.create("ann")
	before := s.get(parley.GetProfile{User: ann}).Profile
	s.ok(parley.SetProfile{User: ann, Item: "muted:#ops", Value: "yes"})
	after := s.get(parley.GetProfile{User: ann}).Profile
	if before == nil || after == nil || len(before.Items) > 0 || after.Items["muted:#ops"] != "yes" {
		s.Errorf("the profile was %+v, and is %+v", before, after)
	}
}

// checkRemoved: members learn whether a user has left or was removed. Others do not.
func checkRemoved(s *suite) {
	ann, _ := s.create("ann")
	bob, _ := s.create("bob")
	room := "#" + s.name("room")
	s.ok(parley.CreateRoom{Name: room, By: ann})
	for _, by := range []string{ann, bob} {
		s.ok(parley.SetRole{Room: room, By: bob, Role: parley.RoomMember})
		s.ok(parley.SetRole{Room: room, By: by, User: bob, Role: parley.RoomNobody})
		for _, reader := range []string{ann, bob, ""} {
			r := s.get(parley.ShowRoom{Name: room, By: reader}).Room
			if r == nil || slices.Contains(r.Removed, bob) != (by == ann && reader != "") {
				s.Errorf("%s has ended the membership of %s, and %q is shown %+v", by, bob, reader, r)
			}
		}
	}
	s.ok(parley.SetRoom{Name: room, By: ann, Change: parley.RoomChange{Hidden: new(true)}})
	for _, by := range []string{ann, bob} {
		s.ok(parley.SetRole{Room: room, By: ann, User: bob, Role: parley.RoomInvited})
		s.ok(parley.SetRole{Room: room, By: bob, Role: parley.RoomMember})
		s.ok(parley.SetRole{Room: room, By: by, User: bob, Role: parley.RoomNobody})
		for _, reader := range []string{bob, ""} {
			r := s.get(parley.ShowRoom{Name: room, By: reader})
			if r.Code != parley.CodeNoSuchUser || (r.Reason == parley.ReasonRemovedFromRoom) != (by == ann && reader == bob) {
				s.Errorf("%s has ended the membership of %s in a hidden room, and %q is shown %+v", by, bob, reader, r)
			}
		}
	}
}

// wants checks the next message.
func (w *watcher) wants(to, body string) {
	w.s.Helper()
	select {
	case m := <-w.mail:
		if m.To != to || m.Body != body {
			w.s.Fatalf("shown: %+v, want %q in %q", m, body, to)
		}
	case err := <-w.ended:
		w.s.Fatalf("the watch ended: %v", err)
	case <-w.s.ctx.Done():
		w.s.Fatalf("%q in %q is not shown", body, to)
	}
}

// checkRoomChange checks that SetRoom sets and clears the settings that it gives, and keeps the others.
func checkRoomChange(s *suite) {
	ann, _ := s.create("Ann")
	room := s.roomOf("Room", ann)
	onCall := ann
	for _, change := range []parley.RoomChange{
		{Topic: new("disks"), Hidden: new(true), InviteOnly: new(true), Moderated: new(true), RetentionDays: new(uint32(7))},
		{OnCall: &onCall},
		{Topic: new(""), Moderated: new(false), RetentionDays: new(uint32(0))},
		{},
	} {
		s.ok(parley.SetRoom{Name: room, By: ann, Change: change})
	}
	want := parley.RoomSettings{Hidden: true, InviteOnly: true, OnCall: ann}
	if got := s.get(parley.ShowRoom{Name: room, By: ann}).Room.Settings; got != want {
		s.Errorf("the settings are %+v, want %+v", got, want)
	}
	if onCall != ann {
		s.Errorf("SetRoom has changed the caller's variable from %q to %q", ann, onCall)
	}
}
