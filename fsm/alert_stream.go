package fsm

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// A person gets one stream of notifications from each webhook, however many of its alerts page. This file tells
// the leader's notifier what the streams say, and applies what the notifier learns.

// route sums up alerts of one webhook that page the same people. It has copies, so it never changes.
type route struct {
	count         int
	newest        alert
	lastEscalated alert
	escalatesAt   time.Duration // when the first of them is due for that
}

// routesOf groups those alerts that page. The route with the newest alert comes first.
func routesOf(alerts iter.Seq[*alert]) (routes []*route) {
	type recipients struct {
		named     string
		escalated bool
	}
	index := make(map[recipients]*route)
	for a := range alerts {
		if !a.Paging {
			continue
		}
		key := recipients{a.Named, a.Escalated != 0}
		r := index[key]
		if r == nil {
			r = &route{newest: *a, lastEscalated: *a, escalatesAt: never}
			index[key] = r
			routes = append(routes, r)
		}
		r.add(a)
	}
	slices.SortFunc(routes, func(a, b *route) int { return compareAge(&b.newest, &a.newest) })
	return routes
}

func (r *route) add(a *alert) {
	r.count++
	r.escalatesAt = min(r.escalatesAt, a.series.escalatesAt())
	if compareAge(a, &r.newest) > 0 {
		r.newest = *a
	}
	if a.Escalated > r.lastEscalated.Escalated {
		r.lastEscalated = *a
	}
}

// pagingRoutes returns the routes of all alerts in a table. The caller must not modify them.
func (t *alertTable) pagingRoutes() []*route {
	if cached := t.routes.Load(); cached != nil {
		return *cached
	}
	routes := routesOf(maps.Keys(t.paging))
	t.routes.Store(&routes)
	return routes
}

// summarize returns the number of alerts in some routes, and a text such as "DiskFull on db-1, and 7 more".
func summarize(routes []*route) (count int, text string) {
	for _, r := range routes {
		count += r.count
	}
	text = routes[0].newest.displayTitle()
	if count > 1 {
		text += fmt.Sprintf(", and %d more", count-1)
	}
	return count, text
}

// audienceOfWebhook returns the audience of an alert that names these users.
func (st *state) audienceOfWebhook(t *alertTable, to addressing) *audience {
	to.To, to.Sender, to.Restricted = t.Room, t.Room, !t.Rules.MayPageAll
	a := st.newAudience(to)
	a.creator, a.byModerator = t.Creator, t.ByModerator
	return a
}

// audienceOfRoom returns the audience of an alert that has escalated, without those whom it names.
func (st *state) audienceOfRoom(t *alertTable) *audience {
	return st.audienceOfWebhook(t, addressing{NamesAll: true})
}

func (st *state) audienceOfAlert(a *alert) *audience {
	t := a.series.table
	return st.audienceOfWebhook(t, addressing{
		Named:     slices.DeleteFunc(strings.Fields(a.Named), func(user string) bool { return user == parley.Everybody }),
		NamesAll:  a.names(parley.Everybody),
		Escalated: a.Escalated != 0 && t.Rules.MayPageAll,
	})
}

// routesFor returns the routes of a table that notify a user now, and the view that counts them.
func (st *state) routesFor(t *alertTable, user string) (routes []*route, view AlertView) {
	unnamed := st.audienceOfWebhook(t, addressing{})
	if len(t.paging) == 0 || st.disabled[user] || unnamed.mutesCreator(user) {
		return nil, view
	}
	view = st.viewNow()
	view.Unnamed = unnamed.notifies(user)
	view.Room = t.Rules.MayPageAll && st.audienceOfRoom(t).notifies(user)
	for _, r := range t.pagingRoutes() {
		if view.counts(&r.newest, user) {
			routes = append(routes, r)
		}
	}
	return routes, view
}

// Stream is what the next notification of a webhook says to one person.
type Stream struct {
	Subscriber
	Label     string // of the webhook
	Count     int    // the number of alerts, at least 1
	Summary   string // such as "DiskFull on db-1, and 7 more"
	Newest    AlertID
	BeganAt   time.Duration // when the newest alert has begun to page; see [FSM.AlertClock]
	View      AlertView
	Selection parley.AlertSelection

	routes []*route
}

// AlertID identifies an alert among those of its webhook.
type AlertID struct {
	Fingerprint uint64
	StartsAt    int64
}

