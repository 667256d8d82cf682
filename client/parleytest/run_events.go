package parleytest

import (
	"context"
	"reflect"
	"strconv"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// watchEvents starts a watch with events from the start, and waits until it has begun.
func (s *suite) watchEvents(user string) *watcher {
	s.Helper()
	w := s.watchWith(parley.WithEvents(s.ctx), user, 0)
	s.ok(parley.Send{To: user, Body: "begun"})
	w.wants("", "begun")
	return w
}

// resumeEvents starts a watch with events after an ID.
func (s *suite) resumeEvents(user string, after parley.MessageID) *watcher {
	return s.watchWith(parley.WithEvents(s.ctx), user, after)
}

// wantsEvent checks that an event is next, and returns its ID.
func (w *watcher) wantsEvent(want parley.Event) parley.MessageID {
	w.s.Helper()
	m := w.next()
	inLog := want.Kind != parley.EventTyping && want.Kind != parley.EventResync
	if m.Event != nil {
		want.Previous = m.Event.Previous // not every Service has it
	}
	if !reflect.DeepEqual(m.Event, &want) || m.Time.IsZero() || inLog != (m.ID != 0) {
		w.s.Fatalf("%s is shown %+v with the event %+v, want %+v", w.user, m, m.Event, want)
	}
	return m.ID
}

// wantsNothing checks that a new direct message is next.
func (w *watcher) wantsNothing() {
	w.s.Helper()
	w.s.ok(parley.Send{To: w.user, Body: "nothing else"})
	w.wants("", "nothing else")
}

func roleEvent(room, by, user string, previous, role parley.RoomRole) parley.Event {
	return parley.Event{Kind: parley.EventRole, Conversation: room, By: by, User: user, PreviousRole: previous, Role: role}
}

func topicEvent(room, by, topic string) parley.Event {
	settings := parley.RoomSettings{Topic: topic}
	return parley.Event{Kind: parley.EventSettings, Conversation: room, By: by, Settings: settings, TopicChanged: true}
}

// roomOf creates a room with an owner and further members.
func (s *suite) roomOf(suffix, owner string, members ...string) string {
	s.Helper()
	room := "#" + s.name(suffix)
	s.ok(parley.CreateRoom{Name: room, By: owner})
	for _, user := range members {
		s.ok(parley.SetRole{Room: room, By: user, Role: parley.RoomMember})
	}
	return room
}

func (s *suite) setTopic(room, by, topic string) {
	s.Helper()
	s.ok(parley.SetRoom{Name: room, By: by, Change: parley.RoomChange{Topic: new(topic)}})
}

// checkWatchEvents: changes arrive in order with the messages, name their author, and reach only the
// members and the user concerned. A watch that has not asked for them gets none.
func checkWatchEvents(s *suite) {
	ann, _ := s.create("Ann")
	bob, _ := s.create("Bob")
	s.ok(parley.SetProfile{User: ann, Item: "older", Value: "than the watch"})
	owner, guest := s.watchEvents(ann), s.watchEvents(bob)
	plain := s.watch(bob, 0)
	both := func(want parley.Event) {
		s.Helper()
		if one, other := owner.wantsEvent(want), guest.wantsEvent(want); one != other {
			s.Errorf("%+v has the IDs %v and %v", want, one, other)
		}
	}

	room := s.roomOf("Room", ann)
	owner.wantsEvent(roleEvent(room, ann, ann, parley.RoomNobody, parley.RoomOwner))
	s.ok(parley.SetRole{Room: room, By: ann, User: bob, Role: parley.RoomInvited})
	both(roleEvent(room, ann, bob, parley.RoomNobody, parley.RoomInvited))
	s.setTopic(room, ann, "for members")
	s.ok(parley.SetRole{Room: room, By: bob, Role: parley.RoomMember})
	s.ok(parley.Send{From: ann, To: room, Body: "hello"})
	s.setTopic(room, ann, "welcome")
	s.setTopic(room, ann, "welcome") // changes nothing
	owner.wantsEvent(topicEvent(room, ann, "for members"))
	both(roleEvent(room, bob, bob, parley.RoomInvited, parley.RoomMember))
	owner.wants(room, "hello")
	guest.wants(room, "hello")
	both(topicEvent(room, ann, "welcome"))
	plain.wants("", "begun")
	plain.wants(room, "hello")

	s.ok(parley.SetRole{Room: room, By: ann, User: bob, Role: parley.RoomNobody})
	s.setTopic(room, ann, "without bob")
	both(roleEvent(room, ann, bob, parley.RoomMember, parley.RoomNobody))
	owner.wantsEvent(topicEvent(room, ann, "without bob"))

	s.ok(parley.SetProfile{User: bob, Item: "muted:#ops", Value: "yes"})
	guest.wantsEvent(parley.Event{Kind: parley.EventProfile})

	s.ok(parley.SetRole{Room: room, By: ann, User: bob, Role: parley.RoomInvited})
	both(roleEvent(room, ann, bob, parley.RoomNobody, parley.RoomInvited))
	s.ok(parley.DeleteRoom{Name: room, By: ann})
	both(parley.Event{Kind: parley.EventRoomDeleted, Conversation: room, By: ann})
	guest.wantsNothing()
	plain.wants("", "nothing else")
	if unread := s.inbox(bob).Unread; unread != 2 {
		s.Errorf("%d unread, want only the 2 direct messages", unread)
	}
}

// checkWatchEventsResumed: a resumed watch gets the events that it has missed, in order with the
// messages, but none from before the user joined.
func checkWatchEventsResumed(s *suite) {
	ann, _ := s.create("ann")
	bob, _ := s.create("bob")
	start := s.ok(parley.Send{To: bob, Body: "start"}).Message
	room := s.roomOf("room", ann)
	s.setTopic(room, ann, "before bob")
	s.ok(parley.SetRole{Room: room, By: bob, Role: parley.RoomMember})
	s.ok(parley.Send{From: ann, To: room, Body: "1"})
	s.setTopic(room, ann, "with bob")
	s.ok(parley.Send{From: ann, To: room, Body: "2"})

	w := s.resumeEvents(bob, start)
	w.wantsEvent(roleEvent(room, bob, bob, parley.RoomNobody, parley.RoomMember))
	w.wants(room, "1")
	topic := w.wantsEvent(topicEvent(room, ann, "with bob"))
	w.wants(room, "2")

	w = s.resumeEvents(bob, topic)
	w.wants(room, "2")
	w.wantsNothing()
}

// checkWatchEventsOfOneID: deleting a user causes an event in each room. A watch that is resumed among
// them is told that it may have missed some, even if its user has left one of the rooms since.
func checkWatchEventsOfOneID(s *suite) {
	ann, _ := s.create("ann")
	bob, _ := s.create("bob")
	one, two := s.roomOf("one", ann, bob), s.roomOf("two", ann, bob)
	w := s.watchEvents(ann)
	s.ok(parley.DeleteUser{Name: bob})
	id := w.wantsEvent(roleEvent(one, bob, bob, parley.RoomMember, parley.RoomNobody))
	w.wantsEvent(roleEvent(two, bob, bob, parley.RoomMember, parley.RoomNobody))
	s.resumeEvents(ann, id).wantsEvent(parley.Event{Kind: parley.EventResync})
	w.wantsNothing()
	s.ok(parley.SetRole{Room: one, By: ann, Role: parley.RoomNobody})
	s.resumeEvents(ann, id).wantsEvent(parley.Event{Kind: parley.EventResync})
}

// checkWatchEventsFlood: a flood of events costs a resumed watch in that room a resync, but no message.
// Watches in other rooms lose nothing.
func checkWatchEventsFlood(s *suite) {
	ann, _ := s.create("ann")
	bob, _ := s.create("bob")
	flooded, calm := s.roomOf("flooded", ann), s.roomOf("calm", bob)
	start := s.ok(parley.Send{From: ann, To: flooded, Body: "start"}).Message
	s.setTopic(calm, bob, "calm")
	s.ok(parley.Send{From: ann, To: flooded, Body: "kept"})
	for i := range 300 { // more than a node remembers of one room
		s.setTopic(flooded, ann, strconv.Itoa(i))
	}
	w := s.resumeEvents(ann, start)
	w.wantsEvent(parley.Event{Kind: parley.EventResync})
	w.wants(flooded, "kept")
	w.wantsNothing()
	s.resumeEvents(bob, start).wantsEvent(topicEvent(calm, bob, "calm"))
}

// checkWatchTyping: the others learn that a user is typing, if the user may send there.
func checkWatchTyping(s *suite) {
	ann, _ := s.create("Ann")
	bob, _ := s.create("Bob")
	room := s.roomOf("Room", ann, bob)
	s.ok(parley.SetRoom{Name: room, By: ann, Change: parley.RoomChange{Moderated: new(true)}})
	owner, member := s.watchEvents(ann), s.watchEvents(bob)
	s.get(parley.Presence{Conversation: room, By: bob, Typing: true})
	s.get(parley.Presence{Conversation: bob, By: ann})
	inRoom := parley.Event{Kind: parley.EventTyping, Conversation: room, By: ann}
	stop := s.keepTyping(room, ann)
	member.wantsEvent(inRoom)
	stop()

	defer s.keepTyping(bob, ann)()
	m := member.next()
	for reflect.DeepEqual(m.Event, &inRoom) { // repeated before it was stopped
		m = member.next()
	}
	if want := (parley.Event{Kind: parley.EventTyping, Conversation: ann, By: ann}); !reflect.DeepEqual(m.Event, &want) {
		s.Fatalf("%s is shown %+v with the event %+v, want %+v", bob, m, m.Event, want)
	}
	owner.wantsNothing()
}

// keepTyping says that a user is typing until stop is called, as a client does. Saying it once is not
// enough, because a watch that is catching up drops such events.
func (s *suite) keepTyping(conversation, user string) (stop func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			s.svc.Get(ctx, parley.Presence{Conversation: conversation, By: user, Typing: true}) // it is repeated
			pause.For(ctx, time.Second)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// checkWatchEventsOfHiddenRoom: a ban does not reveal a hidden room to a user who has never seen it.
func checkWatchEventsOfHiddenRoom(s *suite) {
	ann, _ := s.create("ann")
	bob, _ := s.create("bob")
	room := "#" + s.name("hidden")
	s.ok(parley.CreateRoom{Name: room, By: ann, Settings: parley.RoomSettings{Hidden: true}})
	owner, outsider := s.watchEvents(ann), s.watchEvents(bob)
	previous := parley.RoomNobody
	for _, step := range []struct {
		role parley.RoomRole
		told bool
	}{
		{parley.RoomBanned, false},
		{parley.RoomNobody, false},
		{parley.RoomInvited, true},
		{parley.RoomBanned, true},
	} {
		s.ok(parley.SetRole{Room: room, By: ann, User: bob, Role: step.role})
		want := roleEvent(room, ann, bob, previous, step.role)
		owner.wantsEvent(want)
		if step.told {
			outsider.wantsEvent(want)
		}
		outsider.wantsNothing()
		previous = step.role
	}
}
