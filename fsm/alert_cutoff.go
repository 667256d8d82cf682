package fsm

import (
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// WouldPage reports whether a webhook's post has an alert that would page if it were applied to this state now.
// It is for a node that cannot get the post into the log. It ignores flapping, which only delays a page.
func (f *FSM) WouldPage(webhook Webhook, post parley.Post, now time.Time) bool {
	c := postCmd{Post: post}
	c.Message.Attributes = c.Message.Attributes.With(map[string]string{parley.AttrMentions: mentionCandidates(c.Message.Body)})
	if c.checkAlerts().refused() {
		return false
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	t := st.alerts.of(webhook)
	if t == nil || !t.Urgent || !t.Rules.MayPage {
		return false
	}
	return slices.ContainsFunc(c.Alerts, func(posted parley.Alert) bool {
		mayPage := t.Rules.MayPageUnnamed || len(st.namedByAlert(t, posted)) > 0
		return posted.State == parley.AlertStateUrgent && mayPage && !st.isConfirmedOutage(t, posted, now)
	})
}

// isConfirmedOutage reports whether a posted alert repeats an outage whose confirmation still holds.
//
// An alert without a start never counts as that. Its end may have been refused, too, so it may be a new outage.
func (st *state) isConfirmedOutage(t *alertTable, posted parley.Alert, now time.Time) bool {
	// Without a leader, nobody advances the clock, but confirmations must still lapse.
	reading := st.alerts.clock.Time + max(now.Sub(timeOf(st.alerts.clock.Stamp)), 0)
	a := t.series[posted.Fingerprint].outage(posted.StartsAt)
	return a != nil && a.StartsAt != 0 && a.isConfirmed() && a.Confirmation.LapsesAt > reading
}
