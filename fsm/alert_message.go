package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/strutil"
)

// The fingerprints of a post's alerts decide whether it becomes a new message, or edits an earlier one. Nothing
// here decides who is paged. See ADR 110.

// shownState is how the room shows a series: in the last message that has listed it.
type shownState struct {
	Message  parley.MessageID // 0 if none shows it
	Group    uint64           // of that message's newest version
	StartsAt int64
	Firing   bool
}

// alertMessage indexes the alerts that refer to a message. It exists while any does.
type alertMessage struct {
	id     parley.MessageID
	table  *alertTable
	listed map[*alert]bool  // see alert.Messages
	shown  map[*series]bool // see series.Shown
	firing int              // how many of them it shows as firing
	group  uint64
}

func (x *alertIndex) findOrAddMessage(t *alertTable, id parley.MessageID) *alertMessage {
	if x.messages[id] == nil {
		x.messages[id] = &alertMessage{id: id, table: t, listed: make(map[*alert]bool), shown: make(map[*series]bool)}
	}
	return x.messages[id]
}

func (x *alertIndex) dropIfUnused(m *alertMessage) {
	if len(m.listed)+len(m.shown) == 0 {
		delete(x.messages, m.id)
	}
}

// setShown changes s.Shown and its index. The caller must store the series.
func (x *alertIndex) setShown(s *series, shown shownState) {
	if m := x.messages[s.Shown.Message]; m != nil {
		delete(m.shown, s)
		if s.Shown.Firing {
			m.firing--
		}
		defer x.dropIfUnused(m)
	}
	s.Shown = shown
	x.indexShown(s)
}

func (x *alertIndex) indexShown(s *series) {
	if s.Shown.Message == 0 {
		return
	}
	m := x.findOrAddMessage(s.table, s.Shown.Message)
	m.shown[s], m.group = true, s.Shown.Group
	if s.Shown.Firing {
		m.firing++
	}
}

// setMessages changes a.Messages and their index. The caller must store the series.
func (x *alertIndex) setMessages(a *alert, ids []parley.MessageID) {
	for _, id := range a.Messages {
		if m := x.messages[id]; m != nil && !slices.Contains(ids, id) {
			delete(m.listed, a)
			x.dropIfUnused(m)
		}
	}
	a.Messages = ids
	x.indexMessages(a)
}

func (x *alertIndex) indexMessages(a *alert) {
	for _, id := range a.Messages {
		x.findOrAddMessage(a.series.table, id).listed[a] = true
	}
}

// hasMessage reports whether any of a.Messages is about the present outage.
func (a *alert) hasMessage() bool {
	return len(a.Messages) > 0 && uint64(a.Messages[len(a.Messages)-1]) >= a.Renewed
}

// message returns the newest message about an alert, or 0.
func (a *alert) message() parley.MessageID {
	if a.hasMessage() {
		return a.Messages[len(a.Messages)-1]
	}
	return a.series.Shown.Message
}

// redactAlerts deletes the titles of the alerts in a message that is redacted. They go on paging.
func (st *state) redactAlerts(id parley.MessageID) {
	m := st.alerts.messages[id]
	if m == nil {
		return
	}
	// A later outage has taken its title from a message of its own.
	isLaterOutage := func(a *alert) bool { return uint64(id) < a.Renewed && a.hasMessage() }
	alerts := slices.DeleteFunc(slices.Collect(maps.Keys(m.listed)), isLaterOutage)
	for s := range m.shown {
		alerts = append(alerts, s.Outages...)
	}
	for _, a := range alerts {
		a.Title = ""
		st.putSeries(a.series)
	}
}

// showPost stores the message of a post whose alerts have been recorded.
func (st *state) showPost(p *alertPost, send *sendCmd) reply {
	if len(p.outdated) == len(p.Alerts) {
		return reply{}
	}
	if p.beginsToPage() {
		send.setAttributes(map[string]string{parley.AttrUrgent: "true"})
	}
	if st.admitFile(send).refused() { // a second try without the file would find that nothing begins to page
		send.file = nil
		send.setAttributes(addFileAttributes(make(map[string]string), nil))
	}
	send.alerts = p
	return send.store(st)
}

// overlap compares a post with a message that shows some of its alerts.
type overlap struct {
	firing   int  // the alerts of the post that the message shows as firing
	outdated bool // the message shows a newer outage than the post
}

