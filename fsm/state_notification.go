package fsm

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// notifications is the replicated state behind push notifications. Package push sends them from
// the leader, and records its progress here so that the next leader can continue. See ADR 99.
type notifications struct {
	pushKey      string            // the public and the private Web Push key, separated by a space
	notifiedUpTo uint64            // the leader has handled all messages up to this position
	deliveries   map[string]string // pending deliveries, in an encoding that package push defines

	urgent      []*urgentMessage // the open urgent messages, sorted by ID
	endedUrgent []*urgentMessage // the newest maxFinalReports that have ended, sorted by ID

	// candidates maps each mailbox that may have messages to notify about to the position of its
	// newest message. Like lastSent, it is not stored, and no command depends on it.
	candidates map[string]uint64
	lastSent   uint64 // no message to notify about has a later position
}

// The keys in bucketRecords of the notification state. All begin with keyNotifications.
const (
	keyNotifications = "n"
	keyPushKey       = "nk"
	keyNotifiedUpTo  = "np"
	keyDelivery      = "nn" // followed by the key of a pending delivery
	keyUrgent        = "nu" // followed by the ID of an urgent message, and perhaps by a user whom it has reached
)

// notificationRecord loads a record of the notification state from a checkpoint, and reports
// whether it is well-formed.
func (a *notifications) notificationRecord(key, payload string) bool {
	switch {
	case key == keyPushKey:
		a.pushKey = payload
	case key == keyNotifiedUpTo:
		a.notifiedUpTo = beUint64([]byte(payload))
		return len(payload) == 8
	case strings.HasPrefix(key, keyDelivery):
		a.deliveries[key[len(keyDelivery):]] = payload
	default:
		return a.urgentRecord(key, payload)
	}
	return true
}

// notificationsOn reports whether notifications can be sent at all: the policy allows a push
// service, and some user has a device.
func (st *state) notificationsOn() bool {
	return len(st.profiles.devices) > 0 && st.policy.PushHosts != ""
}

// resetNotifications discards all pending deliveries, and marks all messages so far as handled.
// Only urgent ones can still notify. It is called when notifications are turned on or off.
func (st *state) resetNotifications() {
	for key := range st.deliveries {
		st.putDelivery(key, "")
	}
	st.putNotifiedUpTo(st.nextPosition() - 1)
}

// putNotifiedUpTo records that the leader has handled all messages up to pos.
func (st *state) putNotifiedUpTo(pos uint64) {
	st.notifiedUpTo = pos
	st.setRecord(keyNotifiedUpTo, string(binary.BigEndian.AppendUint64(nil, pos)))
	maps.DeleteFunc(st.candidates, func(_ string, last uint64) bool { return last <= pos })
}

// putDelivery stores a pending delivery, or deletes it if value is empty.
func (st *state) putDelivery(key, value string) {
	st.deliveries[key] = value
	if value == "" {
		delete(st.deliveries, key)
	}
	st.setRecord(keyDelivery+key, value)
}

// notifiedMailbox returns the mailbox through which a new message notifies: the recipient's DM
// history if that has a copy, and otherwise the room or the recipient's own mailbox.
func (st *state) notifiedMailbox(send *sendCmd) string {
	if !isRoom(send.to) && st.dmHasCopy(send.to, send.sender(), send.pos) {
		return dmName(send.to, send.sender())
	}
	return send.to
}

// dmHasCopy reports whether user's DM history with from contains the message received at pos.
func (st *state) dmHasCopy(user, from string, pos uint64) bool {
	dm := st.directory.get(dmName(user, from))
	return dm != nil && st.directory.has(dm, pos+copyReceived)
}

// trackForNotification updates the notification state for a message that was just stored. It
// opens, edits or ends an urgent message, and marks the mailbox for the leader to examine.
func (st *state) trackForNotification(send *sendCmd) {
	if send.attrLen > 0 {
		st.trackUrgent(send)
		if send.attributes().Kind() == parley.KindConfirm {
			st.confirmAlerts(send)
		}
	}
	st.lastSent = send.pos
	if st.notificationsOn() && (isRoom(send.to) || st.profiles.devices[send.to] > 0) {
		st.candidates[strings.Clone(st.notifiedMailbox(send))] = send.pos
	}
}

// loadCandidates rebuilds the set of mailboxes with messages to notify about, after the state was
// loaded from a checkpoint.
func (st *state) loadCandidates() {
	st.candidates = make(map[string]uint64)
	if !st.notificationsOn() {
		return
	}
	names := slices.Collect(maps.Keys(st.rooms))
	for user := range st.profiles.devices {
		names = append(names, user)
		for _, other := range st.dmPeers[user] {
			names = append(names, dmName(user, other))
		}
	}
	for _, name := range names {
		if last := st.lastPosition(st.directory.get(name)) &^ copyMask; last > st.notifiedUpTo {
			st.candidates[name] = last
			st.lastSent = max(st.lastSent, last)
		}
	}
}
