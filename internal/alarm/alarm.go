// Package alarm has what the terminal client and the IRC gateway share about urgent messages and alerts.
// They cannot change a line that they have shown, so they must decide when something deserves a new one.
package alarm

import (
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Cooldown is the least time between two alarms for the alerts of one webhook.
const Cooldown = 10 * time.Second

// Tracker remembers which alarms a user has been shown. A person's urgent message gets one. A webhook gets
// another when more of its alerts page. The zero value is ready, and safe for concurrent use.
type Tracker struct {
	mu     sync.Mutex
	alarms map[source]*tracked
}

// source is either a person's message, or a webhook of a room.
type source struct {
	message       parley.MessageID
	room, webhook string
}

func sourceOf(alarm *parley.Alarm) source {
	if alarm.Alerts > 0 {
		return source{room: alarm.Conversation, webhook: alarm.Message.Attributes.Get(parley.AttrHook)}
	}
	return source{message: alarm.Message.ID}
}

// tracked is what a Tracker knows about one source.
type tracked struct {
	shown, latest *parley.Alarm // nil if the source has stopped paging since
	shownAt       time.Time
	due           bool // the user has not been told of something that pages
}

// Update takes the answer to a [parley.ListUrgent], and returns the alarms to show now. If deferred is
// true, the cooldown holds back another one, and the caller must ask again soon.
func (t *Tracker) Update(waiting []parley.Alarm, now time.Time) (show []parley.Alarm, deferred bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	current := make(map[source]*tracked)
	for _, alarm := range waiting {
		a := t.alarms[sourceOf(&alarm)]
		if a == nil {
			a = new(tracked)
		}
		current[sourceOf(&alarm)] = a
		a.due = a.due || a.latest == nil || hasNews(&alarm, a.latest)
		a.latest = &alarm
		if a.due && now.Sub(a.shownAt) >= Cooldown {
			a.shown, a.shownAt, a.due = &alarm, now, false
			show = append(show, alarm)
		}
		deferred = deferred || a.due
	}
	for s, a := range t.alarms { // the cooldown outlasts the alerts, or one that comes and goes would evade it
		if current[s] == nil && s.webhook != "" && now.Sub(a.shownAt) < Cooldown {
			current[s] = &tracked{shownAt: a.shownAt}
		}
	}
	t.alarms = current
	return show, deferred
}

// hasNews reports whether an alarm counts an alert that the one before it did not. That can be an
// older alert, which has escalated or lost its confirmation just as the newest has ended.
func hasNews(alarm, before *parley.Alarm) bool {
	if alarm.Alerts == before.Alerts {
		return alarm.Message.ID != before.Message.ID
	}
	return alarm.Alerts > before.Alerts || alarm.Message.ID > before.Message.ID
}

// ShownMessage returns an open urgent message as its alarm has shown it, or nil if there is no such alarm.
func (t *Tracker) ShownMessage(id parley.MessageID) *parley.Message {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.alarms {
		if a.shown != nil && a.shown.Message.ID == id {
			return a.shown.Message
		}
	}
	return nil
}

// AsShown returns an alarm as it was last shown, or the alarm itself if it never was. Confirming that
// one leaves out the alerts of which the user has not been told.
func (t *Tracker) AsShown(alarm *parley.Alarm) *parley.Alarm {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a := t.alarms[sourceOf(alarm)]; a != nil && a.shown != nil {
		return a.shown
	}
	return alarm
}

// Rearm makes the next Update show at once what still pages of the webhook that an alarm is about. Call it after an
// attempt to confirm that alarm. It does nothing for a person's message.
func (t *Tracker) Rearm(alarm *parley.Alarm) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if alarm.Alerts > 0 {
		delete(t.alarms, sourceOf(alarm))
	}
}
