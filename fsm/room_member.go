package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
)

// member is a user's relation to a room. The zero value means that there is none.
type member struct {
	role  parley.RoomRole
	since uint64 // position of the command that made the user a member
	read  uint64 // read marker: the position up to which the user has read the room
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
	if m.role < min(e.PreviousRole, parley.RoomMember) {
		st.unsettleIfPaging(name, user)
	} else {
		st.unsettleIfPaging(name)
	}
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

// memberRecord loads a membership from a checkpoint, and reports whether it is well-formed.
func (c *contents) memberRecord(key, payload string) bool {
	name, user, ok := strings.Cut(strings.TrimPrefix(key, prefixMember), "\x00")
	room := c.roomToLoad(name)
	if !ok || room == nil {
		return false
	}
	r := reader{s: payload}
	m := member{role: parley.RoomRole(r.uvarintAtMost(uint64(parley.RoomOwner))), since: r.uvarint(), read: r.uvarint()}
	room.set(user, m)
	c.members++
	if m.role > parley.RoomBanned {
		c.joined[user] = append(c.joined[user], name)
	}
	return r.done()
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

// setRoleCmd changes the role of a user in a room. Joining, leaving, inviting, kicking and banning
// are all such changes.
type setRoleCmd struct{ parley.SetRole }

func (c *setRoleCmd) check(as actor) reply {
	if c.Role > parley.RoomOwner {
		return reply{code: parley.CodeBadRequest}
	}
	if !isShortLine(c.Comment) {
		return refusedBadComment
	}
	rep := cmp.Or(foldRoomName(&c.Room), foldIssuer(&c.By, as))
	if rep.refused() || c.User == "" && c.By != "" { // an empty User means the issuer's own role
		return rep
	}
	return foldUserName(&c.User)
}

func (c *setRoleCmd) apply(st *state, from origin) reply {
	r := st.rooms[c.Room]
	if r == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	user := cmp.Or(c.User, c.By)
	rep := c.changeRole(st, from, r, user)
	if !rep.refused() && user != c.By && c.Role <= parley.RoomBanned { // a kick or a ban
		st.removeWebhooks(c.Room, func(t token) bool { return st.isCreatedBy(&t, user) })
	}
	if !rep.refused() && c.Role == parley.RoomBanned {
		st.abortUrgent("its sender was banned", func(u *urgentMessage) bool { return u.To == c.Room && u.Sender == user })
	}
	return rep
}

// changeRole gives the user the requested role, if the issuer's rights and the quotas allow it.
func (c *setRoleCmd) changeRole(st *state, from origin, r *room, user string) reply {
	was := r.members[user]
	role := c.Role
	self := user == c.By
	if c.User == "" && role == parley.RoomMember && was.role >= parley.RoomMember {
		return reply{} // joining again does not demote a moderator
	}
	joins := self && role == parley.RoomMember && was.role < parley.RoomMember
	by := r.issuerRole(from.as, c.By)
	switch allowed := mayChangeRole(r, by, was.role, role, self); {
	case !allowed && joins && was.role == parley.RoomBanned:
		return refusedBanned
	case !allowed && joins:
		return refusedRoomInviteOnly
	case !allowed && by >= parley.RoomModerator && was.role < parley.RoomMember && role >= parley.RoomMember:
		return refusedTargetNotAMember
	case !allowed && role == parley.RoomInvited && !r.settings.MayManage(by):
		return refuseManaging(by)
	case !allowed && role == parley.RoomInvited && was.role == parley.RoomBanned:
		return refusedTargetBanned
	case !allowed:
		return refusedRoleTooLow
	case was.role == role, was.role > role && role == parley.RoomInvited: // members need no invitation
		return reply{}
	case role > parley.RoomBanned && st.directory.get(user) == nil:
		return refusedNoSuchUser
	case role == parley.RoomInvited && isPlainMember(by) && r.count[parley.RoomInvited] >= maxInvited:
		// Otherwise one member could fill the room with invitations, so that nobody can join or be banned.
		return refusedTooManyInvitedUsers.withValue(maxInvited)
	}
	if rep := st.checkMemberQuotas(from.as, r, user, role); rep.refused() {
		return rep
	}
	switch {
	case role == parley.RoomMember && r.size() == 0:
		// The first user to join an empty room owns it. Otherwise nobody could ever moderate it.
		role = parley.RoomOwner
	case role == parley.RoomNobody && self && r.lockedWithout(was.role):
		// The user who leaves keeps an invitation, so that the room does not become inaccessible.
		role = parley.RoomInvited
	}
	now := member{role, was.since, was.read}
	if was.role < parley.RoomMember {
		now.since, now.read = from.pos, from.pos
	}
	e := st.roleEvent(c.Room, from.as, c.By, user)
	leaves := was.role >= parley.RoomMember && role < parley.RoomMember
	if leaves && !r.checkCanSend(member{role: by}, false).refused() { // or a comment would bypass moderation
		e.Comment = c.Comment
	}
	st.changeMember(c.Room, user, now, e)
	return reply{reason: reasonEvent, value: from.pos}
}

// checkMemberQuotas refuses a new role that would exceed the quota of members, of bans, or of the
// user's rooms.
func (st *state) checkMemberQuotas(as actor, r *room, user string, role parley.RoomRole) reply {
	roomsOfUser := maxRoomsOfUser
	if role == parley.RoomInvited { // otherwise an attacker's invitations could keep a user from joining rooms
		roomsOfUser /= 2
	}
	switch was := r.members[user].role; {
	case was == parley.RoomNobody && uint64(len(r.members)) >= as.quota(maxRoomMembers):
		return refusedRoomFull.withValue(as.quota(maxRoomMembers))
	case was == parley.RoomNobody && uint64(st.members) >= as.memberQuota(role):
		return refusedTooManyMemberships.withValue(as.memberQuota(role))
	case role == parley.RoomBanned && r.count[parley.RoomBanned] >= maxBans:
		return refusedTooManyBans.withValue(maxBans)
	case was <= parley.RoomBanned && role > parley.RoomBanned && len(st.joined[user]) >= roomsOfUser:
		return refusedTooManyRoomsJoined.withValue(uint64(roomsOfUser))
	}
	return reply{}
}

// mayChangeRole reports whether an issuer with the role by may change a user's role from was to
// role. self says that the issuer is that user.
func mayChangeRole(r *room, by, was, role parley.RoomRole, self bool) bool {
	switch {
	case self && role == parley.RoomNobody:
		return was != parley.RoomBanned
	case self && role == parley.RoomMember && was < parley.RoomMember:
		return was == parley.RoomInvited || was == parley.RoomNobody && !r.settings.InviteOnly || by == parley.RoomOwner
	case was < parley.RoomMember && role >= parley.RoomMember, self && role == parley.RoomBanned:
		return false // users join by themselves, and an owner cannot lock the room by banning themselves
	case by == parley.RoomOwner:
		return true
	case isPlainMember(by):
		return role == parley.RoomInvited && was != parley.RoomBanned && r.settings.MayManage(by)
	}
	return by == parley.RoomModerator && was < parley.RoomModerator && role < parley.RoomModerator
}

// RoomsOf returns the folded names of the rooms that a user is a member of, and the log index as of
// which that list is valid.
func (f *FSM) RoomsOf(user string) (rooms []string, index uint64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, name := range f.st.joined[user] {
		if f.st.rooms[name].members[user].role >= parley.RoomMember {
			rooms = append(rooms, name)
		}
	}
	return rooms, f.st.index
}
