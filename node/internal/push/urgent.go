package push

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/internal/stopwatch"
)

// restPerItem is the least pause between a step and an early one, for each pending record and open urgent message.
// A step examines them all, so this keeps a flood of urgent messages from using up a processor.
const restPerItem = 10 * time.Microsecond

// awaitStep waits until the next step is due, and sets t.early. It returns false if ctx is done.
func (t *term) awaitStep(ctx context.Context, steps <-chan time.Time) bool {
	rested := stopwatch.Start()
	select {
	case <-steps:
		t.early = false
		return true
	case <-ctx.Done():
		return false
	case <-t.State.UrgentChanged():
	case <-t.answered:
	}
	rest := time.Duration(len(t.records)+len(t.tables)+t.State.OpenUrgentCount()) * restPerItem
	// The pause is never zero, so that in virtual time a step comes after all changes of one instant.
	rest = max(rest-rested.Elapsed(), time.Nanosecond)
	select {
	case <-steps:
		t.early = false
	case <-time.After(rest):
		t.early = true
	case <-ctx.Done():
		return false
	}
	return true
}

// openPage is what only the leader knows about an open urgent message.
type openPage struct {
	age       stopwatch.Stopwatch
	inherited bool // an earlier leader has had its first minute
	trials
}

// trials has the attempts at failing devices, for an urgent message or the alerts of a webhook.
type trials struct {
	overdue       *stopwatch.Stopwatch // since an escalation was first due; nil before that
	tried         map[deviceKey]bool   // the devices that have had an attempt, or may not have one
	refusedAtRest map[deviceKey]bool   // those that were refused again when their rest was interrupted
}

func newTrials() trials {
	return trials{tried: make(map[deviceKey]bool), refusedAtRest: make(map[deviceKey]bool)}
}

// trialsOf returns the trials to which an attempt belongs, or nil if it is not for anything that pages.
func (t *term) trialsOf(a *attempt) *trials {
	if page := t.pages[a.message]; page != nil {
		return &page.trials
	}
	if table := t.tables[a.message]; table != nil && !a.receipt {
		return &table.trials
	}
	return nil
}

// isPaging reports whether the urgent message of a record is open, or its stream still has alerts.
func (t *term) isPaging(k key) bool {
	if k.alerts {
		return t.streamOf(k) != nil
	}
	_, open := t.State.OpenUrgent(k.message)
	return open
}

// ageOf returns how long an urgent message has been open. The number of its last reminder is replicated,
// so a new leader continues within that minute, whatever the clocks say.
func (t *term) ageOf(u fsm.Urgent) time.Duration {
	if t.pages[u.ID] == nil {
		var committed time.Duration
		if n := t.records[key{mailbox: u.Mailbox, message: u.ID}]; n != nil {
			committed = time.Duration(n.Reminder-1) * notifyInterval
		}
		atMost := committed + notifyInterval
		if t.off {
			// No reminders are committed, so each leader would begin anew, and the message might never end.
			// One minute remains, in which the room can see an escalation.
			atMost = parley.UrgentFor - notifyInterval
		}
		estimate := time.UnixMilli(t.stamp).Sub(u.Time)
		t.pages[u.ID] = &openPage{
			age:       stopwatch.Resume(estimate, committed, atMost),
			inherited: committed > 0,
			trials:    newTrials(),
		}
	}
	return t.pages[u.ID].age.Elapsed()
}

// maxEscalationWait is how long an escalation waits for the attempts at failing devices.
const maxEscalationWait = 20 * time.Second

// awaitsAttempt reports whether an escalation that is due must wait for an attempt at a failing device. That
// device may have failed during an outage that is long over, which is no reason to wake the whole room.
func (t *term) awaitsAttempt(id parley.MessageID) bool {
	page := t.pages[id]
	// If each leader waited anew, frequent elections would prevent the escalation.
	return !page.inherited && t.awaitsAttemptAt(t.State.Recipients(id), &page.trials)
}

