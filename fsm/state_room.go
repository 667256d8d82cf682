package fsm

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// room holds a room's settings and members. Its messages are in the mailbox with the room's name.
// bucketRecords has one record for each room, and one for each member.
type room struct {
	settings parley.RoomSettings
	onCall   string                    // the folded form of settings.OnCall
	members  map[string]member         // keyed by folded name; includes invited and banned users
	count    [parley.RoomOwner + 1]int // number of members with each role
	creator  parley.Incarnation        // the user who created the room; 0 for root
	created  int64                     // time of creation, in Unix seconds
	writes   hourlyWrites
	evicted  hourlyEviction
}

// set updates a user's membership in memory. The role RoomNobody removes it.
func (r *room) set(user string, m member) {
	r.count[r.members[user].role]--
	r.count[m.role]++
	r.members[user] = m
	if m.role == parley.RoomNobody {
		delete(r.members, user)
	}
}

// size returns the number of members, without users who are invited or banned.
func (r *room) size() int {
	return len(r.members) - r.count[parley.RoomBanned] - r.count[parley.RoomInvited]
}

// lockedWithout reports whether an invite-only room could become inaccessible for good if a user
// with this role left it: the user is its last owner, or the last one who is in it or invited.
func (r *room) lockedWithout(role parley.RoomRole) bool {
	lastOwner := role == parley.RoomOwner && r.count[role] == 1
	lastOfAll := role >= parley.RoomMember && r.size()+r.count[parley.RoomInvited] == 1
	return r.settings.InviteOnly && (lastOwner || lastOfAll)
}

// member is a user's relation to a room. The zero value means that there is none.
type member struct {
	role  parley.RoomRole
	since uint64 // position of the command that made the user a member
	read  uint64 // read marker: the position up to which the user has read the room
}

func roomKey(name string) string         { return prefixRoom + name }
func memberKey(room, user string) string { return prefixMember + room + "\x00" + user }

// putRoom stores a room's record, which has everything but its members and messages.
func (st *state) putRoom(name string, r *room) {
	payload := appendString(appendSettings(nil, r.settings), r.onCall)
	for _, v := range [...]uint64{uint64(r.creator), r.evicted.hour, r.evicted.fraction, uint64(r.created)} {
		payload = binary.AppendUvarint(payload, v)
	}
	st.setRecord(roomKey(name), string(payload))
}

// changeMember changes a user's membership like putMember, and reports that to the user and to the
// room's members. A user from whom the room is hidden, before and after, is not told: a ban would
// reveal the room. e comes from roleEvent.
func (st *state) changeMember(name, user string, m member, e *parley.Event) {
	r := st.rooms[name]
	e.Role, e.PreviousRole = m.role, r.members[user].role
	if !r.hiddenFrom(user, false) || m.role >= parley.RoomInvited {
		st.tellUser(user, e)
	}
	st.tellMembers(name, user, e)
	st.announceUrgentIn(name, user)
	st.putMember(name, r, user, m)
	if m.role >= parley.RoomMember {
		st.syncWebhooksWithRole(name, user, m.role)
	}
	if user == r.onCall && m.role < parley.RoomMember {
		st.clearOnCall(name, r)
	}
}

// clearOnCall takes a member who has gone off call, and tells the room.
func (st *state) clearOnCall(name string, r *room) {
	text := r.settings.OnCall + " was on call, but is no longer in this room. Nobody is on call now."
	r.settings.OnCall, r.onCall = "", ""
	st.putRoom(name, r)
	st.followUp(func(uint64) {
		if st.rooms[name] == r {
			e := st.roomEvent(parley.EventSettings, name, actor{kind: asRoot}, "")
			e.Settings = r.settings
			st.tellMembers(name, "", e)
		}
	})
	st.postNotice(notice{to: name, text: text})
}

// putMember changes a user's membership in a room, and updates the user's list of rooms. If the user
// joins or leaves, it makes the user's watches follow.
func (st *state) putMember(name string, r *room, user string, m member) {
	user, name = strings.Clone(user), strings.Clone(name)
	if wasMember := r.members[user].role >= parley.RoomMember; wasMember != (m.role >= parley.RoomMember) {
		st.events = append(st.events, Event{Kind: EventRooms, Key: user})
	}
	st.storeMember(name, r, user, m)
	rooms := slices.DeleteFunc(st.joined[user], func(s string) bool { return s == name })
	if m.role > parley.RoomBanned {
		rooms = append(rooms, name)
	}
	st.joined[user] = rooms
	if len(rooms) == 0 {
		delete(st.joined, user)
	}
}

