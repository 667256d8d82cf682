package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Webhook identifies a webhook. The ID of a token is unique only within its room.
type Webhook struct {
	Room  string // case-folded
	Token parley.TokenID
}

// alertTable has the alerts of one webhook. Each webhook has one; see settleRoom.
type alertTable struct {
	tableHeader

	series  map[uint64]*series    // by fingerprint; each is a record of its own
	reached map[string]alertReach // by case-folded name, while any alert pages; each is a record of its own

	// These are derived, and not stored.
	paging   map[*alert]bool
	named    map[string]bool          // see noteNamed
	routes   atomic.Pointer[[]*route] // caches pagingRoutes, for which queries hold only the read lock
	due      time.Duration            // no series is due earlier
	revision uint64                   // see [FSM.PagingTables]
}

// tableHeader is the record of an alertTable. It repeats parts of the webhook's token, which queries cannot read.
type tableHeader struct {
	// ID is the position of the command that has created the webhook, so no message has the same.
	ID parley.MessageID
	Webhook
	Label       string
	Creator     string // case-folded
	ByModerator bool
	Urgent      bool
	Expires     int64
	Rules       pagingRules

	Problem     webhookProblem // as the room was last told
	Unreachable bool           // the leader has found that an alert pages, but reaches nobody
	OwesNotice  bool           // the room has yet to be told of that
	NoticeAfter time.Duration  // before this time, the room is not told of that again
}

// pagingRules is all that settleSeries needs to know about a webhook and its room.
type pagingRules struct {
	MayPage        bool
	MayPageAll     bool          // it may mention everybody
	MayPageUnnamed bool          // it may mention everybody, or somebody is on call
	EscalateAfter  time.Duration // 0 means never
}

// alertIndex holds the alerts of all webhooks.
type alertIndex struct {
	clock  alertClock
	tables map[parley.MessageID]*alertTable

	// These are derived, and not stored.
	byRoom     map[string][]*alertTable // sorted by ID
	paging     map[*alertTable]bool     // the tables in which an alert pages
	messages   map[parley.MessageID]*alertMessage
	series     int           // the number of series in all tables
	due        time.Duration // no series is due earlier
	nextExpiry int64         // no webhook whose room must be told of that expires earlier

	// unsaved has the series that have changed since the last checkpoint began. They are encoded only for the next
	// one, because a small command, such as "Confirm all", can change thousands.
	unsaved map[*series]bool
}

func newAlertIndex() alertIndex {
	return alertIndex{
		tables:     make(map[parley.MessageID]*alertTable),
		byRoom:     make(map[string][]*alertTable),
		paging:     make(map[*alertTable]bool),
		messages:   make(map[parley.MessageID]*alertMessage),
		unsaved:    make(map[*series]bool),
		due:        never,
		nextExpiry: never,
	}
}

// of returns the table of a webhook, or nil if there is no such webhook.
func (x *alertIndex) of(webhook Webhook) *alertTable {
	for _, t := range x.byRoom[webhook.Room] {
		if t.Token == webhook.Token {
			return t
		}
	}
	return nil
}

// addTable adds an empty table, whose ID must be greater than all others.
func (x *alertIndex) addTable(header tableHeader) *alertTable {
	t := &alertTable{
		tableHeader: header,
		series:      make(map[uint64]*series),
		reached:     make(map[string]alertReach),
		paging:      make(map[*alert]bool),
		named:       make(map[string]bool),
		due:         never,
	}
	x.tables[t.ID] = t
	x.byRoom[t.Room] = append(x.byRoom[t.Room], t)
	return t
}

func (x *alertIndex) addSeries(t *alertTable, s *series) {
	s.Table, s.table = t.ID, t
	t.series[s.Fingerprint] = s
	x.series++
}

// schedule makes sure that the leader attends to a table in time.
func (x *alertIndex) schedule(t *alertTable) {
	x.due = min(x.due, t.due)
	if t.awaitsExpiry() {
		x.nextExpiry = min(x.nextExpiry, t.Expires)
	}
	if len(t.paging) > 0 {
		x.paging[t] = true
	} else {
		delete(x.paging, t)
	}
}

func (t *alertTable) awaitsExpiry() bool {
	return t.Urgent && t.Expires != 0 && t.Problem != webhookExpired
}

func (t *tableHeader) recordKey() string { return prefixAlertTable + t.ID.String() }

func (s *series) recordKey() string {
	return fmt.Sprintf("%s%v%016x", prefixAlertSeries, s.Table, s.Fingerprint)
}

func (st *state) putTable(t *alertTable) {
	st.setRecord(t.recordKey(), encodeRecord(t.tableHeader))
	st.alerts.schedule(t)
	st.announceAlerts(t)
}

// putSeries stores a series, or deletes it if it has no outage left.
func (st *state) putSeries(s *series) {
	t := s.table
	if len(s.Outages) == 0 {
		st.alerts.setShown(s, shownState{})
		delete(t.series, s.Fingerprint)
		delete(st.alerts.unsaved, s)
		st.alerts.series--
		st.setRecord(s.recordKey(), "")
	} else if !st.alerts.unsaved[s] {
		st.alerts.unsaved[s] = true
		st.active.bytes += costSeries
	}
	t.due = min(t.due, s.Due)
	st.alerts.schedule(t)
	st.announceAlerts(t)
	t.routes.Store(nil)
}

// costSeries is about the size of a series' record in bytes.
const costSeries = 500

// saveSeries adds the records of the series that have changed to the active delta.
func (st *state) saveSeries() {
	for s := range st.alerts.unsaved {
		st.active.records[s.recordKey()] = encodeRecord(s)
	}
	st.alerts.unsaved = make(map[*series]bool)
}

