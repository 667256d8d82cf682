package push

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// The oracle repeats the promises of docs/paging.md, so that it does not depend on the constants that it tests.
const (
	promisedGap      = 10 * time.Second
	promisedRetry    = time.Minute
	promisedRest     = 5 * time.Minute
	promisedPause    = 5 * time.Minute
	promisedLapse    = 4 * time.Hour
	promisedMemory   = 24 * time.Hour
	quarterHour      = 15 * time.Minute
	outagesPerSeries = 8
	messagesPerAlert = 8

	// tolerance is how imprecise any delay may be, because the leader works in steps.
	tolerance = 4 * time.Second
	// moderator has created the first webhook, and never leaves.
	moderator = "mona"
)

// oracle derives what must happen from what the monitors and the people have done. Where the rules leave the cluster
// a choice, such as the second at which a delay ends, it takes that choice from the room's list of alerts, after it
// has checked that the rules allow it.
type oracle struct {
	*simulation
	seen map[string]int // how often the interesting cases have occurred

	escalateAfter time.Duration // 0 means never
	onCall        *person
	people        []*person
	webhooks      []*webhook
	monitors      []*monitor
	outages       []*trueOutage
	buttons       []button
	list          *parley.AlertList // as last checked
	lists         int               // how many were checked, which orders the pages

	doubt    time.Duration // the sum of all times that the cluster could not measure
	jumped   moment        // when the clocks have jumped ahead, until the leader must have noticed
	election moment        // the last one
	skipped  moment        // the end of the last time that the schedule has skipped
}

type person struct {
	name      string
	gone      bool // has left the room, or is disabled
	mutes     map[string]bool
	hasDevice bool
	status    int    // how its push service answers
	suspect   bool   // the device has failed, and has accepted no alert since
	healed    moment // when that has ended
	refused   moment // the last 403, after which the device may rest
	streams   map[*webhook]*received
}

// received is what a device has got from a webhook.
type received struct {
	last    moment
	failed  moment                 // the last attempt, if it has failed
	counted map[*trueOutage]int    // the pages that the last notification has counted
	owed    map[*trueOutage]moment // since when an outage pages the person
	away    map[*trueOutage]moment // since when it no longer does
}

type webhook struct {
	creator     string // also its label
	actor       *parley.Actor
	posts       int
	unreachable bool      // the list says that one of its alerts reaches nobody
	changed     time.Time // when that has changed
	told        moment    // the last notice that it reaches nobody
}

type monitorKind int

const (
	withStart monitorKind = iota // like Alertmanager
	withKey                      // like a sender of PagerDuty's format
	keyless
)

// monitor watches one service.
type monitor struct {
	name     string
	kind     monitorKind
	webhook  *webhook
	names    []*person
	down     bool
	failures int // how often the service has gone down

	paging      bool
	changed     moment // when paging has changed
	pagedBefore span   // towards the escalation
	confirmed   moment
	confirmGap  span // between its last two confirmations
}

// claim is what a post says about a service.
type claim struct {
	*monitor
	state   parley.AlertState
	failure int // which failure of the service it is about, or 0 if the monitor cannot tell
	skew    int // two replicas of a monitor can disagree about the start
}

func (c claim) title() string { return fmt.Sprintf("%s/%d.%d", c.name, c.failure, c.skew) }

// trueOutage is an outage that the cluster was told of.
type trueOutage struct {
	title     string
	monitor   *monitor
	failure   int
	firing    bool
	named     []*person
	posted    moment
	selection parley.AlertSelection

	confirmedBy         *person
	confirmed           moment
	mayLapse, mustLapse bool // because of a later post

	paging                 bool
	page                   int // changes whenever it pages anew; a newer page has a greater number
	began                  moment
	mayEscalate, escalated bool
	stranded               moment // since when the cluster can know that it reaches nobody
	strandedInRoom         bool   // it went to the whole room then
}

