package watch

import (
	"context"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/name"
)

// watch yields the messages of a mailbox, and new ones as they arrive. It first subscribes to events,
// then reads the mailbox, and then the events, so that no message is missed or repeated.
type watch struct {
	*watcher
	state       *fsm.FSM
	ctx         context.Context
	user        string
	incarnation parley.Incarnation // of the user; 0 before the mailbox was read
	at          parley.MessageID   // cursor: the last message that was read, or where to begin
	from        parley.MessageID   // for a watch from the start: the end of the log when it began
	page        []parley.Message   // read from the mailbox, not yet returned
	more        bool               // the mailbox has more than the page
	cursor      fsm.EventCursor    // which events the watch has had, if it wants any
}

// Subscribe starts a watch as [parley.Subscriber] describes. The mailbox is not read until the first
// call of Next, so the caller can wait for the state to catch up in between.
func (h *Hub) Subscribe(ctx context.Context, state *fsm.FSM, user string, after parley.MessageID, ready func()) parley.Next {
	w, err := h.subscribe(name.Key(user), parley.WantsEvents(ctx), ready)
	if err != nil {
		return parley.Ended(err)
	}
	context.AfterFunc(ctx, func() {
		h.unsubscribe(w)
		w.end(ctx.Err())
	})
	cursor := fsm.EventCursor{AtEvent: true, Resumed: parley.IsResumed(ctx)} // after may be the ID of an event
	return (&watch{watcher: w, state: state, ctx: ctx, user: user, at: after, cursor: cursor}).next
}

// next is the [parley.Next] of the watch.
func (v *watch) next() (m parley.Message, ok bool, err error) {
	for !ok && err == nil {
		switch {
		case v.ctx.Err() != nil:
			err = v.ctx.Err()
		case len(v.page) > 0:
			m, v.page[0], ok = v.page[0], parley.Message{}, true
			v.page = v.page[1:]
		case v.more:
			err = v.read()
		default:
			v.page = nil // frees the memory of an idle watch
			e, missed, over := v.take()
			switch {
			case over != nil:
				err = over
			case missed:
				// If the user joins another room after this, an EventRooms follows.
				rooms, index := v.state.RoomsOf(v.key)
				v.hub.follow(v.watcher, rooms, index)
				err = v.read()
			case e == nil:
				return m, false, nil
			default:
				m, ok, err = v.event(e)
			}
		}
	}
	if ok && m.Event != nil && m.Event.Kind == parley.EventUrgent {
		m.Event = v.state.WithAlarms(m.Event, v.key, v.incarnation)
	}
	return m, ok, err
}

// read reads the next page after v.at, of unread messages and of messages in the user's rooms.
func (v *watch) read() error {
	var events *fsm.EventCursor
	if v.wantsEvents {
		events = &v.cursor
	}
	r := v.state.Watched(v.user, v.at, v.from, v.hub.pageLimit(), events)
	if !r.Code.IsAnswer() {
		return r.Err()
	}
	if r.Code != parley.CodeOK {
		return fsm.NoSuchUser(v.user)
	}
	if v.at <= parley.MessageID(r.Incarnation) {
		v.from = r.Last
	}
	v.incarnation, v.page, v.more = r.Incarnation, r.Messages, r.More
	size := int64(0) // of the messages after the first, which stay buffered
	for i := 1; i < len(v.page); i++ {
		size += messageSize(&v.page[i])
	}
	v.chargePage(size)
	if len(v.page) > 0 {
		v.at = max(v.at, v.page[len(v.page)-1].ID) // a resync has no ID
	}
	if !v.more {
		v.at = max(v.at, r.Last) // messages up to here are read or acknowledged, but their events may still come
	}
	return nil
}

// event returns the message of an event, if it is new.
func (v *watch) event(e *fsm.Event) (m parley.Message, ok bool, err error) {
	switch {
	case e.Kind == fsm.EventRooms:
		v.miss() // the user has joined or left a room
	case isTyping(e):
		return e.Message, true, nil
	case e.Kind == fsm.EventForMembers:
		if e.Incarnation != v.incarnation && v.advanceToEvent(e.Message.ID) {
			return e.Message, true, nil
		}
	case e.Incarnation != v.incarnation && e.Message.To == "": // of a previous user of this name
	case e.Kind == fsm.EventDeleted:
		return m, false, fsm.NoSuchUser(v.user)
	case e.Kind == fsm.EventForUser:
		if v.advanceToEvent(e.Message.ID) {
			return e.Message, true, nil
		}
	case e.Message.ID > v.at: // else it was read from the mailbox
		v.at, v.cursor.AtEvent = e.Message.ID, false
		return e.Message, true, nil
	}
	return m, false, nil
}

// advanceToEvent moves the cursor to a queued event, and reports whether the event is new. Several
// events can have one ID. They are either all in a page, or all come through the queue.
func (v *watch) advanceToEvent(id parley.MessageID) bool {
	if id > v.at {
		v.at, v.cursor.AtEvent = id, true
	}
	return id == v.at && v.cursor.AtEvent
}
