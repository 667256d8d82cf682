package fsm

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Alerts. This file has their life cycle. The files alert_*.go have the table in which each webhook keeps them,
// posts and their messages, confirmations, and what people and the notifier see. See ADR 135. These invariants
// hold:
//
//   - A command only records facts: that an alert fires or is resolved, that somebody has confirmed it, or that
//     time has passed. settleSeries alone derives from them whether the alert pages.
//   - While an alert pages, its recipients are notified, or its room is told that nobody can be reached.
//   - An alert does not depend on a message, so no quota for messages can stop it.
//   - An alert that pages is never forgotten, except with its webhook, or for a later outage of its series.
//   - Each time.Duration that is a point in time is a reading of the alertClock.

const (
	confirmationLasts = 4 * time.Hour
	forgetAlertAfter  = 24 * time.Hour // since its last post

	// A series that is confirmed twice within flapWindow does not begin to page for flapPause.
	flapWindow = 15 * time.Minute
	flapPause  = 5 * time.Minute
	// quietResetsEscalation is how long a series must not page for its time towards an escalation to begin anew.
	quietResetsEscalation = 15 * time.Minute
)

// series has the outages of one fingerprint at one webhook. Its exported fields are stored as CBOR.
type series struct {
	Table       parley.MessageID // the ID of its alertTable
	Fingerprint uint64
	Outages     []*alert `cbor:",omitempty"` // at most maxOutages, in the order of their arrival
	Shown       shownState

	// The time that it has paged in total, which decides the escalation, is PagedBefore plus the time since
	// ChangedAt if it is Paging.
	Paging      bool
	ChangedAt   time.Duration
	PagedBefore time.Duration

	FlapsUntil  time.Duration // another confirmation before this time shows that it flaps
	PausedUntil time.Duration // no outage begins to page before this time
	Due         time.Duration // when it must be settled again, even if nothing else happens

	table *alertTable
}

// alert is one outage in a series.
type alert struct {
	StartsAt int64 // as in parley.Alert
	FiredAt  int64 // when the cluster has learned of it, in Unix nanoseconds
	// Renewed is the position at which an alert without a start has last begun to fire. Earlier Messages are about
	// earlier outages.
	Renewed uint64
	Title   string
	// Named has the case-folded names of those whom it names, sorted and separated by spaces. One of them can be
	// parley.Everybody. All others are members or invited, and not disabled.
	Named    string
	Keyless  bool
	Firing   bool
	Urgent   bool // its sender has asked to page, at a webhook that was made for that
	ForgetAt time.Duration
	// Messages are the newest messages that have listed it as firing when they were sent.
	Messages     []parley.MessageID `cbor:",omitempty"`
	Confirmation confirmation       `cbor:",omitzero"`

	Paging  bool
	BeganAt time.Duration // when it last began to page
	// The log positions at which it last began to page, escalated after that, and stopped paging, or 0. They tell
	// whether an earlier notification or list has counted it.
	Began, Escalated, Stopped uint64

	series *series
}

// confirmation says who takes care of an alert. The zero value means nobody.
type confirmation struct {
	By       string // case-folded
	Via      string // as in parley.Outcome
	Position uint64
	Time     int64 // in Unix nanoseconds
	LapsesAt time.Duration
	Disputed bool // a later post has asked to page, so the alert does once the confirmation lapses
}

func (a *alert) isConfirmed() bool { return a.Confirmation.By != "" }

// names reports whether the alert names a user, or parley.Everybody.
func (a *alert) names(user string) bool {
	for named := range strings.SplitSeq(a.Named, " ") {
		if named == user {
			return true
		}
	}
	return false
}

// displayTitle returns the title, which is empty after the alert's message was deleted.
func (a *alert) displayTitle() string { return cmp.Or(a.Title, "An alert") }

// mayPage reports whether the webhook of an alert has the right to page its recipients.
func (a *alert) mayPage() bool {
	rules := a.series.table.Rules
	return a.Urgent && rules.MayPage && (a.Named != "" || rules.MayPageUnnamed)
}

// needsSomebody reports whether the alert pages, or will when its series has stopped flapping.
func (a *alert) needsSomebody() bool { return a.Firing && !a.isConfirmed() && a.mayPage() }

// compareAge orders alerts from the oldest page to the newest. It is a total order.
func compareAge(a, b *alert) int {
	if a.Began != b.Began {
		return cmp.Compare(a.Began, b.Began)
	}
	return cmp.Or(
		cmp.Compare(a.StartsAt, b.StartsAt),
		cmp.Compare(a.series.Fingerprint, b.series.Fingerprint),
		cmp.Compare(a.series.Table, b.series.Table),
	)
}

func (a *alert) stopPaging(pos uint64) {
	if a.Paging {
		a.Paging, a.Stopped = false, pos
		delete(a.series.table.paging, a)
	}
}

