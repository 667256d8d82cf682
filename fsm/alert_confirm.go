package fsm

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// AlertView says which alerts of a webhook a notification has counted: those that were paging at a position of
// the log, and were meant for its user. The zero value counts none.
type AlertView struct {
	Position uint64
	// Alerts that name the user always count. These say which others do.
	Unnamed bool // those that name nobody, because the user or nobody was on call
	Room    bool // those that go to the whole room
}

// counts reports whether a user's view has counted an alert.
func (v AlertView) counts(a *alert, user string) bool {
	wentToRoom := a.names(parley.Everybody) || a.Escalated != 0 && a.Escalated <= v.Position
	return a.wasPagingAt(v.Position) && (a.names(user) || v.Unnamed && a.Named == "" || v.Room && wentToRoom)
}

// wasPagingAt reports whether an alert was paging at a position, and has since gone on or been resolved.
func (a *alert) wasPagingAt(pos uint64) bool {
	return a.Began != 0 && a.Began <= pos && (a.Paging || !a.Firing && a.Stopped > pos)
}

// selection is a decoded [parley.AlertSelection], which is base64 of these fields. It needs no signature,
// because any member may confirm any alert.
type selection struct {
	Scope selectionScope
	View  AlertView        // only selectStream uses more than its position
	ID    parley.MessageID // of the table; for selectMessage, of the message

	// Only selectAlert has these.
	Fingerprint uint64
	StartsAt    int64
}

type selectionScope uint8

const (
	selectRoom    selectionScope = 1 + iota // all alerts of the room
	selectStream                            // those of one webhook that were meant for the user
	selectMessage                           // those that a message has listed
	selectAlert
)

func (s selection) encode() parley.AlertSelection {
	b, _ := binary.Append(nil, binary.BigEndian, s) // cannot fail: all fields have a fixed size
	return parley.AlertSelection(base64.RawURLEncoding.EncodeToString(b))
}

func decodeSelection(encoded parley.AlertSelection) (s selection, ok bool) {
	b, err := base64.RawURLEncoding.DecodeString(string(encoded))
	if err != nil {
		return s, false
	}
	_, err = binary.Decode(b, binary.BigEndian, &s)
	return s, err == nil && s.Scope >= selectRoom && s.Scope <= selectAlert && s.encode() == encoded
}

// viewNow returns the view of a query, without the flags.
func (st *state) viewNow() AlertView { return AlertView{Position: st.nextPosition() - 1} }

// alertsInScope returns the alerts of a room to which a selection can refer, in any order.
func (st *state) alertsInScope(room string, sel selection) (alerts []*alert) {
	if sel.Scope == selectMessage {
		if m := st.alerts.messages[sel.ID]; m != nil && m.table.Room == room {
			return slices.Collect(maps.Keys(m.listed))
		}
		return nil
	}
	for _, t := range st.alerts.byRoom[room] {
		switch {
		case sel.Scope != selectRoom && sel.ID != t.ID:
		case sel.Scope == selectAlert:
			if a := t.series[sel.Fingerprint].outage(sel.StartsAt); a != nil {
				return []*alert{a}
			}
		default:
			for _, s := range t.series {
				alerts = append(alerts, s.Outages...)
			}
		}
	}
	return alerts
}

// confirmAlertsCmd confirms alerts, or undoes a confirmation, in the name of the user who has logged in.
type confirmAlertsCmd struct{ parley.ConfirmAlerts }

func (c *confirmAlertsCmd) check(actor) reply {
	if sel, ok := decodeSelection(c.Selection); !ok || c.Undo && sel.Scope != selectAlert {
		return refusedBadAlertSelection
	}
	return foldRoomName(&c.Room)
}

func (c *confirmAlertsCmd) apply(st *state, from origin) reply {
	sel, _ := decodeSelection(c.Selection) // check has validated it
	switch {
	case st.rooms[c.Room] == nil:
		return reply{code: parley.CodeNoSuchUser}
	case c.Undo:
		return st.undoConfirmation(from, c.Room, sel)
	}
	return st.confirmAlerts(from, c.Room, sel, "")
}

