package fsm

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// recentEvents holds the latest events, for watches that resume or fall behind. It is not part of the
// replicated state: it starts empty after a restart or a snapshot, and no command depends on it.
//
// Each room and each user has a log of its own, so that a flood of events in one room evicts none of
// another room, and a watch reads only the logs that concern it. See ADR 105.
type recentEvents struct {
	logs    map[string][]loggedEvent // by the key of the room or user, oldest first; never empty
	evicted map[string]uint64        // by the same key: the position of the newest evicted event
	count   int                      // number of events in all logs
	began   uint64                   // the events up to this position are unknown
	command uint64                   // position of the command that is being applied
	series  uint64                   // position of the latest command that causes events in several rooms
}

// loggedEvent is an event with its place in the Raft log.
type loggedEvent struct {
	*parley.Event
	pos  uint64
	time int64 // Unix nanoseconds
	// subject is the user whose role has changed, or 0. That user gets the event from the user's own
	// log, whether a member or not, and so skips it in the log of the room.
	subject parley.Incarnation
	// inSeries says that other rooms have an event at the same position, because a user was deleted.
	inSeries bool
}

func (e loggedEvent) message() parley.Message {
	return parley.Message{ID: parley.MessageID(e.pos), Time: time.Unix(0, e.time).UTC(), Event: e.Event}
}

const (
	maxEventsPerLog = 256     // events that are remembered for one room or user
	maxEvents       = 1 << 14 // events that are remembered in all; each takes about 1 KiB at most
)

func newRecentEvents(began uint64) recentEvents {
	return recentEvents{logs: make(map[string][]loggedEvent), evicted: make(map[string]uint64), began: began}
}

// add appends an event to the log of a room or user. When there are too many in all, it shortens the
// longest logs first (max-min fairness). It frees half of the space, which amortizes the scan.
func (r *recentEvents) add(key string, e loggedEvent) {
	r.logs[key] = append(r.logs[key], e)
	r.count++
	r.trim(key, maxEventsPerLog)
	if r.count <= maxEvents {
		return
	}
	for limit := maxEventsPerLog / 2; r.count > maxEvents/2; limit /= 2 {
		for key := range r.logs {
			r.trim(key, limit)
		}
	}
}

// trim evicts the oldest events of a log, so that at most limit remain.
func (r *recentEvents) trim(key string, limit int) {
	log := r.logs[key]
	excess := len(log) - limit
	if excess <= 0 {
		return
	}
	r.evicted[key] = log[excess-1].pos
	r.count -= excess
	switch {
	case limit == 0:
		delete(r.logs, key)
	case limit < maxEventsPerLog: // release the spare capacity, which count does not account for
		r.logs[key] = slices.Clone(log[excess:])
	default:
		r.logs[key] = slices.Delete(log, 0, excess)
	}
}

// forget deletes the log of a room or user that no longer exists.
func (r *recentEvents) forget(key string) {
	r.count -= len(r.logs[key])
	delete(r.logs, key)
	delete(r.evicted, key)
}

// logEvent records an event of the current command in the log of a room or user, and passes it on to
// the watches. For a user, subject is that user.
func (st *state) logEvent(kind EventKind, box *mailbox, subject parley.Incarnation, e *parley.Event) {
	st.logEventIn(&st.recent, kind, box, subject, e)
}

func (st *state) logEventIn(recent *recentEvents, kind EventKind, box *mailbox, subject parley.Incarnation, e *parley.Event) {
	key, _ := st.directory.names(box) // a copy, which does not pin the log entry
	logged := loggedEvent{Event: e, pos: st.recent.command, time: st.now, subject: subject}
	logged.inSeries = logged.pos == st.recent.series
	recent.add(key, logged)
	st.events = append(st.events, Event{Kind: kind, Key: key, Incarnation: subject, Message: logged.message()})
}

// tellUser reports an event to a user, if there is one with this key.
func (st *state) tellUser(user string, e *parley.Event) {
	if box := st.directory.get(user); box != nil {
		st.logEvent(EventForUser, box, box.incarnation, e)
	}
}

// tellMembers reports an event to the members of a room, except the user with the key subject.
func (st *state) tellMembers(room, subject string, e *parley.Event) {
	var except parley.Incarnation
	if box := st.directory.get(subject); box != nil {
		except = box.incarnation
	}
	st.logEvent(EventForMembers, st.directory.get(room), except, e)
}

// lastEvent returns the ID of a room's latest event. If that is unknown, it returns an ID after which
// the room has had none.
func (st *state) lastEvent(room string) parley.MessageID {
	if log := st.recent.logs[room]; len(log) > 0 {
		return parley.MessageID(log[len(log)-1].pos)
	}
	return parley.MessageID(max(st.recent.evicted[room], st.recent.began, uint64(st.directory.get(room).incarnation)))
}

// roomEvent returns an event in a room that the user with the key issuer has caused.
func (st *state) roomEvent(kind parley.EventKind, room string, as actor, issuer string) *parley.Event {
	e := &parley.Event{Kind: kind, Conversation: st.displayName(room, room), Previous: st.lastEvent(room)}
	if as.kind != asRoot {
		e.By = st.displayName(issuer, issuer)
	}
	return e
}

// roleEvent returns the event that a user gets a new role. changeMember fills in the roles.
func (st *state) roleEvent(room string, as actor, issuer, user string) *parley.Event {
	e := st.roomEvent(parley.EventRole, room, as, issuer)
	e.User = cmp.Or(st.displayName(user, user), user) // a name can be banned without being a user
	return e
}

// profileEvent has no payload, so all users share it.
var profileEvent = &parley.Event{Kind: parley.EventProfile}

// tellProfileChanged reports a change of a user's profile, once for each command.
func (st *state) tellProfileChanged(user string) {
	log := st.recent.logs[user]
	if len(log) == 0 || log[len(log)-1].pos != st.recent.command {
		st.tellUser(user, profileEvent)
		st.announceUrgentFor(user)
	}
}

// removedFrom returns the display names of users who were recently removed from a room by somebody
// else, and have not rejoined.
func (st *state) removedFrom(room string) (users []string) {
	seen := make(map[parley.Incarnation]bool)
	for _, e := range slices.Backward(st.recent.logs[room]) {
		if e.PreviousRole < parley.RoomMember || e.Role >= parley.RoomMember || seen[e.subject] {
			continue
		}
		seen[e.subject] = true
		user := name.Key(e.User)
		box := st.directory.get(user)
		if e.By != e.User && box != nil && box.incarnation == e.subject && st.mailboxOf(user, room) == nil {
			users = append(users, e.User)
		}
	}
	return users
}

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