// pageAnew makes an alert count as a new one, which no earlier notification has counted.
func (a *alert) pageAnew(pos uint64) {
	a.stopPaging(pos)
	if a.Began != 0 {
		a.Began = pos
	}
}

// setNamed changes whom an alert names. If that gives it a recipient whom it did not have, it pages anew.
func (a *alert) setNamed(users []string, pos uint64) {
	named := strings.Join(users, " ")
	if named == a.Named {
		return
	}
	if named == "" || slices.ContainsFunc(users, func(user string) bool { return !a.names(user) }) {
		a.pageAnew(pos)
	}
	a.Named = strings.Clone(named)
}

// undoConfirmation makes an alert page at once if it still fires, even if its series flaps.
func (a *alert) undoConfirmation() {
	a.Confirmation = confirmation{}
	a.series.FlapsUntil, a.series.PausedUntil = 0, 0
}

// outage returns the alert with a start, or nil. s may be nil.
func (s *series) outage(startsAt int64) *alert {
	if s == nil {
		return nil
	}
	for _, a := range s.Outages {
		if a.StartsAt == startsAt {
			return a
		}
	}
	return nil
}

// escalatesAt returns when a series that pages will have done so for its room's delay.
func (s *series) escalatesAt() time.Duration {
	return s.ChangedAt + s.table.Rules.EscalateAfter - s.PagedBefore
}

// settleSeries derives which outages of a series page, escalate and are forgotten, and stores the series. It
// must follow every change. pos is the position of the current command.
func (st *state) settleSeries(s *series, pos uint64) {
	s.Due = never
	// isDue reports whether a time has come. If not, it makes sure that the series is settled again then.
	isDue := func(at time.Duration) bool {
		if at > st.alerts.clock.Time {
			s.Due = min(s.Due, at)
		}
		return at <= st.alerts.clock.Time
	}
	now := st.alertTime()
	isPaused := !isDue(s.PausedUntil) // even if no outage waits, so that the next one finds the pause over
	for _, a := range s.Outages {
		if a.isConfirmed() && isDue(a.Confirmation.LapsesAt) && a.Confirmation.Disputed && a.Firing {
			a.Confirmation = confirmation{}
		}
		switch {
		case !a.needsSomebody():
			a.stopPaging(pos)
		case !a.Paging && !isPaused:
			a.Paging, a.BeganAt = true, now
			a.Began, a.Escalated = pos, 0
			s.table.paging[a] = true
		}
	}
	s.countPagingTime(now)
	for _, a := range slices.Clone(s.Outages) {
		mayEscalate := a.Paging && a.Escalated == 0 && s.table.Rules.EscalateAfter != 0
		if mayEscalate && isDue(s.escalatesAt()) {
			a.Escalated = pos
		}
		if !a.needsSomebody() && isDue(a.ForgetAt) {
			st.forgetAlert(a)
		}
	}
	st.putSeries(s)
}

// countPagingTime starts or stops counting towards the escalation. It goes by the series, so that an alert that
// keeps resolving and firing again still escalates.
func (s *series) countPagingTime(now time.Duration) {
	paging := slices.ContainsFunc(s.Outages, func(a *alert) bool { return a.Paging })
	switch elapsed := max(now-s.ChangedAt, 0); {
	case paging == s.Paging:
		return
	case s.Paging:
		s.PagedBefore += elapsed
	case elapsed >= quietResetsEscalation:
		s.PagedBefore = 0
	}
	s.Paging, s.ChangedAt = paging, now
}

// forgetAlert removes an outage from its series, which the caller must store.
func (st *state) forgetAlert(a *alert) {
	delete(a.series.table.paging, a)
	st.alerts.setMessages(a, nil)
	a.series.Outages = slices.DeleteFunc(a.series.Outages, func(other *alert) bool { return other == a })
}

// releaseAlerts ends what the alerts of a webhook have to do with a user who has left the room or is disabled.
// The user can also be parley.Everybody, whom the webhook may no longer name. silenced says that a firing alert
// has lost its last name, and may not page without one.
func (st *state) releaseAlerts(t *alertTable, user string, pos uint64) (silenced bool) {
	st.putAlertReach(t, user, alertReach{})
	for _, s := range t.series {
		changed := false
		for _, a := range s.Outages {
			if a.Confirmation.By == user {
				// Otherwise anybody could join, confirm and leave, and so end an alert without a key for good.
				a.Firing = a.Firing || a.Keyless && st.alertTime() < a.Confirmation.LapsesAt
				a.undoConfirmation()
				changed = true
			}
			if a.names(user) {
				wasNeeded := a.needsSomebody()
				a.setNamed(slices.DeleteFunc(strings.Fields(a.Named), func(named string) bool { return named == user }), pos)
				silenced = silenced || wasNeeded && !a.needsSomebody()
				changed = true
			}
		}
		if changed {
			st.settleSeries(s, pos)
		}
	}
	return silenced
}
