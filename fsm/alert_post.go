package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/markup"
	"github.com/parley-chat/parley/internal/strutil"
)

// postCmd is a webhook's post. In the log, the Mentions of its alerts have the form of mentionCandidates.
type postCmd struct {
	parley.Post
	File *ReplicatedFile `cbor:",omitzero"`
}

// postOf returns the post that a request stands for, or nil.
func postOf(request parley.Command, as *actor) *parley.Post {
	if !as.isWebhook() {
		return nil
	}
	switch c := request.(type) {
	case parley.Post:
		return &c
	case parley.Send:
		if c.Attributes.Urgent() {
			return &parley.Post{Message: c, Alerts: []parley.Alert{parley.KeylessAlert("", c.Body)}}
		}
	}
	return nil
}

func (c *postCmd) check(as actor) reply {
	switch {
	case !as.isWebhook():
		return refusedWebhooksOnly
	case !c.Message.Attributes.IsText():
		return refusedUrgentNotAllowed
	case len(c.Alerts) > parley.MaxAlerts:
		return refusedBadAlert
	}
	c.Message.From = "" // the sender is always the room
	checked, rep := checkSend(c.Message, nil, c.File)
	if rep.refused() {
		return rep
	}
	c.Message = checked.Send
	c.Message.Attributes = c.Message.Attributes.With(map[string]string{parley.AttrUrgent: ""})
	return c.checkAlerts()
}

// checkAlerts replaces c.Alerts, which belong to the caller, by a normalized list with each fingerprint once.
func (c *postCmd) checkAlerts() reply {
	var alerts []parley.Alert
	seen := make(map[uint64]bool, len(c.Alerts))
	firstLine := firstLineOf(c.Message)
	for _, a := range c.Alerts {
		if !isValidAlert(a) {
			return refusedBadAlert
		}
		if seen[a.Fingerprint] {
			continue
		}
		seen[a.Fingerprint] = true
		a.Title = cmp.Or(toTitle(a.Title), firstLine)
		a.Mentions = mentionCandidates(strutil.Truncate(a.Mentions, parley.MaxAlertMentions))
		if len(c.Alerts) == 1 {
			a.Mentions += c.Message.Attributes.Get(parley.AttrMentions)
		}
		alerts = append(alerts, a)
	}
	c.Alerts = alerts
	return reply{}
}

func isValidAlert(a parley.Alert) bool {
	states := []parley.AlertState{parley.AlertStateFiring, parley.AlertStateUrgent, parley.AlertStateResolved, parley.AlertStateUnknown}
	return a.Fingerprint != overflowFingerprint && slices.Contains(states, a.State) &&
		min(a.StartsAt, a.EndsAt) >= 0 && max(a.StartsAt, a.EndsAt) <= parley.MaxAlertTime
}

// firstLineOf returns the title of an alert that has none of its own.
func firstLineOf(m parley.Send) string {
	const enough = 2000 // bytes; parsing the markup of a long text is slow
	plain := markup.Plain(&parley.Message{Body: strutil.Truncate(m.Body, enough), Attributes: m.Attributes})
	line, _, _ := strings.Cut(strings.TrimSpace(plain), "\n")
	return toTitle(line)
}

func toTitle(text string) string {
	const ellipsis = "…"
	line := strutil.OneLine(strings.ToValidUTF8(text, "\ufffd"))
	if len(line) > parley.MaxAlertTitle {
		return strutil.Truncate(line, parley.MaxAlertTitle-len(ellipsis)) + ellipsis
	}
	return line
}

// overflowFingerprint is that of the series which stands for all alerts that a full table cannot take.
const overflowFingerprint = 0

// alertPost is a post with alerts while it is applied.
type alertPost struct {
	parley.Post
	table *alertTable
	pos   uint64

	outdated map[uint64]bool // the fingerprints that it resolves although they have begun to fire again since
	urgent   []*alert        // the alerts for which it asks to page
	endsPage bool            // it resolves an alert that was meant to page
	notPaged warning         // why some alert may not page, or 0
	previous *alertMessage   // the message that it replaces, by an edit or by a new message; may be nil
}

