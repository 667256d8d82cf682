package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/strutil"
)

// alertMessage is what the cluster remembers about a webhook's message with parley.AttrAlerts. It is
// stored apart from the message, so that a confirmation still counts after the room has dropped it.
// See ADR 110.
type alertMessage struct {
	id      parley.MessageID // stored in the key of the record
	Webhook webhookID
	Group   uint64 // hash of the parley.AttrKey of its newest version

	// Listed are the alerts whose newest state this message shows. A fingerprint is listed by at most
	// one message of a webhook.
	Listed []trackedAlert `cbor:",omitempty"`
	// Paged are the alerts for which this message was urgent.
	Paged     []trackedAlert `cbor:",omitempty"`
	Confirmed bool
}

// webhookID identifies a webhook. The ID of a token is unique only within its room.
type webhookID struct {
	Room  string
	Token parley.TokenID
}

// trackedAlert is one outage of an alert. When the alert fires again, it has another start.
type trackedAlert struct {
	// As an array, it does not repeat the field names in long lists. But an array cannot omit a field, so a new
	// one changes the stored format even with the tag omitzero.
	_ struct{} `cbor:",toarray"`

	Fingerprint uint64
	StartsAt    int64 // as in parley.Alert
	Resolved    bool
}

func (a trackedAlert) isFiring() bool { return !a.Resolved }

func anyFiring(alerts []trackedAlert) bool { return slices.ContainsFunc(alerts, trackedAlert.isFiring) }

// cost estimates the memory of the message in bytes.
func (m *alertMessage) cost() int {
	const perMessage, perAlert = 160, 24
	return perMessage + perAlert*(len(m.Listed)+len(m.Paged))
}

// alertIndex holds the alertMessages of all webhooks.
type alertIndex struct {
	byRoom map[string]map[parley.TokenID][]*alertMessage // oldest first
	bytes  int                                           // total cost of the messages
}

func (x *alertIndex) of(webhook webhookID) []*alertMessage {
	return x.byRoom[webhook.Room][webhook.Token]
}

// set replaces the messages of a webhook. It does not update bytes.
func (x *alertIndex) set(webhook webhookID, messages []*alertMessage) {
	if len(messages) == 0 {
		delete(x.byRoom[webhook.Room], webhook.Token)
		if len(x.byRoom[webhook.Room]) == 0 {
			delete(x.byRoom, webhook.Room)
		}
		return
	}
	if x.byRoom == nil {
		x.byRoom = make(map[string]map[parley.TokenID][]*alertMessage)
	}
	if x.byRoom[webhook.Room] == nil {
		x.byRoom[webhook.Room] = make(map[parley.TokenID][]*alertMessage)
	}
	x.byRoom[webhook.Room][webhook.Token] = messages
}

// find returns the message of a room with this ID, or nil.
func (x *alertIndex) find(room string, id parley.MessageID) *alertMessage {
	for _, messages := range x.byRoom[room] {
		i, found := slices.BinarySearchFunc(messages, id, func(m *alertMessage, id parley.MessageID) int {
			return cmp.Compare(m.id, id)
		})
		if found {
			return messages[i]
		}
	}
	return nil
}

func costOfAlerts(messages []*alertMessage) (bytes int) {
	for _, m := range messages {
		bytes += m.cost()
	}
	return bytes
}

// alertKey returns the key in checkpoint.Records of an alertMessage. The keys sort like the IDs.
func alertKey(id parley.MessageID) string { return prefixAlert + id.String() }

func (st *state) putAlertMessage(m *alertMessage) {
	st.setRecord(alertKey(m.id), encodeRecord(m))
}

// trimAlerts stores the changed list of a webhook's messages, whose cost was before. It forgets those
// that are of no more use, and then the oldest ones beyond the quota. Open urgent messages go last,
// because nothing could resolve them any more.
func (st *state) trimAlerts(webhook webhookID, messages []*alertMessage, before int) {
	bytes := costOfAlerts(messages)
	forget := func(match func(*alertMessage) bool) {
		messages = slices.DeleteFunc(messages, func(m *alertMessage) bool {
			if !match(m) {
				return false
			}
			bytes -= m.cost()
			st.setRecord(alertKey(m.id), "")
			return true
		})
	}
	quota := alertQuota(before, st.alerts.bytes)
	forget(func(m *alertMessage) bool { return len(m.Listed)+len(m.Paged) == 0 })
	forget(func(m *alertMessage) bool { return bytes > quota && !st.isOpen(m) })
	forget(func(*alertMessage) bool { return bytes > quota })
	st.alerts.set(webhook, messages)
	st.alerts.bytes += bytes - before
}

