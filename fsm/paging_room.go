package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// A room knows when it cannot page. Many commands can cause that, so none of them tells the room. Instead,
// whatever changes settings, a member, a webhook, a device or the policy marks the rooms that it may concern, and
// after the command settleRoom compares each of them with what it was last told.

// unsettle marks a room for settleRooms. leavers are users who have left it, or are disabled.
func (st *state) unsettle(name string, leavers ...string) {
	if st.unsettled == nil {
		st.unsettled = make(map[string][]string)
	}
	st.unsettled[name] = append(st.unsettled[name], leavers...)
}

// unsettleIfPaging is like unsettle, but skips a room that has neither a webhook nor anybody on call.
func (st *state) unsettleIfPaging(name string, leavers ...string) {
	if st.rooms[name].onCall != "" || len(st.alerts.byRoom[name]) > 0 {
		st.unsettle(name, leavers...)
	}
}

// settleRooms settles the marked rooms. It returns a warning for the issuer of the command at pos, or 0.
func (st *state) settleRooms(pos uint64) (worst warning) {
	if len(st.unsettled) == 0 {
		return 0
	}
	for _, name := range slices.Sorted(maps.Keys(st.unsettled)) {
		worst = max(worst, st.settleRoom(name, st.unsettled[name], pos))
	}
	st.unsettled = nil
	return worst
}

func (st *state) settleRoom(name string, leavers []string, pos uint64) (w warning) {
	r := st.rooms[name]
	if r == nil {
		for _, t := range slices.Clone(st.alerts.byRoom[name]) {
			st.dropTable(t)
		}
		return 0
	}
	w = st.settleOnCall(name, r)
	for _, t := range slices.Clone(st.alerts.byRoom[name]) {
		if st.login(name).token(t.Token) == nil {
			w = max(w, st.removeRevokedTable(t))
		}
	}
	for _, webhook := range st.copyTokens(name) {
		t := st.alerts.of(Webhook{name, webhook.hash.ID()})
		if t == nil { // a command adds at most one webhook, so the ID is unique
			t = st.alerts.addTable(tableHeader{ID: parley.MessageID(pos), Webhook: Webhook{strings.Clone(name), webhook.hash.ID()}})
		}
		w = max(w, st.settleWebhook(t, &webhook, pos))
		for _, user := range leavers {
			if st.releaseAlerts(t, user, pos) {
				st.tellAboutWebhook(t, topicReach, lostItsRecipient)
				w = max(w, warningWebhookCannotPage)
			}
		}
		if len(t.paging) > 0 {
			st.announceAlerts(t) // its recipients or their devices may have changed
		}
	}
	return w
}

// onCallState is what a room is told about the member on call.
type onCallState struct {
	User     string // case-folded; "" for nobody
	NoDevice bool
}

// settleOnCall takes a member who has gone off call, and tells the room who is on call and can be paged.
func (st *state) settleOnCall(name string, r *room) (w warning) {
	who, told := r.settings.OnCall, r.told
	hasLeft := r.members[r.onCall].role < parley.RoomMember
	isGone := r.onCall != "" && (hasLeft || st.disabled[r.onCall])
	if isGone {
		st.clearOnCall(name, r)
	}
	r.told = onCallState{User: r.onCall, NoDevice: r.onCall != "" && !st.hasWorkingDevice(r.onCall)}
	if r.told == told {
		return 0
	}
	st.putRoom(name, r)
	st.announceAlertsIn(name)

	n := notice{to: name}
	switch {
	case isGone && hasLeft:
		n.text, w = who+" was on call, but is no longer in this room. Nobody is on call now.", warningOnCallGone
	case isGone:
		n.text, w = who+" was on call, but is disabled. Nobody is on call now.", warningOnCallGone
	case r.onCall == "":
		n.text = "Nobody is on call now."
	case r.told.NoDevice:
		n.text, n.mention, w = who+onCallWithoutDevice, r.onCall, warningOnCallWithoutDevice
	case r.onCall == told.User:
		n.text = who + " is on call, and has a working device now."
	default:
		n.text, n.mention = who+" is on call now.", r.onCall
	}
	topic := topicHandovers
	if r.onCall == told.User {
		topic = topicDevices
	}
	isTold := st.postPagingNotice(n, cmp.Or(r.onCall, told.User)+topic)
	if room := st.displayName(name, name); isTold && r.onCall != told.User && st.mutes(r.onCall, room) {
		st.postNotice(notice{to: r.onCall, text: "You are on call in " + room + " now."})
	}
	return w
}