func (t *term) awaitsAttemptAt(recipients []fsm.Subscriber, page *trials) bool {
	if page.overdue == nil {
		page.overdue = new(stopwatch.Start())
	}
	if page.overdue.Elapsed() >= maxEscalationWait {
		return false
	}
	for _, sub := range recipients {
		for _, item := range sub.Devices {
			d, _ := t.State.Device(sub.User, item.Key)
			if !sub.Notified && !d.FailingSince.IsZero() && !page.tried[deviceKey{sub.User, item.Key}] {
				return true
			}
		}
	}
	return false
}

// noteTried records that an escalation need not wait for the device of an attempt any more.
func (t *term) noteTried(a *attempt) {
	if page := t.trialsOf(a); page != nil {
		page.tried[a.deviceKey()] = true
	}
}

// noteReached records that a push service has accepted a notification, if that pages.
func (t *term) noteReached(a *attempt) {
	if a.id.reminder == 0 {
		return
	}
	t.reached = append(t.reached, fsm.Reached{
		Message:     a.message,
		View:        a.answer.Counted.View,
		User:        a.user,
		Incarnation: a.userCreated,
		Sent:        true,
		Browser:     a.id.device.IsBrowser(),
	})
	pause.Notify(t.answered)
}

// advanceUrgent replicates whom urgent messages have reached, and then which of them escalate or end. It
// comes before the step's other changes. So if the leader crashes in between, the deliveries are still
// pending, and the next leader repeats them and records the answers itself.
func (t *term) advanceUrgent() error {
	for part := range slices.Chunk(t.reached, recordsPerCommand) {
		if err := t.store(fsm.NotificationProgress{Urgent: fsm.UrgentProgress{Reached: part}}); err != nil {
			return err
		}
	}
	t.reached = nil
	maps.DeleteFunc(t.pages, func(id parley.MessageID, _ *openPage) bool {
		_, open := t.State.OpenUrgent(id)
		return !open
	})
	due := t.State.UrgentDue(t.ageOf)
	due.Escalate = slices.DeleteFunc(due.Escalate, t.awaitsAttempt)
	if due.IsEmpty() {
		return nil
	}
	return t.store(fsm.NotificationProgress{Urgent: due})
}

// lastReminder is the number of the reminder in the last minute of an urgent message.
const lastReminder = int(parley.UrgentFor / notifyInterval)

// queueReminders queues the notifications of open urgent messages, once a minute for each. Whoever becomes
// a recipient in between, for example by an escalation or an edit, does not wait for the next minute.
func (t *term) queueReminders(open []fsm.Urgent) {
	active := make(map[key]bool)
	for _, u := range open {
		k := key{mailbox: u.Mailbox, message: u.ID}
		active[k] = true
		reminder := min(1+int(t.ageOf(u)/notifyInterval), lastReminder)
		isNew := t.records[k] == nil || t.records[k].Reminder < reminder
		if isNew {
			t.put(k, &record{Reminder: reminder})
		}
		if n := t.records[k]; n.examined != u.Revision+1 {
			n.examined = u.Revision + 1
			t.queueReminder(u, n.Reminder, isNew)
		}
	}
	for k := range t.records {
		if k.isReminder() && !active[k] {
			t.remove(k)
		}
	}
}

// queueReminder queues one notification of an urgent message for its recipients. Unless the reminder is a new
// one, it skips those who have been notified, and the devices that still have a delivery pending.
func (t *term) queueReminder(u fsm.Urgent, reminder int, isNew bool) {
	for _, sub := range t.State.Recipients(u.ID) {
		if !isNew {
			sub.Devices = slices.DeleteFunc(sub.Devices, func(d fsm.Item) bool {
				return sub.Notified || t.records[key{user: sub.User, mailbox: u.Mailbox, message: u.ID, device: d.Key}] != nil
			})
		}
		if len(sub.Devices) > 0 && t.admit(&sub, true) {
			t.queueDeliveries(&sub, u.Mailbox, u.ID, record{Reminder: reminder})
		}
	}
}

// subscriber returns the settings of the user of a delivery, or false if it shall no longer notify that user.
func (s *Sender) subscriber(k key, n *record) (fsm.Subscriber, bool) {
	if n.Reminder > 0 {
		return s.State.Recipient(k.message, k.user)
	}
	return s.State.Subscriber(k.mailbox, k.user)
}
