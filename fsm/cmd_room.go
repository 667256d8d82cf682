package fsm

import (
	"cmp"
	"encoding/binary"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/parley-chat/parley"
)

// roomOp has the fields of the commands about rooms.
type roomOp struct {
	by       string // folded name of the user that makes the command
	user     string // folded name of the user that it is about
	role     parley.RoomRole
	settings parley.RoomSettings
}

// fillRoom sets the fields of a command about a room.
func (o *op) fillRoom(kind opKind, name, by, user string, role parley.RoomRole, settings parley.RoomSettings) (rep reply) {
	notFound := parley.CodeNoSuchUser
	if kind == opCreateRoom {
		notFound = parley.CodeBadName
	}
	if o.name, o.displayName, rep = foldRoom(name, notFound); rep.code != parley.CodeOK {
		return rep
	}
	o.kind, o.room = kind, &roomOp{role: role, settings: settings}
	if len(settings.Topic) > maxTopic || !utf8.ValidString(settings.Topic) || strings.ContainsAny(settings.Topic, "\r\n\x00") {
		return reply{code: parley.CodeBadText, reason: reasonTopic}
	}
	if by != "" || o.as.kind != asAdmin {
		if o.room.by, _, rep = foldName(by, parley.CodeNoSuchUser); rep.code != parley.CodeOK {
			return rep
		}
	}
	if user != "" || by == "" && kind == opSetRole { // administrators have no name
		o.room.user, _, rep = foldName(user, parley.CodeNoSuchUser)
	}
	return rep
}

func (o *op) appendRoom(dst []byte) []byte {
	r := o.room
	dst = appendString(appendString(appendString(dst, o.name), r.by), r.user)
	switch o.kind {
	case opCreateRoom:
		return r.appendSettings(appendString(dst, o.displayName))
	case opSetRoom:
		return r.appendSettings(dst)
	case opSetRole:
		return append(dst, byte(r.role))
	}
	return dst
}

func (o *op) readRoom(r *reader) {
	o.name = readName(r)
	o.room = &roomOp{by: r.string(maxName), user: r.string(maxName)}
	switch o.kind {
	case opCreateRoom:
		o.displayName = r.string(maxName)
		o.room.settings = readSettings(r)
	case opSetRoom:
		o.room.settings = readSettings(r)
	case opSetRole:
		o.room.role = parley.RoomRole(r.small(uint64(parley.RoomOwner)))
	}
	if !isRoom(o.name) {
		r.fail()
	}
}

func (r *roomOp) appendSettings(dst []byte) []byte {
	dst = appendString(dst, r.settings.Topic)
	flags := byte(0)
	if r.settings.Hidden {
		flags = 1
	}
	if r.settings.Moderated {
		flags |= 2
	}
	if r.settings.ModeratorsMentionAll {
		flags |= 4
	}
	if r.settings.ModeratorsUrgent {
		flags |= 8
	}
	dst = append(appendBool(dst, r.settings.InviteOnly), flags)
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(r.settings.RetentionMessages)), uint64(r.settings.RetentionDays))
}

func readSettings(r *reader) parley.RoomSettings {
	topic, inviteOnly, flags := strings.Clone(r.string(maxTopic)), r.bool(), r.small(15)
	return parley.RoomSettings{
		Topic: topic, InviteOnly: inviteOnly, Hidden: flags&1 != 0, Moderated: flags&2 != 0, ModeratorsMentionAll: flags&4 != 0, ModeratorsUrgent: flags&8 != 0,
		RetentionMessages: uint32(r.small(1<<32 - 1)), RetentionDays: uint32(r.small(1<<32 - 1)),
	}
}

// authorizeRoom checks that the actor is the user in by. It returns the role of that user in
// the room. Administrators have the rights of an owner.
func authorizeRoom(st *state, o *op) (role parley.RoomRole, rep reply) {
	by := o.room.by
	switch {
	case o.as.kind == asAdmin:
		return parley.RoomOwner, reply{}
	case o.as.kind == asUser && o.as.name != by:
		return 0, reply{code: parley.CodePermissionDenied, reason: reasonNotOwner}
	case o.as.kind == anonymous && (st.policy.Auth == parley.AuthRequired || st.login(by) != nil):
		return 0, reply{code: parley.CodeUnauthenticated, reason: reasonLogin}
	case st.directory.get(by) == nil:
		return 0, reply{code: parley.CodeNoSuchUser}
	}
	if r := st.rooms[o.name]; r != nil {
		role = r.members[by].role
	}
	return role, reply{}
}

// performRoom is perform for the commands about rooms.
func performRoom(st *state, o *op) reply {
	role, rep := authorizeRoom(st, o)
	if rep.code != parley.CodeOK {
		return rep
	}
	r := st.rooms[o.name]
	denied := reply{code: parley.CodePermissionDenied, reason: reasonRoom}
	switch {
	case o.kind == opCreateRoom:
		return createRoom(st, o)
	case r == nil:
		return reply{code: parley.CodeNoSuchUser}
	case o.kind == opSetRole:
		rep := setRole(st, o, r, role)
		if user := cmp.Or(o.room.user, o.room.by); rep.code == parley.CodeOK && user != o.room.by {
			st.syncWebhooksWithRole(o.name, user, o.room.role)
		}
		return rep
	case o.kind == opSetRoom:
		settings := o.room.settings
		keeps := settings.RetentionMessages == r.settings.RetentionMessages && settings.RetentionDays == r.settings.RetentionDays
		if role < parley.RoomModerator || role < parley.RoomOwner && !keeps { // to keep less deletes what all have said
			return denied
		}
		r.settings = settings
		st.putRoom(o.name, r)
		if box := st.directory.get(o.name); !keeps { // now, because the next message may be that of a new member
			if n := st.countOverRetention(box, r, 0, 0); n > 0 {
				st.dropOldest(box, n)
			}
		}
	case o.kind == opDeleteRoom:
		if role != parley.RoomOwner {
			return denied
		}
		for user := range r.members {
			st.putMember(o.name, r, user, member{})
		}
		st.removeWebhooks(o.name, func(token) bool { return true })
		delete(st.rooms, o.name)
		if st.roomsCreated[r.creator]--; st.roomsCreated[r.creator] <= 0 {
			delete(st.roomsCreated, r.creator)
		}
		st.active.records[roomKey(o.name)] = ""
		st.removeMailbox(st.directory.get(o.name))
	}
	return reply{}
}

