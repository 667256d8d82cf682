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
	alarms map[source]*alarm
}

// source is either a person's message, or a webhook of a room.
type source struct {
	message       parley.MessageID
	room, webhook string
}

func sourceOf(r *parley.Report) source {
	if r.Alerts > 0 {
		return source{room: r.Conversation, webhook: r.Message.Attributes.Get(parley.AttrHook)}
	}
	return source{message: r.Message.ID}
}

type alarm struct {
	shown, latest *parley.Report // nil if the source has stopped paging since
	shownAt       time.Time
	due           bool // the user has not been told of something that pages
}

// Update takes the answer to a [parley.ListUrgent], and returns the reports to show now. If deferred is
// true, the cooldown holds back another one, and the caller must ask again soon.
func (t *Tracker) Update(reports []parley.Report, now time.Time) (show []parley.Report, deferred bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	current := make(map[source]*alarm)
	for _, r := range reports {
		a := t.alarms[sourceOf(&r)]
		if a == nil {
			a = new(alarm)
		}
		current[sourceOf(&r)] = a
		a.due = a.due || a.latest == nil || hasNews(&r, a.latest)
		a.latest = &r
		if a.due && now.Sub(a.shownAt) >= Cooldown {
			a.shown, a.shownAt, a.due = &r, now, false
			show = append(show, r)
		}
		deferred = deferred || a.due
	}
	for s, a := range t.alarms { // the cooldown outlasts the alerts, or one that comes and goes would evade it
		if current[s] == nil && s.webhook != "" && now.Sub(a.shownAt) < Cooldown {
			current[s] = &alarm{shownAt: a.shownAt}
		}
	}
	t.alarms = current
	return show, deferred
}

// hasNews reports whether a report counts an alert that the one before it did not. That can be an
// older alert, which has escalated or lost its confirmation just as the newest has ended.
func hasNews(r, before *parley.Report) bool {
	if r.Alerts == before.Alerts {
		return r.Message.ID != before.Message.ID
	}
	return r.Alerts > before.Alerts || r.Message.ID > before.Message.ID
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

// AsShown returns the report as its last alarm has shown it, or r itself if it has had none. Confirming that
// one leaves out the alerts of which the user has not been told.
func (t *Tracker) AsShown(r *parley.Report) *parley.Report {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a := t.alarms[sourceOf(r)]; a != nil && a.shown != nil {
		return a.shown
	}
	return r
}

// Rearm makes the next Update show at once what still pages of the webhook that r is about. Call it after an
// attempt to confirm r. It does nothing for a person's message.
func (t *Tracker) Rearm(r *parley.Report) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.Alerts > 0 {
		delete(t.alarms, sourceOf(r))
	}
}