func (o *trueOutage) String() string      { return o.title }
func (o *trueOutage) needsSomebody() bool { return o.firing && o.confirmedBy == nil }
func (o *trueOutage) pageAnew()           { o.paging, o.page = false, 0 }

func (o *trueOutage) undoConfirmation() {
	o.confirmedBy = nil
	o.monitor.confirmed = moment{}
}

// button confirms what a notification, a list or a message has counted.
type button struct {
	press   parley.Command
	made    time.Time
	counted map[*trueOutage]int // their pages
	user    *person             // nil for a message

	// Only a message has these.
	webhook *webhook
	post    int
}

// Time.

// moment is a point in time. The zero value is long ago.
type moment struct {
	time.Time
	doubt time.Duration // of the oracle at that time
}

// span has the bounds within which the cluster must measure a duration.
type span struct{ atLeast, atMost time.Duration }

func (x *oracle) now() moment { return moment{time.Now(), x.doubt} }

// since returns the time since the latest of some moments.
func (x *oracle) since(moments ...moment) span {
	const long = 10_000 * time.Hour
	m := slices.MaxFunc(moments, func(a, b moment) int { return a.Compare(b.Time) })
	elapsed, doubt := min(time.Since(m.Time), long), x.doubt-m.doubt+tolerance
	if !x.jumped.IsZero() {
		doubt += time.Minute
	}
	return span{max(elapsed-doubt, 0), elapsed + doubt}
}

func (x *oracle) noteElection(leaderless time.Duration) {
	x.doubt += leaderless + 2*time.Second
	x.election = x.now()
}

// noteClockShift allows for an error of a minute after a jump, however far. Clocks that go back excuse nothing.
func (x *oracle) noteClockShift(by time.Duration) {
	if by <= 0 {
		return
	}
	if !x.jumped.IsZero() {
		x.doubt += time.Minute
	}
	x.jumped = x.now()
}

func (x *oracle) settleClockShift() {
	if !x.jumped.IsZero() && time.Since(x.jumped.Time) > x.doubt-x.jumped.doubt+tolerance {
		x.doubt += time.Minute
		x.jumped = moment{}
	}
}

// The rules.

func (x *oracle) outagesWhere(match func(*trueOutage) bool) (found []*trueOutage) {
	for _, o := range x.outages {
		if match(o) {
			found = append(found, o)
		}
	}
	return found
}

func (x *oracle) outagesOf(m *monitor) []*trueOutage {
	return x.outagesWhere(func(o *trueOutage) bool { return o.monitor == m })
}

func (x *oracle) outagesFor(p *person, hook *webhook) []*trueOutage {
	return x.outagesWhere(func(o *trueOutage) bool { return o.monitor.webhook == hook && x.pages(o, p) })
}

func (x *oracle) goesToRoom(o *trueOutage) bool {
	return o.escalated || len(o.named) == 0 && x.onCall == nil
}

// pages reports whether an outage must notify a person now.
func (x *oracle) pages(o *trueOutage, p *person) bool {
	creator := o.monitor.webhook.creator
	cannotMute := p == x.onCall && creator == moderator
	switch {
	case !o.paging, p.gone, !p.hasDevice, p.mutes[creator] && !cannotMute:
		return false
	case slices.Contains(o.named, p):
		return true
	case p == x.onCall:
		return len(o.named) == 0 || o.escalated
	}
	return x.goesToRoom(o) && !p.mutes["#ops"]
}

// pauses reports whether a monitor's outages may, and whether they must, wait because it flaps.
func (x *oracle) pauses(m *monitor) (may, must bool) {
	age := x.since(m.confirmed)
	may = m.confirmGap.atLeast < quarterHour && age.atLeast < promisedPause
	must = m.confirmGap.atMost < quarterHour && age.atMost < promisedPause
	return may, must
}

