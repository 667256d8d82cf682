package fsm

import (
	"cmp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
)

// roomCommand is a command that requires its issuer to have a certain role in a room; see
// [parley.AccessRoomRole].
type roomCommand interface {
	// issuer returns the key of the user in whose name the command is made. It may be "" for root.
	issuer() string
}

func (c *createRoomCmd) issuer() string { return c.By }
func (c *setRoomCmd) issuer() string    { return c.By }
func (c *deleteRoomCmd) issuer() string { return c.By }
func (c *setRoleCmd) issuer() string    { return c.By }

// foldIssuer case-folds the name of the user who issues a command. Root needs none.
func foldIssuer(by *string, as actor) reply {
	if *by == "" && as.kind == asRoot {
		return reply{}
	}
	return foldUserName(by)
}

// isShortLine reports whether a text is valid as a topic or a comment, which IRC sends in one line.
func isShortLine(text string) bool {
	return len(text) <= maxTopic && utf8.ValidString(text) && !strings.ContainsAny(text, "\r\n\x00")
}

// checkSettings validates the settings of a room, and case-folds the name of who is on call.
func checkSettings(s *parley.RoomSettings) reply {
	switch {
	case !isShortLine(s.Topic):
		return reply{code: parley.CodeBadText, reason: reasonTopic}
	case s.EscalationDelay() >= parley.UrgentFor:
		return reply{code: parley.CodeBadRequest, reason: reasonEscalation}
	case s.OnCall != "" && foldUserName(&s.OnCall).refused():
		return noOnCallUser
	}
	return reply{}
}

// checkRoomChange is checkSettings for the settings that a change gives.
func checkRoomChange(c *parley.RoomChange) reply {
	given := c.Apply(parley.RoomSettings{})
	rep := checkSettings(&given)
	if c.OnCall != nil {
		c.OnCall = &given.OnCall // the string that it pointed to belongs to the caller, and must not change
	}
	return rep
}

var noOnCallUser = reply{code: parley.CodeNoSuchUser, reason: reasonNoOnCallUser}

// refuseOnCall says why somebody who is no member of a room cannot be on call.
func (st *state) refuseOnCall(user string) reply {
	if st.directory.get(user) == nil {
		return noOnCallUser
	}
	return reply{code: parley.CodePermissionDenied, reason: reasonOnCall}
}

// displayed returns checked settings as clients see them, with the display name of who is on call.
func (st *state) displayed(s parley.RoomSettings) parley.RoomSettings {
	s.OnCall = cmp.Or(st.displayName(s.OnCall, s.OnCall), s.OnCall)
	return s
}

// issuerRole returns the role with which a command is made in the room. Root counts as an owner.
func (r *room) issuerRole(as actor, issuer string) parley.RoomRole {
	if as.kind == asRoot {
		return parley.RoomOwner
	}
	return r.members[issuer].role
}

// isPlainMember reports whether role is that of a member who does not moderate.
func isPlainMember(role parley.RoomRole) bool {
	return role == parley.RoomMember || role == parley.RoomSpeaker
}

// createRoomCmd creates a room whose owner is the issuer, if there is one.
type createRoomCmd struct {
	parley.CreateRoom
	DisplayName string
}

func (c *createRoomCmd) check(as actor) (rep reply) {
	c.Name, c.DisplayName, rep = foldRoom(c.Name, parley.CodeBadName)
	return cmp.Or(rep, checkSettings(&c.Settings), foldIssuer(&c.By, as))
}