const onCallWithoutDevice = " is on call, but has no working device."

func (st *state) clearOnCall(name string, r *room) {
	r.settings.OnCall, r.onCall = "", ""
	st.announceUrgentIn(name, "")
	st.followUp(func(uint64) {
		if st.rooms[name] == r {
			e := st.roomEvent(parley.EventSettings, name, actor{kind: asRoot}, "")
			e.Settings = r.settings
			st.tellMembers(name, "", e)
		}
	})
}

// webhookProblem says why a webhook that was made to page cannot. The numbers are stored, so they never change.
type webhookProblem uint8

const (
	webhookWorks webhookProblem = iota
	webhookExpired
	webhookMayNotPost
	webhookMayNotPage
	webhookMayNotPageAll
)

// problemTexts complete a sentence whose subject is the webhook.
var problemTexts = map[webhookProblem]string{
	webhookWorks:      " can page again.",
	webhookExpired:    " has expired, so its alerts no longer arrive. Create a new one.",
	webhookMayNotPost: " cannot page, because its creator may not write in this room. A moderator can take it over.",
	webhookMayNotPage: " cannot page, because only moderators may page in this room. A moderator can take it over.",
	webhookMayNotPageAll: " pages only those whom an alert names, because nobody is on call, and only moderators may page everybody. " +
		"A moderator can put somebody on call, or take it over.",
}

// rightsOf returns what a room lets a webhook do.
func (st *state) rightsOf(webhook *token, r *room) (rules pagingRules, problem webhookProblem) {
	if !webhook.urgent {
		return rules, webhookWorks
	}
	moderates := webhook.member.role >= parley.RoomModerator
	mayPost := !r.checkCanSend(webhook.member, false).refused()
	rules.MayPage = mayPost && (moderates || !r.settings.ModeratorsUrgent)
	rules.MayPageAll = moderates || !r.settings.ModeratorsMentionAll
	rules.MayPageUnnamed = rules.MayPageAll || r.onCall != ""
	if rules.MayPageAll && !r.settings.NoEscalation {
		rules.EscalateAfter = r.settings.EscalationDelay()
	}
	switch {
	case expired(webhook.expires, st.now): // the alerts that have arrived go on paging
		problem = webhookExpired
	case !mayPost:
		problem = webhookMayNotPost
	case !rules.MayPage:
		problem = webhookMayNotPage
	case !rules.MayPageUnnamed:
		problem = webhookMayNotPageAll
	}
	return rules, problem
}

// settleWebhook brings a table up to date with its webhook and its room.
func (st *state) settleWebhook(t *alertTable, webhook *token, pos uint64) warning {
	before := t.tableHeader
	t.Label, t.Creator = strings.Clone(webhook.label), strings.Clone(webhook.creator)
	t.Urgent, t.Expires = webhook.urgent, webhook.expires
	t.ByModerator = webhook.member.role >= parley.RoomModerator
	t.Rules, t.Problem = st.rightsOf(webhook, st.rooms[t.Room])
	if t.tableHeader == before {
		return 0
	}
	st.putTable(t)
	if t.Rules != before.Rules {
		if !t.Rules.MayPageAll {
			st.releaseAlerts(t, parley.Everybody, pos)
		}
		for _, s := range t.series {
			st.settleSeries(s, pos)
		}
	}
	if t.Problem == before.Problem {
		return 0
	}
	st.tellAboutWebhook(t, topicWebhooks, problemTexts[t.Problem])
	if t.Problem == webhookWorks {
		return 0
	}
	return warningWebhookCannotPage
}