func (st *state) overlapsOf(p *alertPost) map[*alertMessage]overlap {
	overlaps := make(map[*alertMessage]overlap)
	for _, posted := range p.Alerts {
		s := p.table.series[posted.Fingerprint]
		if s == nil || s.Shown.Message == 0 {
			continue
		}
		m := st.alerts.messages[s.Shown.Message]
		o := overlaps[m]
		if p.outdated[s.Fingerprint] {
			o.outdated = true
		} else if s.Shown.Firing {
			o.firing++
		}
		overlaps[m] = o
	}
	return overlaps
}

func sortedMessages(overlaps map[*alertMessage]overlap) []*alertMessage {
	return slices.SortedFunc(maps.Keys(overlaps), func(a, b *alertMessage) int { return cmp.Compare(a.id, b.id) })
}

// choosePrevious returns the message that the post replaces, or nil. Of several, one that still fires is
// preferred, then one of the same group, then the newest.
func (p *alertPost) choosePrevious(overlaps map[*alertMessage]overlap) (best *alertMessage) {
	postFires := slices.ContainsFunc(p.Alerts, isUnresolved)
	bestRank := 0
	for _, m := range sortedMessages(overlaps) {
		if overlaps[m].outdated {
			continue
		}
		rank := 0
		if m.firing > 0 {
			rank += 2
		} else if postFires {
			continue // a new outage gets a new message
		}
		if m.group == p.Group {
			rank++
		} else if m.firing > overlaps[m].firing {
			continue // a post says nothing about the other alerts of another group, so it must not hide them
		}
		if rank >= bestRank {
			best, bestRank = m, rank
		}
	}
	return best
}

// countNews returns how many alerts of the post its previous message does not show in the same outage and state.
func (p *alertPost) countNews() (firing, resolved int) {
	for _, posted := range p.Alerts {
		same := shownState{p.previous.id, p.previous.group, posted.StartsAt, isUnresolved(posted)}
		switch s := p.table.series[posted.Fingerprint]; {
		case s == nil, p.outdated[posted.Fingerprint], s.Shown == same:
		case isUnresolved(posted):
			firing++
		default:
			resolved++
		}
	}
	return firing, resolved
}

// prepareAlerts is prepareSend for a post with alerts. It leaves the post a new message, or makes it an edit.
func (st *state) prepareAlerts(send *sendCmd, box *mailbox, r *room) (rep reply, done bool) {
	p := send.alerts
	if p.notPaged != 0 {
		st.explainNotPaged(send, r)
	}
	overlaps := st.overlapsOf(p)
	p.previous = p.choosePrevious(overlaps)
	if send.attributes().Urgent() {
		return reply{}, false
	}
	if p.previous == nil || !st.mayEditPost(send, box, uint64(p.previous.id)) {
		return reply{}, p.keepsText() // that text is gone
	}

	pos := uint64(p.previous.id)
	last := st.publicMessage(st.editIndexes[box.incarnation].newest(pos))
	if p.keepsText() {
		send.setBody(last.Body)
	}
	if n := p.previous.firing - overlaps[p.previous].firing; n > 0 && !slices.ContainsFunc(p.Alerts, isUnresolved) {
		st.prependLine(send, fmt.Sprintf("Alerts that were not reported as resolved, and may be silenced: %d.", n))
	}
	newFiring, newResolved := p.countNews()
	// Each Alertmanager of a cluster may report the end, with its own address in the text.
	if newFiring+newResolved == 0 && (last.Body == send.body() || p.previous.firing == 0) {
		st.trackAlerts(send, p.previous.id)
		return reply{reason: reasonMessage, value: uint64(last.ID)}, true
	}
	st.convertAlertToEdit(send, box, pos, newFiring > 0)
	return reply{}, false
}

// mayEditPost reports whether a room still has a webhook's message. A redacted one has lost its webhook's ID.
func (st *state) mayEditPost(send *sendCmd, box *mailbox, pos uint64) bool {
	return st.directory.has(box, pos) && st.isAuthor(send, st.publicMessage(pos))
}

// explainNotPaged says in a message why it could not page. If its webhook was made to page, it adds a mention
// unless the message names a member, because people rely on that webhook to notify them.
func (st *state) explainNotPaged(send *sendCmd, r *room) {
	st.prependLine(send, warningTexts[send.alerts.notPaged])
	t := send.alerts.table
	named, all := st.named(send, r)
	isMember := func(user string) bool { return r.members[user].role >= parley.RoomMember }
	switch creator, gone := st.creatorOfMessage(send); {
	case !t.Urgent, all, slices.ContainsFunc(named, isMember):
	case r.onCall != "":
		send.candidates += r.onCall + " "
	case t.Rules.MayPageAll:
		send.candidates += parley.Everybody + " "
	case !gone:
		send.candidates += creator + " "
	}
	st.setMentions(send, r, send.attributes())
}

