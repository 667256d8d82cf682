package fsm

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// EventCursor says which events a watch has had, beyond what the ID of its last message says.
// [FSM.Watched] updates it.
type EventCursor struct {
	// AtEvent says that the ID at which the watch stands may be that of an event, and that the watch may
	// lack others with that ID: deleting a user causes one in each of the user's rooms.
	AtEvent bool
	// Resumed makes a watch from the start begin with a resync; see [parley.WithResumed].
	Resumed bool

	skipUpTo uint64 // the events up to this position are older than the watch, or than its last resync
}

// minPageEvents is how many events a watch can catch up with, even if its pages are shorter.
const minPageEvents = 16

// collectEvents selects the events that a user's watch has missed. If some are no longer known, or if
// they are more than a page, it selects an [parley.EventResync] in place of all of them.
//
// As with messages, a user gets the events of a room only from the latest joining on, and only while
// still a member. Changes of the user's own role arrive without being a member.
func (p *page) collectEvents(st *state, user string, cursor *EventCursor) {
	self, now := st.directory.get(user).incarnation, st.nextPosition()-1
	fromStart := cursor.skipUpTo == 0 && p.after <= parley.MessageID(self)
	if fromStart {
		cursor.skipUpTo = now
	}
	after := max(uint64(p.after), cursor.skipUpTo)
	lost := after < st.recent.began || fromStart && cursor.Resumed
	collect := func(recent *recentEvents, key string, since uint64, except parley.Incarnation) {
		first := max(after, since+1)
		if evicted := recent.evicted[key]; evicted >= first && (evicted > after || cursor.AtEvent) {
			lost = true
		}
		log := recent.logs[key]
		for i := sort.Search(len(log), func(i int) bool { return log[i].pos >= first }); i < len(log) && !lost; i++ {
			switch e := log[i]; {
			case except != 0 && e.subject == except:
			case e.pos == after:
				// Counting the events of the series would not do: the user may have left some of its rooms.
				lost = e.inSeries && cursor.AtEvent
			default:
				p.events = append(p.events, e.message())
				lost = len(p.events) > max(p.limit, minPageEvents)
			}
		}
	}
	for _, recent := range [...]*recentEvents{&st.recent, &st.recentUrgent} {
		collect(recent, user, 0, 0)
		for _, room := range st.joined[user] {
			if m := st.rooms[room].members[user]; m.role >= parley.RoomMember {
				collect(recent, room, m.since, self)
			}
		}
	}
	if lost {
		p.events = []parley.Message{{Time: time.Unix(0, st.now).UTC(), Event: &parley.Event{Kind: parley.EventResync}}}
		cursor.skipUpTo = now
	}
	cursor.AtEvent = false // a page has all events of a position, or none
}

// mergeEvents adds the selected events to a page of messages, in log order. Those after the last
// message are left for the next page, if there is one.
func (p *page) mergeEvents(r *parley.Result) {
	if r.More {
		last := r.Messages[len(r.Messages)-1].ID
		p.events = slices.DeleteFunc(p.events, func(e parley.Message) bool { return e.ID > last })
	}
	if len(p.events) > 0 {
		r.Messages = append(r.Messages, p.events...)
		slices.SortStableFunc(r.Messages, func(a, b parley.Message) int { return cmp.Compare(a.ID, b.ID) })
	}
}