// pagedFor returns how long a monitor has paged towards its escalation.
func (x *oracle) pagedFor(m *monitor) span {
	total, age := m.pagedBefore, x.since(m.changed)
	if m.paging {
		return span{total.atLeast + age.atLeast, total.atMost + age.atMost}
	}
	if age.atMost >= quarterHour {
		total.atLeast = 0
	}
	if age.atLeast >= quarterHour {
		total.atMost = 0
	}
	return total
}

// What has happened.

func (x *oracle) notePost(claims []claim, message parley.MessageID) {
	var listed []*trueOutage
	for _, c := range claims {
		switch known := x.outagesOf(c.monitor); {
		case c.state == parley.AlertStateUrgent:
			listed = append(listed, x.noteFiring(c))
		case len(known) == 0: // it is listed as resolved
			x.findOrAdd(c)
		case c.state == parley.AlertStateResolved:
			for _, o := range known {
				if o.failure <= c.failure {
					o.firing, o.posted = false, x.now()
				}
			}
		}
	}
	x.checkList()
	if message != 0 && slices.ContainsFunc(listed, func(o *trueOutage) bool { return o.page == x.lists }) {
		confirm := parley.Send{To: "#ops", Attributes: parley.Attributes("kind=confirm\n" + re(message) + "\n")}
		x.addButton(button{press: confirm, webhook: claims[0].webhook, post: claims[0].webhook.posts}, listed)
	}
}

func (x *oracle) findOrAdd(c claim) *trueOutage {
	title := c.title()
	if i := slices.IndexFunc(x.outages, func(o *trueOutage) bool { return o.title == title }); i >= 0 {
		return x.outages[i]
	}
	o := &trueOutage{title: title, monitor: c.monitor, failure: c.failure, posted: x.now()}
	x.outages = append(x.outages, o)
	return o
}

func (x *oracle) noteFiring(c claim) *trueOutage {
	o := x.findOrAdd(c)
	if !o.firing && c.kind != withStart {
		o.confirmedBy, o.confirmed = nil, moment{}
		o.pageAnew()
	}
	o.firing, o.posted = true, x.now()
	for _, p := range c.names {
		if !p.gone && !slices.Contains(o.named, p) {
			o.named = append(o.named, p)
			o.pageAnew()
		}
	}
	age := x.since(o.confirmed)
	o.mayLapse = o.mayLapse || c.kind != withStart || age.atMost >= promisedLapse
	o.mustLapse = o.mustLapse || c.kind != withStart || age.atLeast >= promisedLapse
	return o
}

func pagesOf(outages []*trueOutage) map[*trueOutage]int {
	pages := make(map[*trueOutage]int)
	for _, o := range outages {
		if o.paging {
			pages[o] = o.page
		}
	}
	return pages
}

func (x *oracle) addButton(b button, shown []*trueOutage) {
	b.made, b.counted = time.Now(), pagesOf(shown)
	x.buttons = append(x.buttons, b)
}

func (x *oracle) dropButtonsOf(p *person) {
	x.buttons = slices.DeleteFunc(x.buttons, func(b button) bool { return b.user == p })
}

func (x *oracle) noteConfirmation(p *person, b button, r parley.Result) {
	covered := x.outagesWhere(func(o *trueOutage) bool {
		page, counted := b.counted[o]
		return counted && page == o.page && o.confirmedBy == nil && (o.paging || !o.firing)
	})
	if b.user != nil && int(r.Count) != len(covered) {
		x.Fatalf("the button must confirm %v, but has confirmed %d: %v", covered, r.Count, r.Err())
	}
	monitors := make(map[*monitor]bool)
	for _, o := range covered {
		x.seen["confirmations"]++
		o.confirmedBy, o.confirmed = p, x.now()
		o.mayLapse, o.mustLapse = false, false
		o.firing = o.firing && o.monitor.kind != keyless
		monitors[o.monitor] = true
	}
	for m := range monitors {
		m.confirmGap, m.confirmed = x.since(m.confirmed), x.now()
		m.pagedBefore, m.changed = span{}, x.now()
	}
}