// HasNews reports whether the stream has an alert that an earlier notification did not count.
func (s *Stream) HasNews(earlier AlertView) bool {
	return slices.ContainsFunc(s.routes, func(r *route) bool {
		return !earlier.counts(&r.newest, s.User) || !earlier.counts(&r.lastEscalated, s.User)
	})
}

// Stream returns the stream of a table for a user, whose name is case-folded. It returns false unless the user
// has a device, and an alert in that table notifies the user.
func (f *FSM) Stream(table parley.MessageID, user string) (Stream, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	t := st.alerts.tables[table]
	if t == nil || st.profiles.devices[user] == 0 {
		return Stream{}, false
	}
	routes, view := st.routesFor(t, user)
	if len(routes) == 0 {
		return Stream{}, false
	}
	newest := &routes[0].newest
	s := Stream{
		Subscriber: st.subscriber(user),
		Label:      t.Label,
		Newest:     AlertID{newest.series.Fingerprint, newest.StartsAt},
		BeganAt:    newest.BeganAt,
		View:       view,
		Selection:  selection{Scope: selectStream, ID: t.ID, View: view}.encode(),
		routes:     routes,
	}
	s.Room = st.displayName(user, t.Room)
	s.Devices = slices.DeleteFunc(s.Devices, func(d Item) bool { return !st.allowsDevice(st.profiles.of[user].item(d.Key).device) })
	s.Count, s.Summary = summarize(routes)
	return s, true
}

// PagingTables returns the IDs of the tables in which alerts page. Each webhook has one table, whose ID no
// message has. The values change whenever the alerts, their recipients or those people's devices may have.
func (f *FSM) PagingTables() map[parley.MessageID]uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	revisions := make(map[parley.MessageID]uint64, len(f.st.alerts.paging))
	for t := range f.st.alerts.paging {
		revisions[t.ID] = t.revision
	}
	return revisions
}

// PagingTable is a table in which alerts page, as the leader needs it.
type PagingTable struct {
	Room, Creator string   // case-folded
	Users         []string // a superset of those who have a [Stream]
	Routes        int      // the number of different sets of recipients, with which the cost of a Stream grows
	// Verdict is what the leader must commit, once it has tried the devices that are failing; or nil.
	Verdict *AlertVerdict
}

// PagingTable examines a table. The result is zero if its webhook is gone.
func (f *FSM) PagingTable(id parley.MessageID) PagingTable {
	now := f.cfg.Now()
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	t := st.alerts.tables[id]
	if t == nil {
		return PagingTable{}
	}
	routes := t.pagingRoutes()
	found := PagingTable{Room: t.Room, Creator: t.Creator, Routes: len(routes)}
	verdict := AlertVerdict{Table: id, Position: st.viewNow().Position}
	var goesToRoom, needsRoom bool
	for _, r := range routes {
		a := st.audienceOfAlert(&r.newest)
		a.activeAt = now
		found.Users = append(found.Users, a.first...)
		goesToRoom = goesToRoom || a.wholeRoom
		switch {
		case a.reachesFirst():
		case a.wholeRoom:
			needsRoom = true
		case t.Rules.EscalateAfter != 0:
			verdict.Escalate = append(verdict.Escalate, r.newest.Named)
		default:
			verdict.Unreachable = true
		}
	}
	if goesToRoom {
		room := st.audienceOfRoom(t)
		room.activeAt = now
		verdict.Unreachable = verdict.Unreachable || needsRoom && !room.reachesAnybody()
		found.Users = st.possibleSubscribersOf(room.room)
	}
	isNoticeDue := t.OwesNotice && t.NoticeAfter <= st.alerts.clock.Time
	if len(verdict.Escalate) > 0 || verdict.Unreachable != t.Unreachable || isNoticeDue {
		verdict.Escalate = verdict.Escalate[:min(len(verdict.Escalate), maxUrgentProgress)]
		found.Verdict = &verdict
	}
	slices.Sort(found.Users)
	found.Users = slices.Compact(found.Users)
	return found
}

// AlertOutcome returns the state of an alert. It is zero if the cluster has forgotten the alert.
func (f *FSM) AlertOutcome(table parley.MessageID, id AlertID) parley.Outcome {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if t := f.st.alerts.tables[table]; t != nil {
		if a := t.series[id.Fingerprint].outage(id.StartsAt); a != nil {
			return f.st.outcomeOf(a)
		}
	}
	return parley.Outcome{}
}

// PagingWebhooks returns the webhooks that have an alert which pages, in any order.
func (f *FSM) PagingWebhooks() (webhooks []Webhook) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for t := range f.st.alerts.paging {
		webhooks = append(webhooks, t.Webhook)
	}
	return webhooks
}

