package fsm

import (
	"cmp"
	"maps"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// announceUrgent sends a [parley.EventUrgent] for a message at the end of the log entry, once however
// often it is called, and wakes the leader's notifier. former are users who may no longer be among the
// message's readers by then.
func (st *state) announceUrgent(u *urgentMessage, former ...string) {
	st.urgentChanges++
	u.Revision = st.urgentChanges
	if st.unannounced == nil {
		st.unannounced = make(map[*urgentMessage][]string)
	}
	st.unannounced[u] = append(st.unannounced[u], former...)
}

// scheduleUrgentEvents adds a follow-up for each message that announceUrgent was called for.
func (st *state) scheduleUrgentEvents() {
	if len(st.unannounced) == 0 {
		return
	}
	byID := func(a, b *urgentMessage) int { return cmp.Compare(a.ID, b.ID) }
	for _, u := range slices.SortedFunc(maps.Keys(st.unannounced), byID) {
		former := st.unannounced[u]
		st.followUp(func(uint64) { st.tellUrgent(u, former) })
	}
	st.unannounced = nil
}

// tellUrgent sends the event for an urgent message to the two users of a direct message. In a room, it
// sends it to the members, to the invited users whom the message names, and to others.
func (st *state) tellUrgent(u *urgentMessage, others []string) {
	tell := func(kind EventKind, key, conversation string) {
		box := st.directory.get(key)
		if box == nil || conversation == "" {
			return
		}
		var subject parley.Incarnation
		if kind == EventForUser {
			subject = box.incarnation
		}
		e := &parley.Event{Kind: parley.EventUrgent, Conversation: conversation, Message: u.ID}
		st.logEventIn(&st.recentUrgent, kind, box, subject, e)
	}
	if !isRoom(u.To) {
		tell(EventForUser, u.To, u.From)
		if u.Sender != u.To {
			tell(EventForUser, u.Sender, st.displayName(u.Sender, u.To))
		}
		return
	}
	r, conversation := st.rooms[u.To], st.displayName(u.To, u.To)
	if r == nil {
		return
	}
	tell(EventForMembers, u.To, conversation)
	others = append(others, st.invitedAddressees(u)...)
	slices.Sort(others)
	for _, user := range slices.Compact(others) {
		if r.members[user].role < parley.RoomMember {
			tell(EventForUser, user, conversation)
		}
	}
}

// invitedAddressees returns the users whom an urgent message names, and who are only invited to its room.
func (st *state) invitedAddressees(u *urgentMessage) (users []string) {
	for _, user := range u.Named { // a direct message has none
		if st.rooms[u.To].members[user].role == parley.RoomInvited {
			users = append(users, user)
		}
	}
	return users
}

// announceUrgentIn announces the open urgent messages of a room, whose recipients may be about to change.
// user is the one whose role changes, or "".
func (st *state) announceUrgentIn(room, user string) {
	role := st.rooms[room].members[user].role
	for _, u := range st.announceable(func(u *urgentMessage) bool { return u.To == room }) {
		if role >= parley.RoomMember || role == parley.RoomInvited && u.names(user) {
			st.announceUrgent(u, user)
		} else {
			st.announceUrgent(u)
		}
	}
}

// announceUrgentFor announces the open urgent messages that are meant for a user, whose devices or
// mutes have changed.
func (st *state) announceUrgentFor(user string) {
	for _, u := range st.announceable(func(u *urgentMessage) bool { return st.audienceOf(u).includes(user) }) {
		st.announceUrgent(u)
	}
}

// announceable returns the open urgent messages that match, limited in the same way as a client's list.
// Without a limit, each cheap command could cause thousands of events.
func (st *state) announceable(match func(*urgentMessage) bool) []*urgentMessage {
	var matching []*urgentMessage
	for _, u := range st.urgent {
		if match(u) {
			matching = append(matching, u)
		}
	}
	return chooseListed(matching)
}
