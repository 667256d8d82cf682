package fsm

import (
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// An alarm is what waits for one user's confirmation. Every client of every member needs its alarms at the same
// moment, so nothing in this file may visit the members of a room. See ADR 145.

// alarmOf returns the alarm of an urgent message for a user who may see it.
func (st *state) alarmOf(u *urgentMessage, user string) parley.Alarm {
	alarm := parley.Alarm{
		Conversation: u.From,
		Message:      &parley.Message{ID: u.ID, From: u.From, Time: u.Time, Attributes: u.Attributes, Body: u.Excerpt},
	}
	alarm.Message.To = st.displayName(u.Sender, u.To)
	if room := st.rooms[u.To]; room != nil || user == u.Sender {
		alarm.Conversation = alarm.Message.To
		alarm.Invited = room != nil && room.members[user].role == parley.RoomInvited
	}
	return alarm
}

func (f *FSM) listUrgent(q parley.ListUrgent) parley.Result {
	user, _, rep := foldName(q.User, parley.CodeNoSuchUser)
	if rep.refused() {
		return rep.result()
	}
	now := f.cfg.Now()
	f.mu.RLock()
	box := f.st.directory.get(user)
	if box == nil {
		f.mu.RUnlock()
		return parley.Result{Code: parley.CodeNoSuchUser}
	}
	result := parley.Result{Incarnation: box.incarnation}
	f.mu.RUnlock()
	var waiting []*urgentMessage
	for st, u := range f.eachOpenUrgent() {
		if st.waitsFor(u, user, now) {
			waiting = append(waiting, u)
		}
	}
	for _, chosen := range chooseListed(waiting, (*urgentMessage).sender) { // needs no lock, because no sender changes
		f.mu.RLock()
		// The state may have changed while it was not locked.
		if u := f.st.openUrgentMessage(chosen.ID); u != nil && f.st.waitsFor(u, user, now) {
			result.Alarms = append(result.Alarms, f.st.alarmOf(u, user))
		}
		f.mu.RUnlock()
	}
	result.Alarms = append(result.Alarms, f.streamAlarms(user)...)
	return result
}

// waitsFor reports whether an open urgent message of somebody else notifies a user.
func (st *state) waitsFor(u *urgentMessage, user string, now time.Time) bool {
	// Most messages are for other users and rooms, which is quick to tell.
	concerns := u.To == user || isRoom(u.To) && st.rooms[u.To].members[user].role >= parley.RoomInvited
	return concerns && u.Sender != user && st.audienceAt(u, now).notifies(user)
}

// chooseListed returns at most [parley.MaxListedUrgent] items of a list, in the same order. The people behind
// them take turns, so that a few cannot crowd out the others.
func chooseListed[T any](all []T, personOf func(T) string) (chosen []T) {
	if len(all) <= parley.MaxListedUrgent {
		return all
	}
	var rounds [][]int // rounds[0] has the index of each person's first item, and so on
	seen := make(map[string]int)
	for i, item := range all {
		round := seen[personOf(item)]
		seen[personOf(item)]++
		if round == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[round] = append(rounds[round], i)
	}
	indexes := slices.Concat(rounds...)[:parley.MaxListedUrgent]
	slices.Sort(indexes)
	for _, i := range indexes {
		chosen = append(chosen, all[i])
	}
	return chosen
}

// WithAlarms returns a [parley.EventUrgent] with the alarms that now wait for a user, whose name is case-folded.
// It does not modify e, which all watches share.
//
// The alarms come from the current state rather than from the time of the event. So a watch that catches up
// neither raises an alarm that has ended, nor reveals a text that was deleted.
func (f *FSM) WithAlarms(e *parley.Event, user string, incarnation parley.Incarnation) *parley.Event {
	now := f.cfg.Now()
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	if box := st.directory.get(user); box == nil || box.incarnation != incarnation {
		return e
	}
	personal := *e
	if e.Message == 0 {
		personal.Alarms, personal.AlarmsOmitted = st.alarmsOfWebhooks(name.Key(e.Conversation), user)
	} else if u := st.openUrgentMessage(e.Message); u != nil && st.waitsFor(u, user, now) {
		personal.Alarms = []parley.Alarm{st.alarmOf(u, user)}
	}
	if len(personal.Alarms) == 0 && !personal.AlarmsOmitted {
		return e // gateways encode a shared event only once
	}
	return &personal
}

// maxRoutesOfEvent is the number of routes in a room up to which its events have alarms. It bounds the size
// of an event and the work for it, which a storm of alerts multiplies by the number of watches.
const maxRoutesOfEvent = 8

// alarmsOfWebhooks returns a user's alarms for the alerts of one room, unless there are too many for an event.
func (st *state) alarmsOfWebhooks(room, user string) (alarms []parley.Alarm, omitted bool) {
	if r := st.rooms[room]; r == nil || r.members[user].role < parley.RoomInvited {
		return nil, false
	}
	routes := 0
	for _, t := range st.alerts.byRoom[room] {
		routes += len(t.pagingRoutes())
		if routes > maxRoutesOfEvent {
			return nil, true
		}
		if alarm, ok := st.streamAlarm(t, user); ok {
			alarms = append(alarms, alarm)
		}
	}
	return alarms, false
}
