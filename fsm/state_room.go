package fsm

import (
	"encoding/binary"
	"math/bits"
	"slices"
	"strings"

	"github.com/parley-chat/parley"
)

// room is what the state knows of a room beside its mailbox. The mailbox is in the
// directory, under the name of the room, and all its messages count as unread.
//
// bucketRecords has a record for each room and for each member.
type room struct {
	settings parley.RoomSettings
	members  map[string]member         // by folded name; also users who are invited or banned
	count    [parley.RoomOwner + 1]int // members with each role
	creator  parley.Incarnation        // of the user that has created the room; 0: an administrator
	created  int64                     // in seconds since 1970
	evicted  hourlyEviction
}

// hourlyEviction is how much of a room its new members have pushed out in an hour of the clock. See pushOut.
type hourlyEviction struct {
	hour     uint64 // since 1970
	fraction uint64 // of the room, which has wholeRoom
}

const wholeRoom = 1 << 32

// roomFraction returns n/all as a part of wholeRoom.
func roomFraction(n, all uint64) uint64 {
	high, low := bits.Mul64(n, wholeRoom)
	part, _ := bits.Div64(high, low, max(all, 1))
	return part
}

// set changes a member. RoomNobody deletes it.
func (r *room) set(user string, m member) {
	r.count[r.members[user].role]--
	r.count[m.role]++
	if r.members[user] = m; m.role == parley.RoomNobody {
		delete(r.members, user)
	}
}

// size returns the number of members, without users who are invited or banned.
func (r *room) size() int {
	return r.count[parley.RoomMember] + r.count[parley.RoomModerator] + r.count[parley.RoomOwner]
}

// lockedWithout returns whether a room could stay closed for ever if a user with this role leaves.
func (r *room) lockedWithout(role parley.RoomRole) bool {
	lastOwner := role == parley.RoomOwner && r.count[role] == 1
	lastOfAll := role >= parley.RoomMember && r.size()+r.count[parley.RoomInvited] == 1
	return r.settings.InviteOnly && (lastOwner || lastOfAll)
}

type member struct {
	role  parley.RoomRole
	since uint64 // position of the command that made the user a member
	read  uint64 // read marker: a position
}

func roomKey(name string) string         { return "r" + name }
func memberKey(room, user string) string { return "m" + room + "\x00" + user }

// putRoom stores the settings of a room.
func (st *state) putRoom(name string, r *room) {
	payload := (&roomOp{settings: r.settings}).appendSettings(nil)
	for _, v := range [...]uint64{uint64(r.creator), r.evicted.hour, r.evicted.fraction, uint64(r.created)} {
		payload = binary.AppendUvarint(payload, v)
	}
	st.setRecord(roomKey(name), string(payload))
}

// putMember stores the role of a user in a room, and tells the user's watches.
func (st *state) putMember(name string, r *room, user string, m member) {
	user, name = strings.Clone(user), strings.Clone(name)
	st.storeMember(name, r, user, m)
	rooms := slices.DeleteFunc(st.joined[user], func(s string) bool { return s == name })
	if m.role > parley.RoomBanned {
		rooms = append(rooms, name)
	}
	if st.joined[user] = rooms; len(rooms) == 0 {
		delete(st.joined, user)
	}
	st.events = append(st.events, Event{Kind: EventRooms, Key: user})
}

// storeMember stores a member. The strings are kept.
func (st *state) storeMember(name string, r *room, user string, m member) {
	before := len(r.members)
	r.set(user, m)
	st.members += len(r.members) - before
	payload := ""
	if m.role != parley.RoomNobody {
		payload = string(binary.AppendUvarint(binary.AppendUvarint([]byte{byte(m.role)}, m.since), m.read))
	}
	st.setRecord(memberKey(name, user), payload)
}

// leaveRooms removes a deleted user from all rooms. Bans stay.
func (st *state) leaveRooms(user string) {
	for _, name := range slices.Clone(st.joined[user]) {
		st.putMember(name, st.rooms[name], user, member{})
	}
}

// setRecord changes a record of bucketRecords that says nothing about logins.
func (st *state) setRecord(key, payload string) {
	st.active.bytes += costName + int64(len(key)+len(payload))
	st.active.records[key] = payload
}

// roomRecord adds a record of a checkpoint to the contents.
func (c *contents) roomRecord(key, payload string) bool {
	r := reader{s: payload}
	name, user, isMember := strings.Cut(key[1:], "\x00")
	if c.directory.get(name) == nil || !isRoom(name) {
		return false
	}
	known := c.rooms[name]
	if known == nil {
		known = &room{members: make(map[string]member)}
		c.rooms[name] = known
	}
	if !isMember {
		known.settings = readSettings(&r)
		known.creator, known.evicted = parley.Incarnation(r.uvarint()), hourlyEviction{r.uvarint(), r.uvarint()}
		known.created = int64(r.uvarint())
		c.roomsCreated[known.creator]++
		return key[0] == 'r' && r.done()
	}
	m := member{role: parley.RoomRole(r.small(uint64(parley.RoomOwner))), since: r.uvarint(), read: r.uvarint()}
	known.set(user, m)
	c.members++
	if m.role > parley.RoomBanned {
		c.joined[user] = append(c.joined[user], name)
	}
	return key[0] == 'm' && r.done()
}

// departure says how a user has ceased to be a member of a room. Clients that miss a member ask for it within
// seconds. So departures are not stored, and no command depends on them.
type departure struct {
	room, user parley.Incarnation
	name       string // of the user, folded
	removed    bool   // by somebody else
}

const (
	maxDepartures = 4096 // of all rooms
	maxRemoved    = 100  // in an answer
)

func (st *state) recordDeparture(room, user string, removed bool) {
	d := departure{st.directory.get(room).incarnation, st.directory.get(user).incarnation, strings.Clone(user), removed}
	st.departures = append(st.departures[max(0, len(st.departures)+1-maxDepartures):], d)
}

// removedFrom returns the folded names of users who were removed from a room, and have not come back.
func (st *state) removedFrom(room string) (users []string) {
	incarnation, seen := st.directory.get(room).incarnation, make(map[parley.Incarnation]bool)
	for _, d := range slices.Backward(st.departures) {
		if d.room != incarnation || len(seen) == maxRemoved || seen[d.user] {
			continue
		}
		seen[d.user] = true
		box := st.directory.get(d.name)
		if d.removed && box != nil && box.incarnation == d.user && st.mailboxOf(d.name, room) == nil {
			users = append(users, d.name)
		}
	}
	return users
}
