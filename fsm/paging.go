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

// Paging. This file has the life cycle of a person's urgent message. Webhooks page through alerts instead
// (alert.go). The files paging_*.go have what both share: recipients, their devices, reports and Confirm buttons.
// See ADR 108. These invariants hold:
//
//   - An urgent message is open from when it is stored until endUrgent, even if its room evicts the text.
//   - While it is open, its recipients and who can be reached are derived from the state whenever they are
//     needed (paging_recipients.go). The notifications, the escalation and the report therefore agree.
//     endUrgent stores the final report.
//   - Commands of the leader record what the state cannot know by itself: what push services have
//     accepted, who was using a client, and that it is time to escalate or to end (package stopwatch).
//   - The state machine sends nothing. The leader does, in package push, and a new leader continues from
//     what its predecessor has recorded. So a notification may be repeated after an election.

// urgentMessage is what the state knows about an urgent message, apart from the message itself. So its
// reminders continue even if the room evicts it. The exported fields are stored as CBOR.
type urgentMessage struct {
	Urgent
	addressing
	Credential uint64 // of the sender's login
	Attributes parley.Attributes

	// Only an open message has these.
	Excerpt string           // the beginning of the latest text
	reached map[string]reach // by case-folded name; each is a record of its own

	// Only a message that has ended has these.
	Outcome parley.Outcome
	Final   tally
}

// reach is how an urgent message has reached a recipient. A greater one replaces a lesser one. The numbers
// are stored, so they never change.
type reach uint8

const (
	reachActive  reach = 1 + iota // the recipient was using a client
	reachBrowser                  // a push service has accepted a notification for a browser
	reachPhone                    // a push service such as ntfy has accepted one
)

// maxFinalReports is how many urgent messages the state remembers after their end.
const maxFinalReports = 4096

func (u *urgentMessage) isOpen() bool { return u.Outcome.State == parley.UrgentOpen }

func (u *urgentMessage) sender() string { return u.Sender }

// names reports whether the latest text of the message names a user.
func (u *urgentMessage) names(user string) bool { return slices.Contains(u.Named, user) }

func urgentKey(id parley.MessageID) string { return prefixUrgent + id.String() }

// reachKey sorts directly after the key of its message, so a checkpoint loads the message first.
func reachKey(id parley.MessageID, user string) string { return urgentKey(id) + user }

// searchUrgent returns the index at which a message is or belongs in a list that is sorted by ID.
func searchUrgent(list []*urgentMessage, id parley.MessageID) (i int, found bool) {
	return slices.BinarySearchFunc(list, id, func(u *urgentMessage, id parley.MessageID) int {
		return cmp.Compare(u.ID, id)
	})
}

// openUrgentMessage returns the open urgent message with an ID, or nil.
func (n *notifications) openUrgentMessage(id parley.MessageID) *urgentMessage {
	if i, found := searchUrgent(n.urgent, id); found {
		return n.urgent[i]
	}
	return nil
}

// urgentMessage returns the urgent message with an ID, open or not. It returns nil if it is forgotten.
func (n *notifications) urgentMessage(id parley.MessageID) *urgentMessage {
	if i, found := searchUrgent(n.endedUrgent, id); found {
		return n.endedUrgent[i]
	}
	return n.openUrgentMessage(id)
}

// urgentRecord loads an urgent message or whom it has reached from a checkpoint, and reports whether the
// record is well-formed.
func (n *notifications) urgentRecord(key, payload string) bool {
	if last := len(n.urgent) - 1; last >= 0 {
		if user, isReach := strings.CutPrefix(key, urgentKey(n.urgent[last].ID)); isReach {
			if len(payload) != 1 {
				return false
			}
			n.urgent[last].reached[user] = reach(payload[0])
			return true
		}
	}
	u := new(urgentMessage)
	if !decodeRecord(payload, u) || key != urgentKey(u.ID) {
		return false
	}
	if u.isOpen() {
		u.reached = make(map[string]reach)
		n.urgent = append(n.urgent, u)
	} else {
		n.endedUrgent = append(n.endedUrgent, u)
	}
	return true
}

// putUrgent stores a new or changed urgent message, and tells its readers.
func (st *state) putUrgent(u *urgentMessage) {
	st.storeUrgent(u)
	st.announceUrgent(u)
}

func (st *state) storeUrgent(u *urgentMessage) { st.setRecord(urgentKey(u.ID), encodeRecord(u)) }

// isStored reports whether any mailbox still has an urgent message.
func (st *state) isStored(u *urgentMessage) bool {
	for offset, name := range mailboxesOfCopies(u.Sender, u.To) {
		if box := st.directory.get(name); box != nil && st.directory.has(box, uint64(u.ID)|uint64(offset)) {
			return true
		}
	}
	return false
}

// redactReport deletes what the report of an urgent message that has ended has taken from its text, because
// that message is redacted or removed. It does nothing for other messages.
func (st *state) redactReport(id parley.MessageID) {
	i, found := searchUrgent(st.endedUrgent, id)
	if !found {
		return
	}
	u := st.endedUrgent[i]
	u.Named = nil
	u.Attributes = u.Attributes.With(map[string]string{parley.AttrName: ""})
	u.Final.Recipients = slices.DeleteFunc(u.Final.Recipients, func(r parley.Recipient) bool {
		return r.Status == parley.RecipientNotMember // it can be any word after an @
	})
	st.storeUrgent(u)
}