// isOpen reports whether a message is an open urgent message.
func (st *state) isOpen(m *alertMessage) bool {
	return len(m.Paged) > 0 && st.openUrgentMessage(m.id) != nil
}

// forgetRemovedWebhooks forgets the alerts of the webhooks that a room no longer has.
func (st *state) forgetRemovedWebhooks(room string) {
	for token, messages := range st.alerts.byRoom[room] {
		if st.login(room).token(token) != nil {
			continue
		}
		for _, m := range messages {
			st.setRecord(alertKey(m.id), "")
		}
		st.alerts.bytes -= costOfAlerts(messages)
		st.alerts.set(webhookID{room, token}, nil)
	}
}

func areAlertsInRange(alerts []trackedAlert) bool {
	isOutOfRange := func(a trackedAlert) bool { return a.StartsAt < 0 || a.StartsAt > parley.MaxAlertTime }
	return len(alerts) <= parley.MaxAlerts && !slices.ContainsFunc(alerts, isOutOfRange)
}

// alertRecord loads an alertMessage from a checkpoint, and reports whether it is well-formed.
func (v *verifier) alertRecord(key, payload string) bool {
	id, err := parley.ParseMessageID(strings.TrimPrefix(key, prefixAlert))
	m := &alertMessage{id: id}
	if err != nil || !decodeRecord(payload, m) {
		return false
	}
	v.alerts.set(m.Webhook, append(v.alerts.of(m.Webhook), m))
	v.alerts.bytes += m.cost()
	room := m.Webhook.Room
	return areAlertsInRange(m.Listed) && areAlertsInRange(m.Paged) && len(room) <= maxName && v.directory.get(room) != nil
}

// A webhook's notice with parley.AttrAlerts is a post of Alertmanager or Grafana. The fingerprints of
// its alerts decide which earlier message it edits, whether it pages, and which urgent messages it
// resolves. See ADR 110.

// alertPost is such a post while it is applied. prepareAlerts plans what it does without changing the
// state, because the message can still be refused. trackAlerts then carries that out.
type alertPost struct {
	webhook       webhookID
	group         uint64                  // hash of its parley.AttrKey
	alerts        []parley.Alert          // in the order of the post, each fingerprint once
	byFingerprint map[uint64]parley.Alert // the same alerts

	// outdated has the fingerprints that the post resolves although they have begun to fire again since.
	outdated map[uint64]bool
	page     []trackedAlert // the alerts that it pages for
	previous *alertMessage  // the message that it replaces, by an edit or by a new message; may be nil
}

// takeAlerts removes parley.AttrAlerts from a webhook's message, and returns them. It returns nil if
// the message has none.
func (send *sendCmd) takeAlerts() *alertPost {
	alerts, _ := parley.ParseAlerts(send.attributes().Get(parley.AttrAlerts)) // checkSend has validated them
	if len(alerts) == 0 {
		return nil
	}
	send.setAttributes(map[string]string{parley.AttrAlerts: ""})
	post := &alertPost{
		webhook:       webhookID{strings.Clone(send.to), parley.TokenID(send.as.credential)},
		group:         send.hashKey(),
		byFingerprint: make(map[uint64]parley.Alert, len(alerts)),
		outdated:      make(map[uint64]bool),
	}
	for _, a := range alerts {
		if _, seen := post.byFingerprint[a.Fingerprint]; !seen {
			post.byFingerprint[a.Fingerprint] = a
			post.alerts = append(post.alerts, a)
		}
	}
	return post
}

// track converts an alert of a post to the form in which it is remembered.
func track(a parley.Alert) trackedAlert {
	return trackedAlert{Fingerprint: a.Fingerprint, StartsAt: a.StartsAt, Resolved: a.State == parley.AlertStateResolved}
}

// endsBefore reports whether an alert of a post is the end of an earlier outage than the tracked one.
func endsBefore(a parley.Alert, tracked trackedAlert) bool {
	return a.State == parley.AlertStateResolved && a.EndsAt != 0 && a.EndsAt < tracked.StartsAt
}

// lists reports whether the post has news of an alert.
func (p *alertPost) lists(a trackedAlert) bool {
	_, found := p.byFingerprint[a.Fingerprint]
	return found && !p.outdated[a.Fingerprint]
}

// listed returns the alerts of which the post has news.
func (p *alertPost) listed() []trackedAlert {
	all := make([]trackedAlert, 0, len(p.alerts))
	for _, a := range p.alerts {
		if !p.outdated[a.Fingerprint] {
			all = append(all, track(a))
		}
	}
	return all
}

// countOmitted returns how many alerts a message shows as firing that the post does not list.
func (p *alertPost) countOmitted(m *alertMessage) (n int) {
	for _, a := range m.Listed {
		if a.isFiring() && !p.lists(a) {
			n++
		}
	}
	return n
}

