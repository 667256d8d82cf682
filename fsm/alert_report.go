package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// statusOrder is the order of a list of alerts.
var statusOrder = []parley.AlertStatus{
	parley.AlertStatusPaging, parley.AlertStatusFlapping, parley.AlertStatusConfirmed, parley.AlertStatusSilent, parley.AlertStatusResolved,
}

func (a *alert) status() parley.AlertStatus {
	switch {
	case a.Paging:
		return parley.AlertStatusPaging
	case !a.Firing:
		return parley.AlertStatusResolved
	case a.isConfirmed():
		return parley.AlertStatusConfirmed
	case a.mayPage():
		return parley.AlertStatusFlapping
	}
	return parley.AlertStatusSilent
}

func (f *FSM) listAlerts(q parley.ListAlerts) parley.Result {
	if rep := cmp.Or(foldRoomName(&q.Room), foldUserName(&q.By)); rep.refused() {
		return rep.result()
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	r := st.rooms[q.Room]
	switch {
	case r == nil || r.hiddenFrom(q.By, false):
		return parley.Result{Code: parley.CodeNoSuchUser}
	case r.members[q.By].role < parley.RoomMember:
		return refusedNotAMember.result()
	}
	all := selection{Scope: selectRoom, View: st.viewNow()}
	list := &parley.AlertList{OnCall: r.settings.OnCall, Problems: st.pagingProblems(q.Room), Selection: all.encode()}
	alerts := st.alertsInScope(q.Room, all)
	for _, a := range alerts {
		if a.Firing {
			list.Firing++
		}
		if a.Paging {
			list.Unconfirmed++
		}
	}
	if q.CountsOnly {
		return parley.Result{Alerts: list}
	}
	alerts = sortForList(alerts)[min(uint64(q.Skip), uint64(len(alerts))):]
	for _, a := range alerts[:min(len(alerts), parley.MaxListedAlerts)] {
		list.Alerts = append(list.Alerts, st.listedAlert(a))
	}
	return parley.Result{Alerts: list, More: len(alerts) > len(list.Alerts)}
}

func sortForList(alerts []*alert) (sorted []*alert) {
	slices.SortFunc(alerts, func(a, b *alert) int {
		return cmp.Or(cmp.Compare(b.FiredAt, a.FiredAt), cmp.Compare(b.Began, a.Began), cmp.Compare(a.Title, b.Title), compareAge(b, a))
	})
	for _, status := range statusOrder {
		for _, a := range alerts {
			if a.status() == status {
				sorted = append(sorted, a)
			}
		}
	}
	return sorted
}

func (st *state) listedAlert(a *alert) parley.ListedAlert {
	s := a.series
	alone := selection{Scope: selectAlert, View: st.viewNow(), ID: s.Table, Fingerprint: s.Fingerprint, StartsAt: a.StartsAt}
	return parley.ListedAlert{
		ID:          fmt.Sprintf("%08x", uint32(parley.Fingerprint(fmt.Sprint(s.recordKey(), a.StartsAt)))),
		Title:       a.displayTitle(),
		Webhook:     s.table.Label,
		Status:      a.status(),
		Since:       timeOf(a.FiredAt),
		Message:     a.message(),
		Escalated:   a.Paging && st.audienceOfAlert(a).escalated,
		ConfirmedBy: st.displayName("", a.Confirmation.By),
		ConfirmedAt: timeOf(a.Confirmation.Time),
		CanUndo:     a.canUndo(),
		Selection:   alone.encode(),
	}
}

func (st *state) outcomeOf(a *alert) parley.Outcome {
	c := a.Confirmation
	switch {
	case a.Paging:
		return parley.Outcome{State: parley.UrgentOpen}
	case a.isConfirmed() && (a.Firing || a.Keyless):
		return parley.Outcome{State: parley.UrgentConfirmed, By: st.displayName("", c.By), Via: c.Via}
	case !a.Firing:
		return parley.Outcome{State: parley.UrgentResolved}
	}
	return parley.Outcome{State: parley.UrgentEnded}
}

// alarmOfAlert returns the part of an alarm that depends only on the alert that stands for it.
func (st *state) alarmOfAlert(a *alert, user string) parley.Alarm {
	t := a.series.table
	room := st.displayName(t.Room, t.Room)
	return parley.Alarm{
		Conversation: room,
		Invited:      st.rooms[t.Room].members[user].role == parley.RoomInvited,
		Message: &parley.Message{
			ID:   cmp.Or(a.message(), parley.MessageID(a.Began)),
			From: room, To: room,
			Time: timeOf(a.FiredAt),
			Body: a.displayTitle(),
			Attributes: parley.MakeAttributes(map[string]string{
				parley.AttrUrgent: "true",
				parley.AttrKind:   parley.KindNotice,
				parley.AttrName:   t.Label,
				parley.AttrHook:   t.Token.String(),
			}),
		},
	}
}

// alarmOfRoutes returns the alarm of alerts that page, which sel stands for.
func (st *state) alarmOfRoutes(routes []*route, sel selection, user string) parley.Alarm {
	alarm := st.alarmOfAlert(&routes[0].newest, user)
	alarm.Alerts, alarm.Message.Body = summarize(routes)
	alarm.Selection = sel.encode()
	return alarm
}

// reportOfRoutes returns the report of alerts that page, which sel stands for.
func (st *state) reportOfRoutes(routes []*route, sel selection, user string, now time.Time) parley.Report {
	newest := &routes[0].newest
	t := newest.series.table
	report := parley.Report{Alarm: st.alarmOfRoutes(routes, sel, user), Outcome: st.outcomeOf(newest)}

	// The audiences are merged. A report names few people, so the newest routes are enough.
	routes = routes[:min(len(routes), parley.MaxReportNames)]
	merged := st.audienceOfAlert(newest)
	escalatesAt := routes[0].escalatesAt
	for _, r := range routes[1:] {
		merged.merge(st.audienceOfAlert(&r.newest))
		escalatesAt = min(escalatesAt, r.escalatesAt)
	}
	clock := st.alerts.clock.estimate(max(now.UnixNano(), st.now))
	merged.began = now.Add(escalatesAt - t.Rules.EscalateAfter - clock)
	merged.reached = make(map[string]reach)
	for recipient, sent := range t.reached {
		wasCounted := func(r *route) bool { return sent.View.counts(&r.newest, recipient) }
		// Alerts page for hours, so it matters more that a device has failed since.
		if slices.ContainsFunc(routes, wasCounted) && st.hasWorkingDevice(recipient) {
			merged.reached[recipient] = sent.Reach
		}
	}
	merged.anticipate(now, !t.Unreachable)
	merged.fillReport(&report, user)
	return report
}

// streamReport returns the report of the alerts in a table that notify a user, if there are any.
func (st *state) streamReport(t *alertTable, user string, now time.Time) (parley.Report, bool) {
	routes, view := st.routesFor(t, user)
	if len(routes) == 0 {
		return parley.Report{}, false
	}
	return st.reportOfRoutes(routes, selection{Scope: selectStream, ID: t.ID, View: view}, user, now), true
}

// streamAlarm is like streamReport, without the recipients.
func (st *state) streamAlarm(t *alertTable, user string) (parley.Alarm, bool) {
	routes, view := st.routesFor(t, user)
	if len(routes) == 0 {
		return parley.Alarm{}, false
	}
	return st.alarmOfRoutes(routes, selection{Scope: selectStream, ID: t.ID, View: view}, user), true
}

// streamAlarms returns the part of [parley.ListUrgent] that is about alerts.
func (f *FSM) streamAlarms(user string) (alarms []parley.Alarm) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, id := range f.st.tablesThatNotify(user) {
		if alarm, ok := f.st.streamAlarm(f.st.alerts.tables[id], user); ok {
			alarms = append(alarms, alarm)
		}
	}
	return alarms
}