// confirmAlerts confirms what a selection has counted. via is as in [parley.Outcome].
func (st *state) confirmAlerts(from origin, room string, sel selection, via string) reply {
	user := from.as.name
	role := st.rooms[room].members[user].role
	if role < parley.RoomInvited {
		return refusedNotAMember
	}
	var covered []*alert
	refusal := refusedNoAlertToConfirm
	later := sel
	later.View.Position = from.pos
	for _, a := range st.alertsInScope(room, sel) {
		switch {
		case a.isConfirmed(), role == parley.RoomInvited && !a.names(user):
		case sel.counts(a, user):
			covered = append(covered, a)
		case later.counts(a, user):
			refusal = refusedAlertsPageAgain // so that the user does not go back to sleep
		}
	}
	if len(covered) == 0 {
		return refusal
	}
	re := slices.MaxFunc(covered, compareAge).message()
	if sel.Scope == selectMessage {
		re = sel.ID
	}
	key, _ := st.directory.names(st.directory.get(user)) // a copy, which does not pin the log entry
	st.recordConfirmation(covered, confirmation{By: key, Via: via, Position: from.pos, Time: st.now})

	text := stopBodies[parley.KindConfirm]
	if len(covered) > 1 {
		text = fmt.Sprintf("confirmed %d alerts", len(covered))
	}
	st.tellRoomAs(from, room, re, map[string]string{parley.AttrKind: parley.KindConfirm, parley.AttrVia: via}, text)
	st.joinIfInvited(from.as, room)
	return reply{reason: reasonCount, value: uint64(len(covered))}
}

// counts reports whether a selection has counted an alert in its scope.
func (s selection) counts(a *alert, user string) bool {
	if s.Scope == selectStream {
		return s.View.counts(a, user)
	}
	return a.wasPagingAt(s.View.Position)
}

func (st *state) recordConfirmation(alerts []*alert, c confirmation) {
	now := st.alertTime()
	c.LapsesAt = now + confirmationLasts
	changed := make(map[*series]bool)
	for _, a := range alerts {
		a.Confirmation = c
		a.ForgetAt = max(a.ForgetAt, c.LapsesAt) // so that it can be undone, however long the alert has paged
		if a.Keyless {
			a.Firing = false
			st.alerts.setShown(a.series, shownState{})
		}
		changed[a.series] = true
	}
	for s := range changed {
		if now < s.FlapsUntil && s.Fingerprint != overflowFingerprint {
			s.PausedUntil = now + flapPause
		}
		s.FlapsUntil = now + flapWindow
		s.ChangedAt, s.PagedBefore = now, 0
		st.settleSeries(s, c.Position)
	}
}

// canUndo reports whether undoing the confirmation of an alert would make it page.
func (a *alert) canUndo() bool { return a.isConfirmed() && (a.Firing || a.Keyless) && a.mayPage() }

func (st *state) undoConfirmation(from origin, room string, sel selection) reply {
	if st.rooms[room].members[from.as.name].role < parley.RoomMember {
		return refusedNotAMember
	}
	alerts := st.alertsInScope(room, sel)
	if len(alerts) != 1 || !alerts[0].canUndo() || alerts[0].Confirmation.Position > sel.View.Position {
		return refusedNoConfirmationToUndo
	}
	a := alerts[0]
	a.undoConfirmation()
	a.Firing = true // the confirmation has resolved an alert without a key
	st.settleSeries(a.series, from.pos)
	st.tellRoomAs(from, room, a.message(), map[string]string{parley.AttrKind: parley.KindAction}, "undid the confirmation of an alert")
	return reply{reason: reasonCount, value: 1}
}

// tellRoomAs stores a message that says what a user has done about the message re, which may be 0. It is left out
// if it exceeds a quota, because the user could repeat that without end.
func (st *state) tellRoomAs(from origin, room string, re parley.MessageID, attrs map[string]string, text string) {
	if re != 0 {
		attrs[parley.AttrRe] = re.String()
	}
	send := st.composeSend(from, room, parley.MakeAttributes(attrs), text)
	send.author = st.directory.userID(from.as.name)
	if !st.limits.DiskFull {
		st.storeIfItFits(send, st.directory.get(room), st.rooms[room], redaction{})
	}
}

// stopAlertMessage handles a confirmation or a cancellation that refers to a message with alerts. handled is
// false for other messages, and if none of the alerts pages: the confirmation is then merely late.
func (st *state) stopAlertMessage(send *sendCmd) (rep reply, handled bool) {
	id, _ := parley.ParseMessageID(send.attributes().Get(parley.AttrRe))
	sel := selection{Scope: selectMessage, ID: id, View: AlertView{Position: uint64(id)}}
	alerts := st.alertsInScope(send.to, sel)
	switch {
	case len(alerts) == 0:
		return reply{}, false
	case send.as.kind != asUser || st.hasSendOnlyToken(send):
		return refusedConfirmNeedsLogin, true
	case send.attributes().Kind() == parley.KindCancel:
		return refusedAlertNotCancelable, true
	}
	rep = st.confirmAlerts(send.origin, send.to, sel, "")
	if st.directory.has(st.directory.get(send.to), send.pos) {
		rep = reply{reason: reasonMessage, value: send.pos}
	}
	return rep, rep != refusedNoAlertToConfirm
}