func (x *oracle) noteUndo(o *trueOutage, r parley.Result) {
	possible := o.confirmedBy != nil && (o.firing || o.monitor.kind == keyless)
	if possible != (r.Code == parley.CodeOK) {
		x.Fatalf("undoing the confirmation of %s: %v", o, r.Code)
	}
	if possible {
		x.seen["undos"]++
		o.undoConfirmation()
		o.firing = true
	}
}

func (x *oracle) noteGone(p *person) {
	p.gone = true
	x.dropButtonsOf(p)
	if x.onCall == p {
		x.onCall = nil
	}
	for _, o := range x.outages {
		if o.confirmedBy == p {
			if age := x.since(o.confirmed); o.monitor.kind == keyless && age.atLeast < promisedLapse {
				o.firing = age.atMost < promisedLapse || x.readList()[o.title].Status != parley.AlertStatusResolved
			}
			o.undoConfirmation()
		}
		if slices.Equal(o.named, []*person{p}) {
			o.pageAnew()
		}
		o.named = slices.DeleteFunc(o.named, func(named *person) bool { return named == p })
	}
}

func (x *oracle) noteNewDevice(p *person, exists bool) {
	p.hasDevice, p.refused = exists, moment{}
	x.dropButtonsOf(p)
	for _, hook := range x.webhooks {
		stream := &received{owed: make(map[*trueOutage]moment), away: make(map[*trueOutage]moment)}
		if earlier := p.streams[hook]; earlier != nil {
			stream.failed = earlier.failed // the new device may get that retry
		}
		p.streams[hook] = stream
	}
}

// noteNotification records a request to a person's push service.
func (x *oracle) noteNotification(p *person, hook *webhook, press parley.Command) {
	stream := p.streams[hook]
	if p.status == http.StatusForbidden {
		p.refused = x.now()
	}
	if p.status != http.StatusOK {
		stream.failed = x.now()
		return
	}
	if p.suspect {
		p.suspect, p.healed = false, x.now()
	}
	x.seen["notifications"]++
	outages := x.outagesFor(p, hook)
	stream.last, stream.failed, stream.counted = x.now(), moment{}, pagesOf(outages)
	x.addButton(button{user: p, press: press}, outages)
}

func (h *webhook) isCalledUnreachable(text string) bool {
	return strings.HasPrefix(text, h.creator) && strings.Contains(text, "reaches nobody")
}

func (x *oracle) noteNotice(text string) {
	x.note("notice: %s", text)
	for _, hook := range x.webhooks {
		if hook.isCalledUnreachable(text) {
			x.seen["unreachable"]++
			hook.told = x.now()
		}
	}
}

// The checks.

func (x *oracle) checkNotification(p *person, hook *webhook, title string, count int) {
	want := x.outagesFor(p, hook)
	i := slices.IndexFunc(want, func(o *trueOutage) bool { return o.title == title })
	if count != len(want) || i < 0 || slices.ContainsFunc(want, func(o *trueOutage) bool { return o.page > want[i].page }) {
		x.Fatalf("%s is notified of %d alerts, the newest being %s, but is paged by %v", p.name, count, title, pagesOf(want))
	}
	// A new leader may repeat a notification.
	if last := p.streams[hook].last; time.Since(last.Time) < promisedGap && last.doubt == x.doubt {
		x.Fatalf("%s is notified again after %v", p.name, time.Since(last.Time))
	}
}

// readList updates x.list, and returns its rows by title.
func (x *oracle) readList() map[string]parley.ListedAlert {
	r, _ := x.state.Get(parley.ListAlerts{Room: "#ops", By: moderator})
	x.list = r.Alerts
	rows := make(map[string]parley.ListedAlert)
	for _, row := range x.list.Alerts {
		rows[row.Title] = row
	}
	return rows
}