func (c *createRoomCmd) apply(st *state, from origin) reply {
	switch quota := from.as.quota(maxRooms); {
	case st.rooms[c.Name] != nil:
		return reply{code: parley.CodeNameTaken}
	case c.By != "" && st.directory.get(c.By) == nil:
		return reply{code: parley.CodeNoSuchUser, reason: reasonNoIssuer}
	case st.limits.DiskFull:
		return reply{code: parley.CodeTooManyUsers, reason: reasonDiskFull}
	case uint64(len(st.rooms)) >= quota:
		return reply{code: parley.CodeTooManyUsers, reason: reasonRooms, value: quota}
	case len(st.joined[c.By]) >= maxRoomsOfUser:
		return reply{code: parley.CodeTooManyUsers, reason: reasonRoomsOfUser, value: maxRoomsOfUser}
	case c.Settings.OnCall != "" && c.Settings.OnCall != c.By:
		return st.refuseOnCall(c.Settings.OnCall)
	}
	r := &room{
		settings: st.displayed(c.Settings),
		onCall:   c.Settings.OnCall,
		members:  make(map[string]member),
		created:  st.now / int64(time.Second),
	}
	if c.By != "" {
		r.creator = st.directory.get(c.By).incarnation
		if st.roomsCreated[r.creator] >= maxRoomsCreated {
			return reply{code: parley.CodeTooManyUsers, reason: reasonRoomsMade, value: maxRoomsCreated}
		}
		st.roomsCreated[r.creator]++
	}
	st.addMailbox(c.Name, c.DisplayName, parley.Incarnation(from.pos))
	st.rooms[c.Name] = r
	st.putRoom(c.Name, r)
	if c.By == "" {
		return reply{}
	}
	e := st.roleEvent(c.Name, from.as, c.By, c.By)
	st.changeMember(c.Name, c.By, member{role: parley.RoomOwner, since: from.pos}, e)
	return reply{reason: reasonEvent, value: from.pos}
}

// setRoomCmd changes some settings of a room. It needs a moderator, unless a member may set the
// topic and changes nothing else. A change of the retention needs an owner, because it can delete
// everybody's messages.
type setRoomCmd struct{ parley.SetRoom }

func (c *setRoomCmd) check(as actor) reply {
	return cmp.Or(foldRoomName(&c.Name), checkRoomChange(&c.Change), foldIssuer(&c.By, as))
}

func (c *setRoomCmd) apply(st *state, from origin) reply {
	r := st.rooms[c.Name]
	if r == nil {
		return reply{code: parley.CodeNoSuchUser}
	}
	settings, onCall := c.Change.Apply(r.settings), r.onCall
	if c.Change.OnCall != nil {
		settings, onCall = st.displayed(settings), *c.Change.OnCall
	}
	role := r.issuerRole(from.as, c.By)
	retentionChanges := settings.RetentionMessages != r.settings.RetentionMessages ||
		settings.RetentionDays != r.settings.RetentionDays
	switch {
	case isPlainMember(role) && !sameButForTopic(settings, r.settings):
		return reply{code: parley.CodePermissionDenied, reason: reasonOnlyTopic}
	case !r.settings.MayManage(role):
		return refuseManaging(role)
	case !r.settings.MaySetTopic(role):
		return reply{code: parley.CodePermissionDenied, reason: reasonTopicLocked}
	case retentionChanges && role < parley.RoomOwner:
		return refusedRoomRole
	case onCall != "" && r.members[onCall].role < parley.RoomMember:
		return st.refuseOnCall(onCall)
	}
	if settings == r.settings {
		return reply{}
	}
	e := st.roomEvent(parley.EventSettings, c.Name, from.as, c.By)
	e.Settings = settings
	e.TopicChanged = settings.Topic != r.settings.Topic
	st.tellMembers(c.Name, "", e)
	r.settings, r.onCall = settings, onCall
	st.putRoom(c.Name, r)
	st.announceUrgentIn(c.Name, "")
	if retentionChanges {
		// Apply the new retention at once. If the next message caused the evictions, they could be
		// charged to the quota of new members.
		box := st.directory.get(c.Name)
		if n := st.countOverRetention(box, r, 0, 0); n > 0 {
			st.dropOldest(box, n)
		}
	}
	return reply{reason: reasonEvent, value: from.pos}
}

// sameButForTopic reports whether two settings differ at most in their topic.
func sameButForTopic(a, b parley.RoomSettings) bool {
	a.Topic = b.Topic
	return a == b
}

// refuseManaging returns the refusal for a user with this role who may not invite or set the topic.
func refuseManaging(role parley.RoomRole) reply {
	if role < parley.RoomMember {
		return refusedRoomRole
	}
	return reply{code: parley.CodePermissionDenied, reason: reasonManage}
}

// deleteRoomCmd deletes a room with its messages, members and webhooks. It needs an owner.
type deleteRoomCmd struct{ parley.DeleteRoom }

func (c *deleteRoomCmd) check(as actor) reply {
	return cmp.Or(foldRoomName(&c.Name), foldIssuer(&c.By, as))
}

