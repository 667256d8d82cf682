package fsm

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// addressing says whom an urgent message or an alert is addressed to. All names are case-folded.
type addressing struct {
	To         string   // the room or the recipient
	Sender     string   // for an alert, its room
	Named      []string // the names after an @ in the latest text; there need be no such users
	NamesAll   bool     // the latest text has "@all"
	Restricted bool     // the sender may not mention everybody, so it never goes to the whole room
	Escalated  bool
}

// audience says whom an open urgent message or an alert is meant for, and whether they can be reached. The
// report, the notifications and the escalation all go by it. It is valid while the state is locked.
type audience struct {
	addressing
	st   *state
	room *room // nil for a direct message

	creator     string           // the sender, or the creator of the webhook
	byModerator bool             // it is an alert, and that creator moderates the room
	began       time.Time        // the beginning of the delay until the escalation
	reached     map[string]reach // by case-folded name

	first     []string // whom the message is meant for from the start; may include the sender
	wholeRoom bool     // it is also meant for all other members
	escalated bool     // wholeRoom is true only because nobody of first has confirmed
	retrying  bool     // the leader tries the failing devices of first once more, before the message escalates

	// activeAt is the time at which to ask whether users are active. It is zero in commands, which must not
	// depend on that; they know only whom the leader has recorded as reached.
	activeAt time.Time
}

// audienceOf returns the audience of an open urgent message, as far as it is replicated.
func (st *state) audienceOf(u *urgentMessage) *audience {
	a := st.newAudience(u.addressing)
	a.began, a.reached = u.Time, u.reached
	return a
}

func (st *state) newAudience(to addressing) *audience {
	a := &audience{addressing: to, st: st, room: st.rooms[to.To], creator: to.Sender, first: to.Named}
	switch {
	case a.room == nil:
		a.first = []string{to.To}
	case to.NamesAll:
		a.wholeRoom = true
	case len(to.Named) > 0:
	case a.room.onCall != "" && a.room.onCall != to.Sender:
		a.first = []string{a.room.onCall}
	default:
		a.wholeRoom = !to.Restricted
	}
	if to.Escalated && !a.wholeRoom {
		a.wholeRoom, a.escalated = true, true
	}
	return a
}

// merge adds the recipients of another alert of the same webhook.
func (a *audience) merge(other *audience) {
	a.first = slices.Concat(a.first, slices.DeleteFunc(slices.Clone(other.first), a.isFirst))
	a.wholeRoom = a.wholeRoom || other.wholeRoom
	a.escalated = a.escalated || other.escalated
}

// audienceAt is like audienceOf, for queries.
func (st *state) audienceAt(u *urgentMessage, now time.Time) *audience {
	a := st.audienceOf(u)
	isPreview := u.ID == 0
	a.anticipate(now, !isPreview)
	return a
}

// anticipate adds what only a query may know: who is active, and that the leader is about to commit an escalation
// because nobody can be reached. retries says that the leader first tries the devices that are failing.
func (a *audience) anticipate(now time.Time, retries bool) {
	a.activeAt = now
	a.retrying = retries && a.escalatesBy(0)
	if a.escalatesBy(0) { // even with the devices that are being retried
		a.wholeRoom, a.escalated = true, true
	}
}

// escalatesAt returns when the message goes to the whole room: after the room's delay, or at once if
// nobody can be reached. It returns the zero time if the message does not escalate, or has already.
func (a *audience) escalatesAt() time.Time {
	switch {
	case a.room == nil, a.wholeRoom, a.Restricted, a.room.settings.NoEscalation:
		return time.Time{}
	case a.reachesFirst():
		return a.began.Add(a.room.settings.EscalationDelay())
	}
	return a.began
}

// escalatesBy reports whether the message must escalate if it has been open for the given time.
func (a *audience) escalatesBy(age time.Duration) bool {
	at := a.escalatesAt()
	return !at.IsZero() && age >= at.Sub(a.began)
}

func (a *audience) isFirst(user string) bool { return slices.Contains(a.first, user) }

// includes reports whether the message is meant for a user who can read it. A direct message to oneself
// is, so that people can try their devices.
func (a *audience) includes(user string) bool {
	if a.room == nil {
		return user == a.To
	}
	switch role := a.room.members[user].role; {
	case user == a.Sender, role < parley.RoomInvited:
		return false
	case role == parley.RoomInvited:
		return a.isFirst(user)
	}
	return a.wholeRoom || a.isFirst(user)
}