// checkList compares the room's list of alerts with the truth. It must follow each change.
func (x *oracle) checkList() {
	rows := x.readList()
	x.lists++
	x.outages = x.outagesWhere(func(o *trueOutage) bool {
		row, listed := rows[o.title]
		if listed {
			x.checkRow(o, row)
		} else {
			x.checkForgotten(o)
		}
		return listed
	})
	if len(x.list.Alerts) != len(x.outages) {
		x.Fatalf("the list has %+v, but the outages are %v", x.list.Alerts, x.outages)
	}
	for _, m := range x.monitors {
		if paging := len(pagesOf(x.outagesOf(m))) > 0; paging != m.paging {
			m.pagedBefore = x.pagedFor(m)
			m.paging, m.changed = paging, x.now()
		}
	}
	for _, o := range x.outages {
		x.checkEscalation(o, rows[o.title].Escalated)
	}
	for _, hook := range x.webhooks {
		x.checkNotice(hook)
	}
}

// checkNotice checks that the room gets a notice when the list begins to say that a webhook reaches nobody. It may
// wait until a quarter of an hour after the last one, and until a new leader has tried the failing devices.
func (x *oracle) checkNotice(hook *webhook) {
	unreachable := slices.ContainsFunc(x.list.Problems, hook.isCalledUnreachable)
	if unreachable != hook.unreachable {
		hook.unreachable, hook.changed = unreachable, time.Now()
	}
	isOwed := unreachable && hook.told.Before(hook.changed)
	if isOwed && x.since(hook.told).atLeast > quarterHour+2*time.Minute && x.since(x.election).atLeast > time.Minute {
		x.Fatalf("the room has got no notice of this: %q", x.list.Problems)
	}
}

func (x *oracle) checkForgotten(o *trueOutage) {
	series := x.outagesOf(o.monitor)
	standsIn := func(other *trueOutage) bool { return other != o && other.failure >= o.failure && other.needsSomebody() }
	willPage := o.needsSomebody() || o.firing && o.mustLapse
	switch {
	case len(series) > outagesPerSeries && (!o.needsSomebody() || slices.ContainsFunc(series, standsIn)):
		x.seen["evictions"]++
	case !willPage && x.since(o.posted).atMost >= promisedMemory && x.since(o.confirmed).atMost >= promisedLapse:
		x.seen["forgotten"]++
	default:
		x.Fatalf("%s is forgotten too early", o)
	}
}

func (x *oracle) checkRow(o *trueOutage, row parley.ListedAlert) {
	o.selection = row.Selection
	if o.confirmedBy != nil && row.ConfirmedBy == "" && o.mayLapse && x.since(o.confirmed).atMost >= promisedLapse {
		x.seen["lapses"]++
		o.confirmedBy = nil
	}
	var confirmedBy string
	if o.confirmedBy != nil {
		confirmedBy = o.confirmedBy.name
	}
	want := parley.AlertStatusPaging
	switch mayPause, mustPause := x.pauses(o.monitor); {
	case !o.firing:
		want = parley.AlertStatusResolved
	case o.confirmedBy != nil:
		want = parley.AlertStatusConfirmed
	case o.paging: // a pause stops no page that has begun
	case mustPause, mayPause && row.Status == parley.AlertStatusFlapping:
		want = parley.AlertStatusFlapping
		x.seen["flapping"]++
	default:
		x.note("%s begins page %d", o, x.lists)
		x.seen["pages"]++
		o.page, o.began, o.stranded = x.lists, x.now(), moment{}
		o.mayEscalate, o.escalated = false, false
	}
	if row.Status != want || row.ConfirmedBy != confirmedBy {
		x.Fatalf("%s is %s and confirmed by %q, want %s and %q", o, row.Status, row.ConfirmedBy, want, confirmedBy)
	}
	o.paging = want == parley.AlertStatusPaging
}

func (x *oracle) checkEscalation(o *trueOutage, escalated bool) {
	isReached := func(p *person) bool { return x.pages(o, p) && !p.suspect && x.since(p.healed).atLeast > 0 }
	if x.pagedFor(o.monitor).atMost >= x.escalateAfter || !slices.ContainsFunc(x.people, isReached) {
		o.mayEscalate = x.escalateAfter != 0
	}
	if escalated && !o.escalated {
		x.note("%s escalates", o)
		x.seen["escalations"]++
		if !o.mayEscalate {
			x.Fatalf("%s wakes the room too early", o)
		}
		o.escalated = true
	}
}