func (c *deleteRoomCmd) apply(st *state, from origin) reply {
	r := st.rooms[c.Name]
	switch {
	case r == nil:
		return reply{code: parley.CodeNoSuchUser}
	case r.issuerRole(from.as, c.By) != parley.RoomOwner:
		return refusedRoomRole
	}
	st.abortUrgent(st.displayName(c.Name, c.Name)+" was deleted", func(u *urgentMessage) bool { return u.To == c.Name })
	deleted := st.roomEvent(parley.EventRoomDeleted, c.Name, from.as, c.By)
	for user, m := range r.members {
		if m.role >= parley.RoomInvited {
			st.tellUser(user, deleted)
		}
		st.putMember(c.Name, r, user, member{})
	}
	st.removeWebhooks(c.Name, func(token) bool { return true })
	st.dropWrites(c.Name, r)
	delete(st.rooms, c.Name)
	st.roomsCreated[r.creator]--
	if st.roomsCreated[r.creator] <= 0 {
		delete(st.roomsCreated, r.creator)
	}
	st.active.records[roomKey(c.Name)] = ""
	st.removeMailbox(st.directory.get(c.Name))
	return reply{}
}

// setRoleCmd changes the role of a user in a room. Joining, leaving, inviting, kicking and banning
// are all such changes.
type setRoleCmd struct{ parley.SetRole }

func (c *setRoleCmd) check(as actor) reply {
	if c.Role > parley.RoomOwner {
		return reply{code: parley.CodeBadRequest}
	}
	if !isShortLine(c.Comment) {
		return reply{code: parley.CodeBadText, reason: reasonComment}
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
		return reply{code: parley.CodePermissionDenied, reason: reasonBanned}
	case !allowed && joins:
		return reply{code: parley.CodePermissionDenied, reason: reasonInvited}
	case !allowed && by >= parley.RoomModerator && was.role < parley.RoomMember && role >= parley.RoomMember:
		return reply{code: parley.CodePermissionDenied, reason: reasonTargetNoMember}
	case !allowed && role == parley.RoomInvited && !r.settings.MayManage(by):
		return refuseManaging(by)
	case !allowed && role == parley.RoomInvited && was.role == parley.RoomBanned:
		return reply{code: parley.CodePermissionDenied, reason: reasonTargetBanned}
	case !allowed:
		return refusedRoomRole
	case was.role == role, was.role > role && role == parley.RoomInvited: // members need no invitation
		return reply{}
	case role > parley.RoomBanned && st.directory.get(user) == nil:
		return reply{code: parley.CodeNoSuchUser, reason: reasonNoUser}
	case role == parley.RoomInvited && isPlainMember(by) && r.count[parley.RoomInvited] >= maxInvited:
		// Otherwise one member could fill the room with invitations, so that nobody can join or be banned.
		return reply{code: parley.CodeTooManyUsers, reason: reasonInvitedUsers, value: maxInvited}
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
		return reply{code: parley.CodeTooManyUsers, reason: reasonRoomMembers, value: as.quota(maxRoomMembers)}
	case was == parley.RoomNobody && uint64(st.members) >= as.memberQuota(role):
		return reply{code: parley.CodeTooManyUsers, reason: reasonMembers, value: as.memberQuota(role)}
	case role == parley.RoomBanned && r.count[parley.RoomBanned] >= maxBans:
		return reply{code: parley.CodeTooManyUsers, reason: reasonBans, value: maxBans}
	case was <= parley.RoomBanned && role > parley.RoomBanned && len(st.joined[user]) >= roomsOfUser:
		return reply{code: parley.CodeTooManyUsers, reason: reasonRoomsOfUser, value: uint64(roomsOfUser)}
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

// AddApplyRetention appends a command that deletes messages which are older than the retention of
// their room allows. room is a name from [FSM.RoomsPastRetention].
func (b *Batch) AddApplyRetention(room string) { b.addLeaderCommand(&applyRetentionCmd{room}) }

// applyRetentionCmd deletes a room's expired messages. It carries no cut-off time, so that the
// retention setting in force when it is applied decides.
type applyRetentionCmd struct{ Room string }

func (c *applyRetentionCmd) apply(st *state, _ origin) reply {
	st.applyRetention(c.Room)
	return reply{}
}