// countNew returns how many of the alerts a message does not show in the same outage and state.
func countNew(alerts []trackedAlert, m *alertMessage) (firing, resolved int) {
	shown := make(map[trackedAlert]bool, len(m.Listed))
	for _, a := range m.Listed {
		shown[a] = true
	}
	for _, a := range alerts {
		switch {
		case shown[a]:
		case a.Resolved:
			resolved++
		default:
			firing++
		}
	}
	return firing, resolved
}

// prepareAlerts turns a post into a new urgent message, a new ordinary message or an edit. If it
// only repeats an earlier one, done is true and rep has the ID of that one.
func (st *state) prepareAlerts(send *sendCmd, box *mailbox, r *room) (rep reply, done bool) {
	post := send.alerts
	messages := st.alerts.of(post.webhook)
	newerOutage := post.findOutdated(messages)
	if len(post.outdated) == len(post.alerts) {
		// There is nothing to show, but an earlier outage may have an urgent message of its own.
		st.resolvePages(post)
		return reply{reason: reasonMessage, value: uint64(newerOutage.id)}, true
	}
	post.previous = post.choosePrevious(messages)
	if st.preparePage(send, r) || post.previous == nil {
		return reply{}, false
	}

	// A redacted message has lost its webhook's ID, so the author check keeps it from being edited.
	pos := uint64(post.previous.id)
	if !st.directory.has(box, pos) || !st.isAuthor(send, st.publicMessage(pos)) {
		return reply{}, false
	}
	listed := post.listed()
	if n := post.countOmitted(post.previous); n > 0 && !anyFiring(listed) {
		st.prependLine(send, fmt.Sprintf("Alerts that were not reported as resolved, and may be silenced: %d.", n))
	}
	last := st.publicMessage(st.editIndexes[box.incarnation].newest(pos))
	newFiring, newResolved := countNew(listed, post.previous)
	// Each Alertmanager of a cluster may report the end, with its own address in the text.
	if newFiring+newResolved == 0 && (last.Body == send.body() || !anyFiring(post.previous.Listed)) {
		st.trackAlerts(send, post.previous.id)
		return send.replyWith(last.ID), true
	}
	st.convertAlertToEdit(send, box, pos, newFiring > 0)
	return reply{}, false
}

// findOutdated fills in p.outdated. It returns a message that shows a newer outage or has paged for it, or
// nil. The pages count, because a late post may have replaced the newer outage in what is shown.
func (p *alertPost) findOutdated(messages []*alertMessage) (newerOutage *alertMessage) {
	check := func(m *alertMessage, tracked trackedAlert) {
		if endsBefore(p.byFingerprint[tracked.Fingerprint], tracked) {
			p.outdated[tracked.Fingerprint] = true
			newerOutage = m
		}
	}
	for _, m := range messages {
		for _, tracked := range m.Listed {
			check(m, tracked)
		}
		for _, tracked := range m.Paged {
			if tracked.isFiring() {
				check(m, tracked)
			}
		}
	}
	return newerOutage
}

// choosePrevious returns the message that the post replaces, or nil. It must share a fingerprint with
// the post. Of several, one that still fires is preferred, then one of the same group, then the newest.
func (p *alertPost) choosePrevious(messages []*alertMessage) (best *alertMessage) {
	postFires := anyFiring(p.listed())
	isOutdated := func(a trackedAlert) bool { return p.outdated[a.Fingerprint] }
	bestRank := 0
	for _, m := range messages {
		if !slices.ContainsFunc(m.Listed, p.lists) || slices.ContainsFunc(m.Listed, isOutdated) {
			continue
		}
		rank := 0
		if anyFiring(m.Listed) {
			rank += 2
		} else if postFires {
			continue // a new outage gets a new message
		}
		if m.Group == p.group {
			rank++
		} else if p.countOmitted(m) > 0 {
			continue // a post says nothing about the other alerts of another group, so it must not hide them
		}
		if rank >= bestRank {
			best, bestRank = m, rank
		}
	}
	return best
}

// preparePage reports whether a post pages, and leaves it urgent only then. It pages for its urgent
// alerts that are neither open nor confirmed.
func (st *state) preparePage(send *sendCmd, r *room) bool {
	if !send.attributes().Urgent() {
		return false
	}
	post := send.alerts
	handled := make(map[uint64]bool)
	for _, m := range st.alerts.of(post.webhook) {
		for _, paged := range m.Paged {
			if !post.listsOutage(paged) {
				continue
			}
			// Without a start, only the end tells one outage from the next.
			stillConfirmed := m.Confirmed && (paged.StartsAt != 0 || !paged.Resolved)
			if stillConfirmed || st.isOpen(m) {
				handled[paged.Fingerprint] = true
			}
		}
	}
	var page []trackedAlert
	for _, a := range post.alerts {
		if a.State == parley.AlertStateUrgent && !handled[a.Fingerprint] {
			page = append(page, track(a))
		}
	}
	if len(page) == 0 {
		st.makeOrdinary(send, r)
	} else if st.admitPage(send, r) {
		post.page = slices.Clone(page) // without spare capacity, which the quota would not count
	}
	return post.page != nil
}