// checkDeadlines looks for what should have happened by now.
func (x *oracle) checkDeadlines() {
	x.settleClockShift()
	for _, o := range x.outages {
		lapsed := x.since(o.confirmed).atLeast > promisedLapse
		switch mayPause, _ := x.pauses(o.monitor); {
		case o.needsSomebody() && !o.paging && !mayPause:
			x.Fatalf("the pause of %s does not end", o)
		case o.firing && o.confirmedBy != nil && o.mustLapse && lapsed:
			x.Fatalf("the confirmation of %s does not lapse", o)
		case !o.needsSomebody() && lapsed && x.since(o.posted).atLeast > promisedMemory:
			x.Fatalf("%s is not forgotten", o)
		case o.paging && x.canEscalate(o) && x.pagedFor(o.monitor).atLeast > x.escalateAfter && x.since(o.began).atLeast > 0:
			x.Fatalf("%s does not escalate", o)
		case o.paging:
			x.checkReachesSomebody(o)
		}
	}
	for _, p := range x.people {
		p.suspect = p.suspect || p.status != http.StatusOK
		for _, hook := range x.webhooks {
			x.checkStream(p, hook)
		}
	}
}

func (x *oracle) canEscalate(o *trueOutage) bool { return x.escalateAfter != 0 && !x.goesToRoom(o) }

// checkReachesSomebody checks that an outage whose recipients have all failed escalates, or that the room is told.
func (x *oracle) checkReachesSomebody(o *trueOutage) {
	hook := o.monitor.webhook
	mayBeReached := func(p *person) bool {
		return x.pages(o, p) && (p.status == http.StatusOK || p.streams[hook].failed.IsZero())
	}
	switch {
	case slices.ContainsFunc(x.people, mayBeReached):
		o.stranded = moment{}
	case o.stranded.IsZero(), o.strandedInRoom != x.goesToRoom(o):
		o.stranded, o.strandedInRoom = x.now(), x.goesToRoom(o)
	case x.since(o.stranded, x.election).atLeast < time.Minute:
	case x.canEscalate(o):
		x.Fatalf("%s reaches nobody, and does not escalate", o)
	case !hook.unreachable:
		x.Fatalf("%s reaches nobody, and the room is not told", o)
	}
}

// checkStream checks that a person's push service is asked in time, whether or not it works.
func (x *oracle) checkStream(p *person, hook *webhook) {
	stream := p.streams[hook]
	for o := range stream.owed {
		if !x.pages(o, p) {
			delete(stream.owed, o)
			stream.away[o] = x.now()
		}
	}
	for _, o := range x.outagesFor(p, hook) {
		if stream.owed[o].IsZero() {
			stream.owed[o] = x.now()
			// The leader cannot notice a handover that is taken back at once.
			if away := stream.away[o]; x.since(away, x.skipped).atLeast > 0 && !away.IsZero() && stream.last.Before(away.Time) {
				delete(stream.counted, o)
			}
		}
		limit := quarterHour
		switch {
		case x.since(p.refused).atLeast < promisedRest+promisedRetry:
			continue
		case !stream.failed.IsZero():
			limit = promisedRetry
		case stream.counted[o] != o.page:
			limit = promisedGap
		case x.since(o.began).atMost < 30*time.Minute:
			limit = time.Minute
		}
		if p.suspect && stream.failed.IsZero() {
			limit += postTimeout // a failing device gets one request at a time
		}
		if silence := x.since(stream.last, stream.failed, stream.owed[o], o.began, x.skipped).atLeast; silence > limit {
			x.Fatalf("%s pages %s, who has not been notified for %v; the limit is %v", o, p.name, silence, limit)
		}
	}
}
