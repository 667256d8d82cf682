package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// alertMessage is what the cluster remembers about a webhook's message with parley.AttrAlerts. It is
// stored apart from the message, so that a confirmation still counts after the room has dropped it.
// See ADR 110.
type alertMessage struct {
	id      parley.MessageID
	webhook webhookID
	group   uint64 // hash of the parley.AttrKey of its newest version

	// listed are the alerts whose newest state this message shows. A fingerprint is listed by at most
	// one message of a webhook.
	listed []trackedAlert
	// paged are the alerts for which this message was urgent.
	paged     []trackedAlert
	confirmed bool
}

// webhookID identifies a webhook. The ID of a token is unique only within its room.
type webhookID struct {
	room  string
	token parley.TokenID
}

// trackedAlert is one outage of an alert. When the alert fires again, it has another start.
type trackedAlert struct {
	fingerprint uint64
	startsAt    int64 // as in parley.Alert
	resolved    bool
}

func (a trackedAlert) isFiring() bool { return !a.resolved }

func anyFiring(alerts []trackedAlert) bool { return slices.ContainsFunc(alerts, trackedAlert.isFiring) }

// cost estimates the memory of the message in bytes.
func (m *alertMessage) cost() int {
	const perMessage, perAlert = 160, 24
	return perMessage + perAlert*(len(m.listed)+len(m.paged))
}

// alertIndex holds the alertMessages of all webhooks.
type alertIndex struct {
	byRoom map[string]map[parley.TokenID][]*alertMessage // oldest first
	bytes  int                                           // total cost of the messages
}

func (x *alertIndex) of(webhook webhookID) []*alertMessage {
	return x.byRoom[webhook.room][webhook.token]
}

// set replaces the messages of a webhook. It does not update bytes.
func (x *alertIndex) set(webhook webhookID, messages []*alertMessage) {
	if len(messages) == 0 {
		delete(x.byRoom[webhook.room], webhook.token)
		if len(x.byRoom[webhook.room]) == 0 {
			delete(x.byRoom, webhook.room)
		}
		return
	}
	if x.byRoom == nil {
		x.byRoom = make(map[string]map[parley.TokenID][]*alertMessage)
	}
	if x.byRoom[webhook.room] == nil {
		x.byRoom[webhook.room] = make(map[parley.TokenID][]*alertMessage)
	}
	x.byRoom[webhook.room][webhook.token] = messages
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

// alertKey returns the key in bucketRecords of an alertMessage. The keys sort like the IDs.
func alertKey(id parley.MessageID) string { return prefixAlert + id.String() }

func (st *state) putAlertMessage(m *alertMessage) {
	st.setRecord(alertKey(m.id), string(m.append(nil)))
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
	forget(func(m *alertMessage) bool { return len(m.listed)+len(m.paged) == 0 })
	forget(func(m *alertMessage) bool { return bytes > quota && !st.isOpen(m) })
	forget(func(*alertMessage) bool { return bytes > quota })
	st.alerts.set(webhook, messages)
	st.alerts.bytes += bytes - before
}

// isOpen reports whether a message is an open urgent message.
func (st *state) isOpen(m *alertMessage) bool {
	if len(m.paged) == 0 {
		return false
	}
	u := st.openUrgentMessage(m.id)
	return u != nil && u.Active(timeOf(st.now))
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

// append encodes the message for the checkpoint. The ID is left out, because it is in the key.
func (m *alertMessage) append(dst []byte) []byte {
	dst = appendString(dst, m.webhook.room)
	dst = binary.AppendUvarint(dst, uint64(m.webhook.token))
	dst = binary.AppendUvarint(dst, m.group)
	dst = appendTrackedAlerts(dst, m.listed)
	dst = appendTrackedAlerts(dst, m.paged)
	return appendBool(dst, m.confirmed)
}

func appendTrackedAlerts(dst []byte, alerts []trackedAlert) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(alerts)))
	for _, a := range alerts {
		dst = binary.AppendUvarint(dst, a.fingerprint)
		dst = binary.AppendUvarint(dst, uint64(a.startsAt))
		dst = appendBool(dst, a.resolved)
	}
	return dst
}

func readTrackedAlerts(r *reader) []trackedAlert {
	alerts := make([]trackedAlert, r.uvarintAtMost(parley.MaxAlerts))
	for i := range alerts {
		alerts[i] = trackedAlert{r.uvarint(), int64(r.uvarintAtMost(parley.MaxAlertTime)), r.bool()}
	}
	return alerts
}

// alertRecord loads an alertMessage from a checkpoint, and reports whether it is well-formed.
func (v *verifier) alertRecord(key, payload string) bool {
	id, err := parley.ParseMessageID(strings.TrimPrefix(key, prefixAlert))
	r := reader{s: payload}
	m := &alertMessage{
		id:        id,
		webhook:   webhookID{strings.Clone(r.string(maxName)), parley.TokenID(r.uvarint())},
		group:     r.uvarint(),
		listed:    readTrackedAlerts(&r),
		paged:     readTrackedAlerts(&r),
		confirmed: r.bool(),
	}
	v.alerts.set(m.webhook, append(v.alerts.of(m.webhook), m))
	v.alerts.bytes += m.cost()
	return err == nil && r.done() && v.directory.get(m.webhook.room) != nil
}