// listsOutage reports whether the post has an alert with the same fingerprint and start.
func (p *alertPost) listsOutage(tracked trackedAlert) bool {
	a, found := p.byFingerprint[tracked.Fingerprint]
	return found && a.StartsAt == tracked.StartsAt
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

// trackAlerts records that the message with this ID now shows the alerts of a post. It resolves the
// urgent messages whose alerts have all ended, and marks the messages that have no firing alert left
// to show.
func (st *state) trackAlerts(send *sendCmd, id parley.MessageID) {
	post := send.alerts
	messages := st.alerts.of(post.webhook)
	before := costOfAlerts(messages)
	if post.previous == nil || post.previous.id != id {
		messages = append(messages, &alertMessage{id: id, Webhook: post.webhook, Paged: post.page})
	}
	for _, m := range messages {
		changed := st.updatePaged(m, post)
		if m.id == id {
			listed := post.listed()
			changed = changed || m.Group != post.group || !slices.Equal(m.Listed, listed)
			m.Group, m.Listed = post.group, listed
		} else if slices.ContainsFunc(m.Listed, post.lists) {
			st.handOverAlerts(m, send)
			changed = true
		}
		if changed {
			st.putAlertMessage(m)
		}
	}
	st.trimAlerts(post.webhook, messages, before)
}

// resolveDespiteRefusal ends the urgent messages that a refused post of a webhook resolves. A full disk or
// a moderated room keeps its text out, but must not keep notifying people of an outage that is over.
func (st *state) resolveDespiteRefusal(send *sendCmd) {
	if send.as.name != send.to {
		return
	}
	if send.alerts == nil {
		send.alerts = send.takeAlerts()
	}
	if send.alerts == nil {
		return
	}
	for _, u := range st.resolvePages(send.alerts) {
		st.postUrgentNotice(u, "is resolved, but the post that says so could not be stored")
	}
}

// resolvePages applies a post that is not shown to the urgent messages of its webhook. It returns those
// that have ended by that.
func (st *state) resolvePages(post *alertPost) (ended []*urgentMessage) {
	for _, m := range st.alerts.of(post.webhook) {
		u := st.openUrgentMessage(m.id)
		if st.updatePaged(m, post) {
			st.putAlertMessage(m)
		}
		if u != nil && !u.isOpen() {
			ended = append(ended, u)
		}
	}
	return ended
}

// updatePaged applies a post to the alerts for which a message has paged, and reports whether any has
// changed. If none of them fires any more, the message is resolved.
func (st *state) updatePaged(m *alertMessage, post *alertPost) (changed bool) {
	for i := range m.Paged {
		paged := &m.Paged[i]
		a := post.byFingerprint[paged.Fingerprint]
		switch {
		case a.State == parley.AlertStateResolved:
			if paged.isFiring() && !endsBefore(a, *paged) {
				paged.Resolved, changed = true, true
			}
		case paged.Resolved && post.listsOutage(*paged) && st.isOpen(m): // the end was reported by mistake
			paged.Resolved, changed = false, true
		}
	}
	if changed && !anyFiring(m.Paged) {
		st.endUrgent(m.id, parley.Outcome{State: parley.UrgentResolved})
	}
	return changed
}

// handOverAlerts takes the alerts that a post lists from a message that does not show that post.
func (st *state) handOverAlerts(m *alertMessage, send *sendCmd) {
	wasFiring := anyFiring(m.Listed)
	m.Listed = slices.Clone(slices.DeleteFunc(m.Listed, send.alerts.lists)) // frees the spare capacity
	if !wasFiring || anyFiring(m.Listed) && m != send.alerts.previous {
		return
	}
	m.Listed = nil
	as := send.as
	st.followUp(func(pos uint64) { st.markContinued(m.id, origin{as: as, pos: pos}) })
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
	edit.remarkOnly = true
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

// confirmAlerts remembers that somebody has confirmed a message, if it has paged for alerts. A
// confirmation counts also after the urgent message has ended.
func (st *state) confirmAlerts(confirmation *sendCmd) {
	id, _ := parley.ParseMessageID(confirmation.attributes().Get(parley.AttrRe))
	if m := st.alerts.find(confirmation.to, id); m != nil && !m.Confirmed {
		m.Confirmed = true
		st.putAlertMessage(m)
	}
}