func (st *state) forgetSeries(s *series) {
	for len(s.Outages) > 0 {
		st.forgetAlert(s.Outages[0])
	}
	st.putSeries(s)
}

// clearTable forgets all alerts of a webhook.
func (st *state) clearTable(t *alertTable) {
	for _, s := range t.series {
		st.forgetSeries(s)
	}
	st.forgetReachIfQuiet(t)
}

func (st *state) dropTable(t *alertTable) {
	st.clearTable(t)
	st.announceAlerts(t)
	st.setRecord(t.recordKey(), "")
	x := &st.alerts
	delete(x.tables, t.ID)
	x.byRoom[t.Room] = slices.DeleteFunc(x.byRoom[t.Room], func(other *alertTable) bool { return other == t })
	if len(x.byRoom[t.Room]) == 0 {
		delete(x.byRoom, t.Room)
	}
}

// hasUrgentOutage reports whether any alert of a table fires, and is allowed to page.
func (t *alertTable) hasUrgentOutage() bool {
	for _, s := range t.series {
		if slices.ContainsFunc(s.Outages, func(a *alert) bool { return a.Firing && a.mayPage() }) {
			return true
		}
	}
	return false
}

func (st *state) countSeriesIn(room string) (n int) {
	for _, t := range st.alerts.byRoom[room] {
		n += len(t.series)
	}
	return n
}

// countSeriesOf returns the number of series in all webhooks of a user.
func (st *state) countSeriesOf(creator string) (n int) {
	for _, own := range st.copyTokens(creator) {
		if t := st.alerts.of(Webhook{own.room, own.hash.ID()}); t != nil {
			n += len(t.series)
		}
	}
	return n
}

// evictSeries forgets up to n series of a table early, the oldest first. It keeps those with a firing alert that
// is meant to page, and those that keep selects.
func (st *state) evictSeries(t *alertTable, n int, keep func(*series) bool) {
	mustStay := func(a *alert) bool { return a.Firing && a.Urgent }
	spare := slices.DeleteFunc(slices.Collect(maps.Values(t.series)), func(s *series) bool {
		return slices.ContainsFunc(s.Outages, mustStay) || keep(s)
	})
	forgetAt := func(s *series) time.Duration { return s.Outages[len(s.Outages)-1].ForgetAt }
	slices.SortFunc(spare, func(a, b *series) int {
		return cmp.Or(cmp.Compare(forgetAt(a), forgetAt(b)), cmp.Compare(a.Fingerprint, b.Fingerprint))
	})
	for _, s := range spare[:min(n, len(spare))] {
		st.forgetSeries(s)
	}
}

// announceAlerts notes that a table has changed, for finishAlerts, and wakes the leader's notifier.
func (st *state) announceAlerts(t *alertTable) {
	st.urgentChanges++
	t.revision = st.urgentChanges
	st.announceAlertsIn(t.Room)
}

// announceAlertsIn notes that the list of a room's alerts has changed.
func (st *state) announceAlertsIn(room string) {
	if st.changedAlertRooms == nil {
		st.changedAlertRooms = make(map[string]bool)
	}
	st.changedAlertRooms[room] = true
}

// finishAlerts ends a log entry. It adds a follow-up with one [parley.EventUrgent] for each room whose alerts
// have changed.
func (st *state) finishAlerts() {
	if len(st.changedAlertRooms) == 0 {
		return
	}
	for _, room := range slices.Sorted(maps.Keys(st.changedAlertRooms)) {
		for _, t := range st.alerts.byRoom[room] {
			st.forgetReachIfQuiet(t)
		}
		st.followUp(func(uint64) { st.tellUrgentInRoom(room, 0, st.invitedByAlerts(room)) })
	}
	st.changedAlertRooms = nil
}

// invitedByAlerts returns the users who are only invited to a room, and whom any of its alerts has named.
func (st *state) invitedByAlerts(room string) (users []string) {
	for _, t := range st.alerts.byRoom[room] {
		maps.DeleteFunc(t.named, func(user string, _ bool) bool { return st.rooms[room].members[user].role != parley.RoomInvited })
		users = slices.AppendSeq(users, maps.Keys(t.named))
		if len(t.series) == 0 {
			clear(t.named)
		}
	}
	return users
}

// noteNamed remembers whom an alert names, so that even invited users get the events of the room's alerts.
func (t *alertTable) noteNamed(a *alert) {
	for user := range strings.FieldsSeq(a.Named) {
		t.named[user] = true
	}
}

// alertTableRecord loads the header of a table from a checkpoint, and reports whether it is well-formed.
func (c *contents) alertTableRecord(key, payload string) bool {
	var header tableHeader
	if !decodeRecord(payload, &header) || key != header.recordKey() || c.roomToLoad(header.Room) == nil {
		return false
	}
	c.alerts.schedule(c.alerts.addTable(header))
	return true
}

// alertSeriesRecord loads a series from a checkpoint, and reports whether it is well-formed.
func (c *contents) alertSeriesRecord(key, payload string) bool {
	x, s := &c.alerts, new(series)
	if !decodeRecord(payload, s) || key != s.recordKey() {
		return false
	}
	t := x.tables[s.Table]
	if t == nil || len(s.Outages) == 0 || slices.Contains(s.Outages, nil) {
		return false
	}
	x.addSeries(t, s)
	x.indexShown(s)
	for _, a := range s.Outages {
		a.series = s
		x.indexMessages(a)
		t.noteNamed(a)
		if a.Paging {
			t.paging[a] = true
		}
	}
	t.due = min(t.due, s.Due)
	x.schedule(t)
	return true
}