// storeMember writes a membership to the room and to the next checkpoint. Unlike putMember, it
// emits no event, and retains the strings without copying them.
func (st *state) storeMember(name string, r *room, user string, m member) {
	before := len(r.members)
	r.set(user, m)
	st.members += len(r.members) - before
	var payload []byte // empty deletes the record
	if m.role != parley.RoomNobody {
		payload = []byte{byte(m.role)}
		payload = binary.AppendUvarint(payload, m.since)
		payload = binary.AppendUvarint(payload, m.read)
	}
	st.setRecord(memberKey(name, user), string(payload))
}

// leaveRooms removes a user who is being deleted from all rooms. Bans of the name remain.
func (st *state) leaveRooms(as actor, user string) {
	if len(st.joined[user]) > 1 {
		st.recent.series = st.recent.command
	}
	// The order of joined differs after a restart, and decides the IDs of notices.
	for _, name := range slices.Sorted(slices.Values(st.joined[user])) {
		st.changeMember(name, user, member{}, st.roleEvent(name, as, user, user))
	}
}

// roomRecord loads a room or a membership from a checkpoint, and reports whether the record is
// well-formed.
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
		known.onCall = strings.Clone(r.string(maxName))
		known.creator = parley.Incarnation(r.uvarint())
		known.evicted = hourlyEviction{hour: r.uvarint(), fraction: r.uvarint()}
		known.created = int64(r.uvarint())
		c.roomsCreated[known.creator]++
		return strings.HasPrefix(key, prefixRoom) && r.done()
	}
	m := member{role: parley.RoomRole(r.uvarintAtMost(uint64(parley.RoomOwner))), since: r.uvarint(), read: r.uvarint()}
	known.set(user, m)
	c.members++
	if m.role > parley.RoomBanned {
		c.joined[user] = append(c.joined[user], name)
	}
	return strings.HasPrefix(key, prefixMember) && r.done()
}

// The bits of the flags byte in a stored room's settings.
const (
	flagHidden = 1 << iota
	flagModerated
	flagModeratorsMentionAll
	flagModeratorsUrgent
	flagMembersManage
	flagNoEscalation
	flagModeratorsTopic
	allRoomFlags = 1<<iota - 1
)

// appendSettings appends the settings of a room as the checkpoint stores them.
func appendSettings(dst []byte, s parley.RoomSettings) []byte {
	var flags byte
	if s.Hidden {
		flags |= flagHidden
	}
	if s.Moderated {
		flags |= flagModerated
	}
	if s.ModeratorsMentionAll {
		flags |= flagModeratorsMentionAll
	}
	if s.ModeratorsUrgent {
		flags |= flagModeratorsUrgent
	}
	if s.ModeratorsTopic {
		flags |= flagModeratorsTopic
	}
	if s.MembersManage {
		flags |= flagMembersManage
	}
	if s.NoEscalation {
		flags |= flagNoEscalation
	}
	dst = appendString(dst, s.Topic)
	dst = append(appendBool(dst, s.InviteOnly), flags)
	dst = binary.AppendUvarint(dst, uint64(s.RetentionMessages))
	dst = binary.AppendUvarint(dst, uint64(s.RetentionDays))
	dst = appendString(dst, s.OnCall)
	return binary.AppendUvarint(dst, uint64(s.EscalateAfter))
}

func readSettings(r *reader) parley.RoomSettings {
	topic, inviteOnly, flags := strings.Clone(r.string(maxTopic)), r.bool(), r.uvarintAtMost(allRoomFlags)
	return parley.RoomSettings{
		Topic:                topic,
		InviteOnly:           inviteOnly,
		Hidden:               flags&flagHidden != 0,
		Moderated:            flags&flagModerated != 0,
		ModeratorsMentionAll: flags&flagModeratorsMentionAll != 0,
		ModeratorsUrgent:     flags&flagModeratorsUrgent != 0,
		ModeratorsTopic:      flags&flagModeratorsTopic != 0,
		MembersManage:        flags&flagMembersManage != 0,
		RetentionMessages:    uint32(r.uvarintAtMost(math.MaxUint32)),
		RetentionDays:        uint32(r.uvarintAtMost(math.MaxUint32)),
		OnCall:               strings.Clone(r.string(maxName)),
		EscalateAfter:        uint32(r.uvarintAtMost(math.MaxUint32)),
		NoEscalation:         flags&flagNoEscalation != 0,
	}
}