// apply first records the alerts, which always succeeds, and then tries to show them in a message.
func (c *postCmd) apply(st *state, from origin) reply {
	room := c.Message.To
	send := st.composeSend(from, room, c.Message.Attributes, c.Message.Body)
	send.file = c.File
	if len(c.Alerts) == 0 {
		return send.store(st)
	}
	p := &alertPost{Post: c.Post, pos: from.pos, outdated: make(map[uint64]bool)}
	p.table = st.alerts.of(Webhook{room, parley.TokenID(from.as.credential)})
	if (c.SkipUnknown || p.keepsText()) && p.countUnknown() == len(p.Alerts) {
		return reply{}
	}
	if st.alerts.series == 0 {
		st.setAlertClock(st.alertTime()) // it has been standing still
	}
	// A moderated room keeps the webhook's texts out, but must not keep paging for an outage that is over.
	st.recordEnds(p)
	if rep := st.admitToRoom(send, st.rooms[room]); rep.refused() {
		return rep
	}
	st.recordOutages(p)

	rep := st.showPost(p, send)
	if rep.refused() {
		if len(p.urgent) == 0 && !p.endsPage {
			return rep
		}
		rep = reply{warning: warningNotStored}
	}
	rep.warning = cmp.Or(p.notPaged, st.warnIfUnreachable(p), rep.warning)
	return rep
}

// keepsText reports whether the post only resolves alerts, and has no text of its own.
func (p *alertPost) keepsText() bool {
	return p.Message.Body == "" && !slices.ContainsFunc(p.Alerts, isUnresolved)
}

func isUnresolved(a parley.Alert) bool { return a.State != parley.AlertStateResolved }

func (p *alertPost) countUnknown() (n int) {
	for _, posted := range p.Alerts {
		if p.table.series[posted.Fingerprint] == nil {
			n++
		}
	}
	return n
}

// beginsToPage reports whether any alert has begun to page because of the post.
func (p *alertPost) beginsToPage() bool {
	return slices.ContainsFunc(p.urgent, func(a *alert) bool { return a.Paging && a.Began == p.pos })
}

// recordEnds resolves the known alerts that a post reports as over. An end covers all outages that have started
// before it, because two monitors that watch the same thing disagree about the start.
func (st *state) recordEnds(p *alertPost) {
	for _, posted := range p.Alerts {
		s := p.table.series[posted.Fingerprint]
		if s == nil || isUnresolved(posted) {
			continue
		}
		for _, a := range s.Outages {
			if posted.EndsAt != 0 && posted.EndsAt < a.StartsAt && posted.StartsAt != a.StartsAt {
				p.outdated[s.Fingerprint] = true
				continue
			}
			p.endsPage = p.endsPage || a.Urgent
			a.Firing, a.ForgetAt = false, st.alertTime()+forgetAlertAfter
		}
		st.settleSeries(s, p.pos)
	}
}

// recordOutages records what recordEnds has left of a post.
func (st *state) recordOutages(p *alertPost) {
	t := p.table
	quota := st.makeSpace(p)
	var others []parley.Alert
	for _, posted := range p.Alerts { // those that page get the free rows first
		if posted.State == parley.AlertStateUrgent && !t.Urgent {
			posted.State, p.notPaged = parley.AlertStateFiring, warningWebhookNotUrgent
		}
		if posted.State != parley.AlertStateUrgent {
			others = append(others, posted)
			continue
		}
		if t.series[posted.Fingerprint] == nil && len(t.series) >= quota {
			posted = parley.Alert{Fingerprint: overflowFingerprint, State: posted.State, Keyless: true, Title: posted.Title}
		}
		a := st.recordAlert(p, posted)
		p.urgent = append(p.urgent, a)
		if !t.Rules.MayPage {
			p.notPaged = warningUrgentNeedsModerator
		} else if !a.mayPage() {
			p.notPaged = warningMentionAllNeedsModerator
		}
	}
	for _, posted := range others {
		switch isKnown := t.series[posted.Fingerprint] != nil; {
		case posted.Keyless: // nothing could ever resolve it
		case isKnown && posted.State == parley.AlertStateFiring, !isKnown && len(t.series) < quota:
			st.recordAlert(p, posted)
		}
	}
}