// mutesRoom reports whether a user has muted the room, and is neither named nor on call.
func (a *audience) mutesRoom(user string) bool {
	return a.room != nil && a.mutes(user, a.To) && user != a.room.onCall && !a.isFirst(user)
}

// mutesCreator reports whether a user has muted the person behind the message. That is the only defence against
// somebody who wakes others for fun, so it holds for all but a moderator's alerts to the member on call.
func (a *audience) mutesCreator(user string) bool {
	isOnDuty := a.byModerator && user == a.room.onCall
	return !isOnDuty && a.mutes(user, a.creator)
}

func (a *audience) mutes(user, conversation string) bool {
	hasProfile := len(a.st.profiles.of[user].items) > 0
	return hasProfile && a.st.mutes(user, a.st.displayName(user, conversation))
}

// notifies reports whether a user gets the message on all devices and in all clients.
func (a *audience) notifies(user string) bool {
	return a.includes(user) && !a.mutesRoom(user) && !a.mutesCreator(user)
}

func (a *audience) isReachable(user string) bool {
	return a.includes(user) && a.statusOf(user).Reachable()
}

func (a *audience) reachesFirst() bool { return slices.ContainsFunc(a.first, a.isReachable) }

// reachesAnybody reports whether any recipient in a room can be reached.
func (a *audience) reachesAnybody() bool {
	users := maps.Keys(a.room.members)
	if a.activeAt.IsZero() && len(a.st.profiles.devices) < len(a.room.members) { // only devices count then
		users = maps.Keys(a.st.profiles.devices)
	}
	for user := range users {
		if a.isReachable(user) {
			return true
		}
	}
	return false
}

// statusOf returns the status of a user whom the message is or was meant for.
func (a *audience) statusOf(user string) parley.RecipientStatus {
	st, reach := a.st, a.reached[user]
	switch {
	case a.room != nil && a.room.members[user].role < parley.RoomInvited:
		return parley.RecipientNotMember
	case reach >= reachBrowser:
		return parley.RecipientSent
	case a.mutesRoom(user):
		return parley.RecipientMuted
	case a.mutesCreator(user), st.disabled[user]:
		return parley.RecipientNoDevice
	case st.hasWorkingDevice(user), a.retrying && a.isFirst(user) && !st.devicesFailingSince(user).IsZero():
		return parley.RecipientPending
	case reach == reachActive, !a.activeAt.IsZero() && st.lastUse.isActive(user, a.activeAt):
		return parley.RecipientActive
	case !st.devicesFailingSince(user).IsZero():
		return parley.RecipientFailing
	}
	return parley.RecipientNoDevice
}

// others yields the members beyond first whom a report covers, in any order: all if the message goes to
// the whole room, and otherwise those whom it has reached before an edit or a change of who is on call.
func (a *audience) others(wholeRoom bool) iter.Seq[string] {
	return func(yield func(string) bool) {
		if a.room == nil {
			return
		}
		users := maps.Keys(a.reached)
		if wholeRoom {
			users = maps.Keys(a.room.members)
		}
		for user := range users {
			isOther := a.room.members[user].role >= parley.RoomMember && user != a.Sender && !a.isFirst(user)
			if isOther && !yield(user) {
				return
			}
		}
	}
}

// tally is the part of a [parley.Report] that is about the recipients.
type tally struct {
	Recipients []parley.Recipient
	Counts     map[parley.RecipientStatus]int
}

// tally counts the recipients by status, and names the first ones and then those who were not reached,
// or whose devices have begun to fail.
func (a *audience) tally() tally { return a.tallyOf(a.others(a.wholeRoom)) }

// maxTalliedMembers is the size of a room up to which a command examines each member for a report.
const maxTalliedMembers = 1000

// finalTally is the tally for the end of a message. That is computed by a command, which must be quick.
// So in a larger room, all members who are neither named nor reached count as pending.
func (a *audience) finalTally() tally {
	if !a.wholeRoom || len(a.room.members) <= maxTalliedMembers {
		return a.tally()
	}
	t := a.tallyOf(a.others(false))
	rest := a.room.size()
	for range a.others(false) {
		rest--
	}
	for _, user := range a.first {
		if user != a.Sender && a.room.members[user].role >= parley.RoomMember {
			rest--
		}
	}
	if a.room.members[a.Sender].role >= parley.RoomMember {
		rest--
	}
	if rest > 0 {
		t.Counts[parley.RecipientPending] += rest
	}
	return t
}