// trackAlerts records that the message with this ID now shows the alerts of a post, and marks the messages that
// have no firing alert left to show.
func (st *state) trackAlerts(send *sendCmd, id parley.MessageID) {
	p, as := send.alerts, send.as
	overlaps := st.overlapsOf(p)
	for _, m := range sortedMessages(overlaps) {
		isContinued := m.id != id && m.firing > 0 && (m == p.previous || m.firing == overlaps[m].firing)
		if isContinued {
			st.followUp(func(pos uint64) { st.markContinued(m.id, origin{as: as, pos: pos}) })
		}
		if isContinued || m.id == id {
			for s := range m.shown {
				st.alerts.setShown(s, shownState{})
				st.putSeries(s)
			}
		}
	}
	for _, posted := range p.Alerts {
		if s := p.table.series[posted.Fingerprint]; s != nil && !p.outdated[s.Fingerprint] {
			st.alerts.setShown(s, shownState{id, p.Group, posted.StartsAt, isUnresolved(posted)})
			st.putSeries(s)
		}
	}
	if uint64(id) != p.pos { // whoever confirms the message may not have seen this edit
		return
	}
	for _, a := range p.urgent {
		if !slices.Contains(a.Messages, id) {
			kept := a.Messages[max(len(a.Messages)+1-maxAlertMessages, 0):]
			st.alerts.setMessages(a, append(slices.Clone(kept), id))
			st.putSeries(a.series)
		}
	}
}

// convertAlertToEdit turns a post into an edit of the message at pos. An edit that reports new alerts
// is marked, so that it notifies like a new message. The post stays a new message if the quotas for
// edits are used up, or if it reports new alerts and has a file.
func (st *state) convertAlertToEdit(send *sendCmd, box *mailbox, pos uint64, hasNewAlerts bool) {
	changes := map[string]string{
		parley.AttrKind: parley.KindEdit,
		parley.AttrRe:   parley.MessageID(pos).String(),
	}
	if hasNewAlerts {
		if send.file != nil {
			// An edit cannot have a file, and the new alerts may be listed only there.
			return
		}
		changes[parley.AttrAgain] = "true"
	}
	edit := *send
	edit.editOf = pos
	edit.file = nil
	edit.setAttributes(addFileAttributes(changes, nil))
	st.resolveEditMentions(&edit, box, pos)
	if !st.checkEditQuotas(&edit, box).refused() {
		*send = edit
	}
}

// markContinued stores a last edit of a webhook's message, which says that another message has taken
// over. The edit has no parley.AttrAlert, so the message is no longer shown as firing.
//
// Often a quota for edits is the very reason for the other message, so none applies. That is bounded,
// because a message gets only one such edit, and beyond the quota it keeps only the start of the text.
func (st *state) markContinued(id parley.MessageID, from origin) {
	const (
		note      = "Continued in another message."
		shortText = 200 // bytes
	)
	box, r := st.directory.get(from.as.name), st.rooms[from.as.name]
	if r == nil || !st.directory.has(box, uint64(id)) {
		return
	}
	last := st.publicMessage(st.editIndexes[box.incarnation].newest(uint64(id)))
	if last.Attributes.Get(parley.AttrHook) == "" { // it was redacted
		return
	}
	attrs := parley.MakeAttributes(map[string]string{
		parley.AttrKind:     parley.KindEdit,
		parley.AttrRe:       id.String(),
		parley.AttrHook:     last.Attributes.Get(parley.AttrHook),
		parley.AttrName:     last.Attributes.Get(parley.AttrName),
		parley.AttrMentions: last.Attributes.Get(parley.AttrMentions),
	})
	edit := &sendCmd{origin: from, to: from.as.name, editOf: uint64(id), senderLen: len(last.From), attrLen: len(attrs)}
	edit.text = last.From + string(attrs) + last.Body
	edit.author = st.directory.userID(edit.to)
	for displayName := range strings.FieldsSeq(attrs.Get(parley.AttrMentions)) {
		user := allUsers
		if displayName != parley.Everybody {
			user = st.directory.userID(name.Key(displayName)) // only for the unreadIndex, as in verify
		}
		edit.mentioned = append(edit.mentioned, user)
	}
	st.prependLine(edit, note)
	if st.tokenOf(&edit.as) == nil || st.checkEditSpace(edit, box).refused() {
		edit.setBody(strutil.Truncate(edit.body(), shortText))
	}
	st.storeSend(edit, box, r)
}