// putReach records that an open urgent message has reached a user.
func (st *state) putReach(u *urgentMessage, user string, r reach) {
	if r > u.reached[user] {
		u.reached[user] = r
		st.setRecord(reachKey(u.ID, user), string([]byte{byte(r)}))
		st.announceUrgent(u)
	}
}

func (st *state) dropReach(u *urgentMessage, user string) {
	if u.reached[user] != 0 {
		delete(u.reached, user)
		st.setRecord(reachKey(u.ID, user), "")
	}
}

// endUrgent ends an urgent message, and so its reminders, and makes its report final. It does nothing
// unless the message is open. Every end goes through here.
func (st *state) endUrgent(id parley.MessageID, outcome parley.Outcome) {
	i, open := searchUrgent(st.urgent, id)
	if !open {
		return
	}
	u := st.urgent[i]
	st.urgent = slices.Delete(st.urgent, i, i+1)
	u.Final = st.audienceOf(u).finalTally()
	u.Outcome = parley.Outcome{State: outcome.State, By: strings.Clone(outcome.By), Via: strings.Clone(outcome.Via)}
	u.Excerpt = "" // from now on, the text must not outlive a deletion or the room's retention
	for user := range u.reached {
		st.dropReach(u, user)
	}
	u.reached = nil
	st.putUrgent(u)

	i, _ = searchUrgent(st.endedUrgent, id)
	st.endedUrgent = slices.Insert(st.endedUrgent, i, u)
	if !st.isStored(u) {
		st.redactReport(id)
	}
	if len(st.endedUrgent) > maxFinalReports {
		st.setRecord(urgentKey(st.endedUrgent[0].ID), "")
		st.endedUrgent = slices.Delete(st.endedUrgent, 0, 1)
	}
}

// abortUrgent ends the matching urgent messages, each with a notice. because completes its sentence.
func (st *state) abortUrgent(because string, match func(*urgentMessage) bool) {
	for i := 0; i < len(st.urgent); {
		u := st.urgent[i]
		if !match(u) {
			i++
			continue
		}
		st.endUrgent(u.ID, parley.Outcome{State: parley.UrgentEnded})
		st.postUrgentNotice(u, "has ended without a confirmation, because "+because)
	}
}

// expireUrgent ends an urgent message that nobody has confirmed in time, with a notice.
func (st *state) expireUrgent(id parley.MessageID) {
	if u := st.openUrgentMessage(id); u != nil {
		st.endUrgent(id, parley.Outcome{State: parley.UrgentUnconfirmed})
		st.postUrgentNotice(u, fmt.Sprintf("was not confirmed within %d minutes, and notifies nobody any more",
			parley.UrgentFor/time.Minute))
	}
}

// postUrgentNotice says in the conversation of an urgent message what has become of it, in a way that
// notifies its sender. If the conversation is gone, the notice goes to whoever
// is left. It does not quote the message, because nobody could delete the quote.
func (st *state) postUrgentNotice(u *urgentMessage, predicate string) {
	st.followUp(func(pos uint64) {
		n := notice{re: u.ID, text: "The urgent message from " + u.From + " " + predicate + "."}
		switch {
		case isRoom(u.To) && st.existedAt(u.To, u.ID):
			n.to = u.To
			if st.existedAt(u.Sender, u.ID) {
				n.mention = u.Sender
			}
		case st.existedAt(u.Sender, u.ID):
			n.to = u.Sender
			if st.existedAt(u.To, u.ID) {
				n.peer = u.To
			}
		case st.existedAt(u.To, u.ID):
			n.to = u.To
		}
		st.storeNotice(n, pos)
	})
}

// existedAt reports whether the user or room that has a name now already existed when a message was sent.
func (st *state) existedAt(name string, id parley.MessageID) bool {
	box := st.directory.get(name)
	return box != nil && uint64(box.incarnation) < uint64(id)
}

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
	switch {
	case st.rooms[u.To] != nil:
		st.tellUrgentInRoom(u.To, u.ID, append(others, st.invitedAddressees(u)...))
	case !isRoom(u.To):
		st.logUrgentEvent(u.To, u.From, u.ID)
		if u.Sender != u.To {
			st.logUrgentEvent(u.Sender, st.displayName(u.Sender, u.To), u.ID)
		}
	}
}

// tellUrgentInRoom sends a [parley.EventUrgent] to the members of a room, if it still exists, and to others.
func (st *state) tellUrgentInRoom(room string, id parley.MessageID, others []string) {
	r, conversation := st.rooms[room], st.displayName(room, room)
	if r == nil {
		return
	}
	st.logUrgentEvent(room, conversation, id)
	slices.Sort(others)
	for _, user := range slices.Compact(others) {
		if r.members[user].role < parley.RoomMember {
			st.logUrgentEvent(user, conversation, id)
		}
	}
}

// logUrgentEvent sends a [parley.EventUrgent] to a user, or to the members of a room.
func (st *state) logUrgentEvent(to, conversation string, id parley.MessageID) {
	box := st.directory.get(to)
	if box == nil || conversation == "" {
		return
	}
	kind, subject := EventForUser, box.incarnation
	if isRoom(to) {
		kind, subject = EventForMembers, 0
	}
	e := &parley.Event{Kind: parley.EventUrgent, Conversation: conversation, Message: id}
	st.logEventIn(&st.recentUrgent, kind, box, subject, e)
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
	return chooseListed(matching, (*urgentMessage).sender)
}