func (a *audience) tallyOf(others iter.Seq[string]) tally {
	t := tally{Counts: make(map[parley.RecipientStatus]int)}
	add := func(user string) {
		if len(t.Recipients) < parley.MaxReportNames {
			t.Recipients = append(t.Recipients, a.describe(user))
		}
	}
	for _, user := range a.first {
		if a.room == nil || user != a.Sender {
			t.Counts[a.statusOf(user)]++
			add(user)
		}
	}
	var reached, unreached []string
	for user := range others {
		status := a.statusOf(user)
		t.Counts[status]++
		failsNow := status == parley.RecipientSent && !a.st.devicesFailingSince(user).IsZero()
		if status.Reachable() && !failsNow {
			reached = keepLeast(reached, user)
		} else {
			unreached = keepLeast(unreached, user)
		}
	}
	for _, user := range slices.Concat(unreached, reached) {
		add(user)
	}
	return t
}

// keepLeast adds a name to a sorted list, and cuts that to the names that a report can show. The result
// does not depend on the order of the calls.
func keepLeast(names []string, name string) []string {
	i, _ := slices.BinarySearch(names, name)
	names = slices.Insert(names, i, name)
	return names[:min(len(names), parley.MaxReportNames)]
}

func (a *audience) describe(user string) parley.Recipient {
	r := parley.Recipient{
		User:   cmp.Or(a.st.displayName(user, user), user),
		Status: a.statusOf(user),
	}
	switch r.Status {
	case parley.RecipientSent:
		r.Browser = a.reached[user] == reachBrowser
		r.Since = a.st.devicesFailingSince(user)
	case parley.RecipientFailing:
		r.Since = a.st.devicesFailingSince(user)
	}
	return r
}

// named returns whom the text of a message names with an @: the case-folded names, which need not be those
// of members, and whether it has an "@all" that its sender may use. r is nil for a direct message.
func (st *state) named(send *sendCmd, r *room) (users []string, all bool) {
	users, all = r.named(send.candidates)
	return users, all && !st.isRestricted(send, r)
}

// named returns the names after an @ among some mentionCandidates, and whether "@all" is one of them.
func (r *room) named(candidates string) (users []string, all bool) {
	for candidate := range strings.FieldsSeq(candidates) {
		readings, explicit := strings.CutPrefix(candidate, explicitMark)
		if !explicit {
			continue
		}
		switch key := r.chooseAddressee(strings.Split(readings, ",")); {
		case key == parley.Everybody:
			all = true
		case !slices.Contains(users, key):
			users = append(users, strings.Clone(key))
		}
	}
	return users, all
}

// chooseAddressee returns the first of a mention's possible keys that means everybody, a member or an
// invited user. Otherwise it returns the last, which has no punctuation.
func (r *room) chooseAddressee(keys []string) string {
	for _, key := range keys {
		if key == parley.Everybody || r.members[key].role >= parley.RoomInvited {
			return key
		}
	}
	return keys[len(keys)-1]
}

// admitAddressees refuses the text of an urgent message if it would go to all members, just as "@all" does,
// and its sender may not mention them.
func (st *state) admitAddressees(send *sendCmd, r *room) reply {
	named, _ := st.named(send, r)
	if st.isRestricted(send, r) && len(named) == 0 && (r.onCall == "" || r.onCall == send.sender()) {
		return refusedMentionAllNeedsModerator
	}
	return reply{}
}

// Recipient returns a user's settings for an open urgent message. It returns false unless the user has a
// device, and the message currently notifies that user.
func (f *FSM) Recipient(id parley.MessageID, user string) (Subscriber, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	st := f.st
	u := st.openUrgentMessage(id)
	if u == nil || st.profiles.devices[user] == 0 || !st.audienceOf(u).notifies(user) {
		return Subscriber{}, false
	}
	sub := st.subscriber(user)
	sub.Notified = u.reached[user] >= reachBrowser
	if isRoom(u.To) {
		sub.Room = st.displayName(user, u.To)
	}
	return sub, true
}

// Recipients returns all users for whom [FSM.Recipient] is true.
func (f *FSM) Recipients(id parley.MessageID) (all []Subscriber) {
	for _, user := range f.possibleRecipients(id) {
		if sub, ok := f.Recipient(id, user); ok { // locks once per user, so a large room does not block commands
			all = append(all, sub)
		}
	}
	return all
}

// possibleRecipients returns a superset of the recipients of an urgent message who have a device.
func (f *FSM) possibleRecipients(id parley.MessageID) []string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	u := f.st.openUrgentMessage(id)
	if u == nil {
		return nil
	}
	a := f.st.audienceOf(u)
	if a.wholeRoom {
		return f.st.possibleSubscribersOf(a.room)
	}
	return a.first
}