func (st *state) removeRevokedTable(t *alertTable) warning {
	defer st.dropTable(t)
	if !t.Urgent || t.Problem == webhookExpired && len(t.paging) == 0 {
		return 0
	}
	text := " was revoked, so its alerts no longer arrive."
	if len(t.paging) > 0 {
		text += fmt.Sprintf(" Unconfirmed alerts that have ended with it: %d.", len(t.paging))
	}
	st.tellAboutWebhook(t, topicWebhooks, text)
	return warningWebhookRevoked
}

const (
	reachesNobody    = " has an alert that reaches nobody, because none of its recipients has a working device."
	lostItsRecipient = " has an alert that reaches nobody, because the person it named has gone. A moderator can put somebody on call."
	// unreachableNoticeGap is the least time between two such notices about one webhook.
	unreachableNoticeGap = 15 * time.Minute
)

// setUnreachable records whether an alert of a table reaches nobody, and tells the room if so.
func (st *state) setUnreachable(t *alertTable, unreachable bool) {
	before := t.tableHeader
	if t.Unreachable != unreachable {
		t.Unreachable, t.OwesNotice = unreachable, unreachable
	}
	if t.OwesNotice && st.alertTime() >= t.NoticeAfter {
		t.NoticeAfter = st.alertTime() + unreachableNoticeGap
		t.OwesNotice = !st.tellAboutWebhook(t, topicReach, reachesNobody)
	}
	if t.tableHeader != before {
		st.putTable(t)
	}
}

// describeWebhook returns the subject of a sentence about a webhook. Nobody can delete a notice, so it quotes the
// label only if that is as harmless as a name.
func (st *state) describeWebhook(t *alertTable) string {
	const harmless = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789 -_"
	label := t.Token.String()
	if t.Label != "" && strings.Trim(t.Label, harmless) == "" {
		label = `"` + t.Label + `"`
	}
	return cmp.Or(st.displayName("", t.Creator), t.Creator) + "'s webhook " + label
}

func (st *state) tellAboutWebhook(t *alertTable, topic, predicate string) bool {
	return st.postPagingNotice(notice{to: t.Room, text: st.describeWebhook(t) + predicate, mention: st.rooms[t.Room].onCall}, t.Creator+topic)
}

// maxPagingNotices is how many notices about one person and topic a room takes in a clock hour. Without a limit,
// that person could push the history out by adding and removing devices or webhooks.
const maxPagingNotices = 20

// The topics of notices, as suffixes of the keys in hourlyWrites. Each has its own quota, so that a flaky phone
// does not hide a revoked webhook.
const (
	topicHandovers = " handovers"
	topicDevices   = " devices"
	topicWebhooks  = " webhooks"
	topicReach     = " reach"
)

// postPagingNotice posts a notice, and reports whether the quota has allowed that. key is a person with a topic.
func (st *state) postPagingNotice(n notice, key string) bool {
	r := st.rooms[n.to]
	if r.writes.hour == st.hour() && r.writes.by[key].messages >= maxPagingNotices {
		return false
	}
	st.addWrite(n.to, r, key, volume{messages: 1})
	st.postNotice(n)
	return true
}

// maxProblems is the most problems that a list of alerts has.
const maxProblems = 10

// pagingProblems returns the sentences for [parley.AlertList].Problems.
func (st *state) pagingProblems(name string) (problems []string) {
	if r := st.rooms[name]; r.told.NoDevice {
		problems = append(problems, r.settings.OnCall+onCallWithoutDevice)
	}
	for _, t := range st.alerts.byRoom[name] {
		if t.Unreachable {
			problems = append(problems, st.describeWebhook(t)+reachesNobody)
		}
		if t.Problem != webhookWorks {
			problems = append(problems, st.describeWebhook(t)+problemTexts[t.Problem])
		}
	}
	return problems[:min(len(problems), maxProblems)]
}
