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

// audience says whom an open urgent message is meant for, and whether they can be reached. The report, the
// notifications and the escalation all go by it. It is valid while the state is locked.
type audience struct {
	st   *state
	u    *urgentMessage
	room *room // nil for a direct message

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
	a := &audience{st: st, u: u, room: st.rooms[u.To], first: u.Named}
	switch {
	case a.room == nil:
		a.first = []string{u.To}
	case u.NamesAll:
		a.wholeRoom = true
	case len(u.Named) > 0:
	case a.room.onCall != "" && a.room.onCall != u.Sender:
		a.first = []string{a.room.onCall}
	default:
		a.wholeRoom = !u.Restricted
	}
	if u.Escalated && !a.wholeRoom {
		a.wholeRoom, a.escalated = true, true
	}
	return a
}

// audienceAt is like audienceOf, for queries. It also knows who is active, and it anticipates the
// escalation of a message that can reach nobody, which the leader is about to commit.
func (st *state) audienceAt(u *urgentMessage, now time.Time) *audience {
	a := st.audienceOf(u)
	a.activeAt = now
	isPreview := u.ID == 0
	a.retrying = !isPreview && a.escalatesBy(0)
	if a.escalatesBy(0) { // even with the devices that are being retried
		a.wholeRoom, a.escalated = true, true
	}
	return a
}

// escalatesAt returns when the message goes to the whole room: after the room's delay, or at once if
// nobody can be reached. It returns the zero time if the message does not escalate, or has already.
func (a *audience) escalatesAt() time.Time {
	switch {
	case a.room == nil, a.wholeRoom, a.u.Restricted, a.room.settings.NoEscalation:
		return time.Time{}
	case slices.ContainsFunc(a.first, a.isReachable):
		return a.u.Time.Add(a.room.settings.EscalationDelay())
	}
	return a.u.Time
}

// escalatesBy reports whether the message must escalate if it has been open for the given time.
func (a *audience) escalatesBy(age time.Duration) bool {
	at := a.escalatesAt()
	return !at.IsZero() && age >= at.Sub(a.u.Time)
}

func (a *audience) isFirst(user string) bool { return slices.Contains(a.first, user) }

// includes reports whether the message is meant for a user who can read it. A direct message to oneself
// is, so that people can try their devices.
func (a *audience) includes(user string) bool {
	if a.room == nil {
		return user == a.u.To
	}
	switch role := a.room.members[user].role; {
	case user == a.u.Sender, role < parley.RoomInvited:
		return false
	case role == parley.RoomInvited:
		return a.isFirst(user)
	}
	return a.wholeRoom || a.isFirst(user)
}

// mutesRoom reports whether a user has muted the room, and is neither named nor on call.
func (a *audience) mutesRoom(user string) bool {
	return a.room != nil && a.mutes(user, a.u.To) && user != a.room.onCall && !a.isFirst(user)
}

// mutesCreator reports whether a user has muted the person behind the message. That always holds, because
// it is the only defence against somebody who wakes others for fun.
func (a *audience) mutesCreator(user string) bool { return a.mutes(user, a.u.Creator) }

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

// statusOf returns the status of a user whom the message is or was meant for.
func (a *audience) statusOf(user string) parley.RecipientStatus {
	st, reach := a.st, a.u.reached[user]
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
		users := maps.Keys(a.u.reached)
		if wholeRoom {
			users = maps.Keys(a.room.members)
		}
		for user := range users {
			isOther := a.room.members[user].role >= parley.RoomMember && user != a.u.Sender && !a.isFirst(user)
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
		if user != a.u.Sender && a.room.members[user].role >= parley.RoomMember {
			rest--
		}
	}
	if a.room.members[a.u.Sender].role >= parley.RoomMember {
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
		if a.room == nil || user != a.u.Sender {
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
		r.Browser = a.u.reached[user] == reachBrowser
		r.Since = a.st.devicesFailingSince(user)
	case parley.RecipientFailing:
		r.Since = a.st.devicesFailingSince(user)
	}
	return r
}

// named returns whom the text of a message names with an @: the case-folded names, which need not be those
// of members, and whether it has an "@all" that its sender may use. r is nil for a direct message.
func (st *state) named(send *sendCmd, r *room) (users []string, all bool) {
	for candidate := range strings.FieldsSeq(send.candidates) {
		readings, explicit := strings.CutPrefix(candidate, explicitMark)
		if !explicit {
			continue
		}
		switch key := r.chooseAddressee(strings.Split(readings, ",")); {
		case key == parley.Everybody:
			all = !st.isRestricted(send, r)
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