// FirstResponders returns the users with a device whom an alert of a webhook notifies if it names nobody: whoever
// is on call, or else all members. That includes the escalation past somebody who cannot be reached.
// It returns nil if there is no such webhook, or it may not page.
func (f *FSM) FirstResponders(webhook Webhook) (all []Subscriber) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	t := st.alerts.of(webhook)
	if t == nil || !t.Rules.MayPage {
		return nil
	}
	a := st.audienceOfWebhook(t, addressing{})
	if !a.reachesFirst() && t.Rules.EscalateAfter != 0 {
		a = st.audienceOfRoom(t)
	}
	for _, user := range st.possibleSubscribersOf(a.room) {
		if st.profiles.devices[user] > 0 && !st.disabled[user] && a.notifies(user) {
			sub := st.subscriber(user)
			sub.Room = st.displayName(user, t.Room)
			all = append(all, sub)
		}
	}
	return all
}

// AlertProgress is what the leader has measured or found out about alerts.
type AlertProgress struct {
	Time     *time.Duration `cbor:",omitzero"` // the new reading of the [AlertClock]
	Verdicts []AlertVerdict `cbor:",omitzero"`
}

// AlertVerdict says which alerts of a table reach nobody. The state cannot know that, because it also depends on
// who is using a client.
type AlertVerdict struct {
	Table       parley.MessageID
	Position    uint64   // it says nothing about alerts that have begun to page later
	Escalate    []string // the alerts that name exactly these people must go to the whole room
	Unreachable bool     // some alert reaches nobody, and cannot escalate any further
}

func (p *AlertProgress) apply(st *state, pos uint64) {
	if p.Time != nil {
		st.advanceAlerts(*p.Time, pos)
	}
	for _, v := range p.Verdicts {
		if t := st.alerts.tables[v.Table]; t != nil && len(t.paging) > 0 {
			st.escalateAlerts(t, v, pos)
			st.setUnreachable(t, v.Unreachable)
		}
	}
}

func (st *state) escalateAlerts(t *alertTable, v AlertVerdict, pos uint64) {
	if t.Rules.EscalateAfter == 0 { // the room's settings have changed since the verdict
		return
	}
	for a := range t.paging {
		if a.Escalated == 0 && a.Began <= v.Position && slices.Contains(v.Escalate, a.Named) {
			a.Escalated = pos
			st.putSeries(a.series)
		}
	}
}

// alertReach says that a push service has accepted a notification of a stream. The zero value means none.
type alertReach struct {
	Reach reach
	View  AlertView
}

// noteAlertsReached records a notification for the reports, unless it has only repeated an earlier one.
func (st *state) noteAlertsReached(t *alertTable, user string, r alertReach) {
	earlier := t.reached[user]
	routes, _ := st.routesFor(t, user)
	stream := Stream{Subscriber: Subscriber{User: user}, routes: routes}
	hasNews := stream.HasNews(earlier.View) && r.View.Position >= earlier.View.Position
	if hasNews || len(routes) > 0 && r.Reach > earlier.Reach && !stream.HasNews(r.View) {
		st.putAlertReach(t, user, r)
		st.announceAlertsIn(t.Room)
	}
}

func (st *state) putAlertReach(t *alertTable, user string, r alertReach) {
	key := prefixAlertReach + t.ID.String() + "\x00" + user
	switch r {
	case t.reached[user]:
	case alertReach{}:
		delete(t.reached, user)
		st.setRecord(key, "")
	default:
		t.reached[user] = r
		st.setRecord(key, encodeRecord(r))
	}
}

// forgetReachIfQuiet forgets whom the alerts of a table have reached, unless any still pages.
func (st *state) forgetReachIfQuiet(t *alertTable) {
	if len(t.paging) > 0 {
		return
	}
	st.setUnreachable(t, false)
	for user := range t.reached {
		st.putAlertReach(t, user, alertReach{})
	}
}

// alertReachRecord loads an alertReach from a checkpoint, and reports whether it is well-formed.
func (c *contents) alertReachRecord(key, payload string) bool {
	table, user, _ := strings.Cut(strings.TrimPrefix(key, prefixAlertReach), "\x00")
	id, _ := parley.ParseMessageID(table) // no table has the ID 0
	var r alertReach
	if c.alerts.tables[id] == nil || !decodeRecord(payload, &r) {
		return false
	}
	c.alerts.tables[id].reached[user] = r
	return true
}