// makeSpace evicts series if the new ones of a post would not fit, and returns how many its table may have.
func (st *state) makeSpace(p *alertPost) (quota int) {
	t := p.table
	quota = alertQuota(len(t.series), max(st.countSeriesIn(t.Room), st.countSeriesOf(t.Creator)), st.alerts.series)
	unknown := p.countUnknown()
	if excess := len(t.series) + unknown - quota; excess > 0 && unknown > 0 {
		fires := make(map[uint64]bool)
		for _, posted := range p.Alerts {
			fires[posted.Fingerprint] = isUnresolved(posted)
		}
		// An eviction sorts the table, so it frees some rows for the next posts, too.
		st.evictSeries(t, excess+quota/64, func(s *series) bool { return fires[s.Fingerprint] })
	}
	return quota
}

// recordAlert adds or updates the outage that a post lists.
func (st *state) recordAlert(p *alertPost, posted parley.Alert) *alert {
	a := st.findOrAddAlert(p.table, posted)
	if !a.Firing && a.StartsAt == 0 { // without a start, only the end tells one outage from the next
		a.FiredAt, a.Urgent, a.Confirmation = st.now, false, confirmation{}
		a.pageAnew(p.pos)
		a.Renewed = p.pos
	}
	a.Title, a.Keyless = posted.Title, posted.Keyless
	a.Firing = posted.State == parley.AlertStateFiring || posted.State == parley.AlertStateUrgent
	a.ForgetAt = st.alertTime() + forgetAlertAfter
	if posted.State == parley.AlertStateUrgent {
		a.Urgent = true
		a.setNamed(st.namedByAlert(p.table, posted), p.pos)
		p.table.noteNamed(a)
		// A sender without a start may never post again, and this may be a new outage after a lost end.
		if a.isConfirmed() && (a.StartsAt == 0 || a.Confirmation.LapsesAt <= st.alertTime()) {
			a.Confirmation.Disputed = true
		}
	}
	if posted.Fingerprint == overflowFingerprint {
		a.pageAnew(p.pos)
	}
	st.settleSeries(a.series, p.pos)
	return a
}

func (st *state) findOrAddAlert(t *alertTable, posted parley.Alert) *alert {
	s := t.series[posted.Fingerprint]
	if a := s.outage(posted.StartsAt); a != nil {
		return a
	}
	if s == nil {
		s = &series{Fingerprint: posted.Fingerprint}
		st.alerts.addSeries(t, s)
	}
	if len(s.Outages) >= maxOutages {
		st.forgetAlert(s.leastNeeded())
	}
	a := &alert{StartsAt: posted.StartsAt, FiredAt: st.now, series: s}
	s.Outages = append(s.Outages, a)
	return a
}

// leastNeeded returns the outage that gives way to another: the earliest of those that need nobody, or else the
// earliest of all. That silences nothing, because no post can resolve the later ones without it.
func (s *series) leastNeeded() *alert {
	spare := slices.DeleteFunc(slices.Clone(s.Outages), (*alert).needsSomebody)
	if len(spare) == 0 {
		spare = s.Outages
	}
	return slices.MinFunc(spare, func(a, b *alert) int { return cmp.Compare(a.StartsAt, b.StartsAt) })
}

// namedByAlert returns the sorted names for alert.Named. Programs write many other words with an @, such as
// "@timestamp", which mean nothing.
func (st *state) namedByAlert(t *alertTable, posted parley.Alert) []string {
	r := st.rooms[t.Room]
	users, all := r.named(posted.Mentions)
	users = slices.DeleteFunc(users, func(user string) bool { return r.members[user].role < parley.RoomInvited || st.disabled[user] })
	users = users[:min(len(users), maxAlertNames)]
	if all && t.Rules.MayPageAll {
		users = append(users, parley.Everybody)
	}
	slices.Sort(users)
	return users
}

// warnIfUnreachable returns a warning if an alert of a post pages, but would reach no working device even after an
// escalation.
func (st *state) warnIfUnreachable(p *alertPost) warning {
	t := p.table
	routes := routesOf(slices.Values(p.urgent))
	if len(routes) == 0 {
		return 0
	}
	reachesRoom := st.audienceOfRoom(t).reachesAnybody()
	for _, r := range routes {
		a := st.audienceOfAlert(&r.newest)
		goesToRoom := a.wholeRoom || t.Rules.EscalateAfter != 0
		if !a.reachesFirst() && !(goesToRoom && reachesRoom) {
			return warningUnreachable
		}
	}
	return 0
}
