package fsm

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"github.com/parley-chat/parley"
)

// notifications is what the state knows for package push, which runs on the leader. See ADR 99.
type notifications struct {
	pushKey      string            // see Progress
	notifiedUpTo uint64            // position up to which the leader has looked for messages that ring
	deliveries   map[string]string // of the leader, for the next leader
	urgent       []Urgent          // in the order of the log

	// These are not stored, and no command depends on them.
	candidates map[string]uint64 // mailboxes in which a message after alerted can ring, with the position of the last one
	lastSent   uint64            // no message is after this position
}

// The keys in bucketRecords. All begin with keyNotifications.
const (
	keyNotifications = "n"
	keyPushKey       = "nk"
	keyNotifiedUpTo  = "np"
	keyDelivery      = "nn" // before the key of a note
	keyUrgent        = "nu" // before the ID of a message
)

// notificationRecord adds a record of a checkpoint to the contents.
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
		id, err := parley.ParseMessageID(strings.TrimPrefix(key, keyUrgent))
		u, ok := readUrgent(id, payload)
		a.urgent = append(a.urgent, u)
		return ok && err == nil
	}
	return true
}

// notificationsOn returns whether any message can ring.
func (st *state) notificationsOn() bool {
	return len(st.profiles.devices) > 0 && st.policy.PushHosts != ""
}

// resetNotifications is called when alerting begins or ends. No earlier message rings then, unless it is urgent.
func (st *state) resetNotifications() {
	for key := range st.deliveries {
		st.putDelivery(key, "")
	}
	st.putNotifiedUpTo(st.nextPosition() - 1)
}

func (st *state) putNotifiedUpTo(pos uint64) {
	st.notifiedUpTo = pos
	st.setRecord(keyNotifiedUpTo, string(binary.BigEndian.AppendUint64(nil, pos)))
	maps.DeleteFunc(st.candidates, func(_ string, last uint64) bool { return last <= pos })
}

func (st *state) putDelivery(key, value string) {
	if st.deliveries[key] = value; value == "" {
		delete(st.deliveries, key)
	}
	st.setRecord(keyDelivery+key, value)
}

// notifiedMailbox returns the mailbox that says whether a stored message is read.
func (st *state) notifiedMailbox(o *op) string {
	if !isRoom(o.name) && st.dmHasCopy(o.name, o.speaker(), o.pos) {
		return dmName(o.name, o.speaker())
	}
	return o.name
}

// dmHasCopy returns whether a user keeps a copy of a message from another one.
func (st *state) dmHasCopy(user, from string, pos uint64) bool {
	dm := st.directory.get(dmName(user, from))
	return dm != nil && st.directory.has(dm, pos+copyReceived)
}

// trackForNotification is called with each message that was stored.
func (st *state) trackForNotification(o *op) {
	if o.attr > 0 {
		if st.closeUrgent(st.confirms(o)); o.attributes().Urgent() {
			st.openUrgent(o)
		}
	}
	st.lastSent = o.pos
	if st.notificationsOn() && (isRoom(o.name) || st.profiles.devices[o.name] > 0) {
		st.candidates[strings.Clone(st.notifiedMailbox(o))] = o.pos
	}
}

// loadCandidates finds the news in a state that comes from a checkpoint.
func (st *state) loadCandidates() {
	if st.candidates = make(map[string]uint64); !st.notificationsOn() {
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
			st.candidates[name], st.lastSent = last, max(st.lastSent, last)
		}
	}
}