// tablesThatNotify returns the IDs of the tables that a user's client lists.
func (st *state) tablesThatNotify(user string) (ids []parley.MessageID) {
	for _, room := range st.joined[user] {
		for _, t := range st.alerts.byRoom[room] {
			if routes, _ := st.routesFor(t, user); len(routes) > 0 {
				ids = append(ids, t.ID)
			}
		}
	}
	slices.Sort(ids)
	return chooseListed(ids, func(id parley.MessageID) string { return st.alerts.tables[id].Creator })
}

// maySeeAlert is like maySeeReport.
func (st *state) maySeeAlert(a *alert, q parley.GetReport) bool {
	t := a.series.table
	if q.SentWith != 0 {
		return t.Webhook == Webhook{q.By, q.SentWith}
	}
	role := st.rooms[t.Room].members[q.By].role
	return role >= parley.RoomMember || role == parley.RoomInvited && a.names(q.By)
}

// messageReport returns the report of the alerts that the message q.ID has listed, if the asker may see any.
func (st *state) messageReport(q parley.GetReport, now time.Time) (report parley.Report, ok bool) {
	sel := selection{Scope: selectMessage, ID: q.ID, View: st.viewNow()}
	alerts := slices.DeleteFunc(st.alertsInScope(q.Conversation, sel), func(a *alert) bool {
		return uint64(q.ID) < a.Renewed || !st.maySeeAlert(a, q)
	})
	if len(alerts) == 0 {
		return report, false
	}
	if routes := routesOf(slices.Values(alerts)); len(routes) > 0 {
		report = st.reportOfRoutes(routes, sel, q.By, now)
	} else {
		first := sortForList(alerts)[0] // so the report is resolved only if all of them are
		report = parley.Report{Alarm: st.alarmOfAlert(first, q.By), Outcome: st.outcomeOf(first)}
		report.Alerts = len(alerts)
		report.Reachable = report.State == parley.UrgentConfirmed
	}
	report.Message.ID = q.ID
	return report, true
}

// findAlertReport is like findReport. forAsker says that the report is that of the asker's own stream.
func (st *state) findAlertReport(q parley.GetReport, now time.Time) (report parley.Report, forAsker, ok bool) {
	if q.ID != 0 {
		report, ok = st.messageReport(q, now)
		return report, false, ok
	}
	var own, paging []*alert
	for _, t := range st.alerts.byRoom[q.Conversation] {
		if routes, _ := st.routesFor(t, q.By); len(routes) > 0 && q.SentWith == 0 {
			own = append(own, &routes[0].newest)
		}
		paging = slices.AppendSeq(paging, maps.Keys(t.paging))
	}
	if len(own) > 0 {
		report, ok = st.streamReport(slices.MaxFunc(own, compareAge).series.table, q.By, now)
		return report, true, ok
	}
	isHidden := func(a *alert) bool { return !a.hasMessage() || !st.maySeeAlert(a, q) }
	all := st.alertsInScope(q.Conversation, selection{Scope: selectRoom})
	for _, alerts := range [][]*alert{paging, all} {
		if alerts = slices.DeleteFunc(alerts, isHidden); len(alerts) > 0 {
			q.ID = slices.MaxFunc(alerts, compareAge).message()
			return st.findAlertReport(q, now)
		}
	}
	return report, false, false
}