func createRoom(st *state, o *op) reply {
	switch {
	case st.rooms[o.name] != nil:
		return reply{code: parley.CodeNameTaken}
	case o.room.by != "" && st.directory.get(o.room.by) == nil:
		return reply{code: parley.CodeNoSuchUser}
	case st.limits.DiskFull:
		return reply{code: parley.CodeTooManyUsers, reason: reasonDiskFull}
	case uint64(len(st.rooms)) >= o.as.quota(maxRooms):
		return reply{code: parley.CodeTooManyUsers, reason: reasonRooms, value: o.as.quota(maxRooms)}
	case len(st.joined[o.room.by]) >= maxRoomsOfUser:
		return reply{code: parley.CodeTooManyUsers, reason: reasonRoomsOfUser, value: maxRoomsOfUser}
	}
	r := &room{settings: o.room.settings, members: make(map[string]member), created: st.now / int64(time.Second)}
	if o.room.by != "" {
		r.creator = st.directory.get(o.room.by).incarnation
		if st.roomsCreated[r.creator] >= maxRoomsCreated {
			return reply{code: parley.CodeTooManyUsers, reason: reasonRoomsMade, value: maxRoomsCreated}
		}
		st.roomsCreated[r.creator]++
	}
	st.addMailbox(o.name, o.displayName, parley.Incarnation(o.pos))
	st.rooms[strings.Clone(o.name)] = r
	st.putRoom(o.name, r)
	if o.room.by != "" {
		st.putMember(o.name, r, o.room.by, member{role: parley.RoomOwner, since: o.pos})
	}
	return reply{}
}

// setRole changes the role of a user. by is the role of the user that makes the command.
func setRole(st *state, o *op, r *room, by parley.RoomRole) reply {
	user, role := cmp.Or(o.room.user, o.room.by), o.room.role
	was := r.members[user]
	if o.room.user == "" && role == parley.RoomMember && was.role >= parley.RoomMember {
		return reply{} // who joins again stays what they are
	}
	most := maxRoomsOfUser
	if role == parley.RoomInvited { // else strangers could keep a user from joining other rooms
		most /= 2
	}
	self := user == o.room.by
	joins := self && role == parley.RoomMember && was.role < parley.RoomMember
	switch allowed := mayChange(r, by, was.role, role, self); {
	case !allowed && joins && was.role == parley.RoomBanned:
		return reply{code: parley.CodePermissionDenied, reason: reasonBanned}
	case !allowed && joins:
		return reply{code: parley.CodePermissionDenied, reason: reasonInvited}
	case !allowed:
		return reply{code: parley.CodePermissionDenied, reason: reasonRoom}
	case was.role == role, was.role > role && role == parley.RoomInvited: // members need no invitation
		return reply{}
	case role > parley.RoomBanned && st.directory.get(user) == nil:
		return reply{code: parley.CodeNoSuchUser}
	case was.role == parley.RoomNobody && uint64(len(r.members)) >= o.as.quota(maxRoomMembers):
		return reply{code: parley.CodeTooManyUsers, reason: reasonRoomMembers, value: o.as.quota(maxRoomMembers)}
	case was.role == parley.RoomNobody && uint64(st.members) >= o.as.memberQuota(role):
		return reply{code: parley.CodeTooManyUsers, reason: reasonMembers, value: o.as.memberQuota(role)}
	case role == parley.RoomBanned && r.count[parley.RoomBanned] >= maxBans:
		return reply{code: parley.CodeTooManyUsers, reason: reasonBans, value: maxBans}
	case was.role <= parley.RoomBanned && role > parley.RoomBanned && len(st.joined[user]) >= most:
		return reply{code: parley.CodeTooManyUsers, reason: reasonRoomsOfUser, value: uint64(most)}
	}
	switch {
	case role == parley.RoomMember && r.size() == 0:
		role = parley.RoomOwner // otherwise nobody could ever moderate the room again
	case role == parley.RoomNobody && self && r.lockedWithout(was.role):
		role = parley.RoomInvited
	}
	now := member{role, was.since, was.read}
	if was.role < parley.RoomMember {
		now.since, now.read = o.pos, o.pos
	}
	st.putMember(o.name, r, user, now)
	if was.role >= parley.RoomMember && role < parley.RoomMember {
		st.recordDeparture(o.name, user, !self)
	}
	return reply{}
}

// mayChange returns whether a user with the role by may change the role of a user from was to
// role. self says that both are the same user.
func mayChange(r *room, by, was, role parley.RoomRole, self bool) bool {
	switch {
	case self && role == parley.RoomNobody:
		return was != parley.RoomBanned
	case self && role == parley.RoomMember && was < parley.RoomMember:
		return was == parley.RoomInvited || was == parley.RoomNobody && !r.settings.InviteOnly || by == parley.RoomOwner
	case was < parley.RoomMember && role >= parley.RoomMember, self && role == parley.RoomBanned:
		return false // nobody joins for another user, and no owner locks the room
	case by == parley.RoomOwner:
		return true
	}
	return by == parley.RoomModerator && was < parley.RoomModerator && role < parley.RoomMember
}
