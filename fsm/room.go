package fsm

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// Rooms. This file has their settings, commands and queries. The files room_*.go have members and roles,
// retention, and the limits on floods. These invariants hold:
//
//   - A room is an entry in state.rooms together with the mailbox of the same name, which holds its history.
//   - state.joined lists a room for a user exactly if the user is a member of it, or is invited. A ban
//     applies to a name, and so outlives its user.
//   - Nobody becomes a member except by creating or joining the room. Others can only invite. Registering with
//     an invitation for an administrator counts as joining the lobby.
//   - Whoever is on call is a member, and is not disabled.
//   - A room makes space only by dropping its own oldest messages, never those of another room.

// room holds a room's settings and members. Its messages are in the mailbox with the room's name.
// checkpoint.Records has one record for each room, and one for each member.
type room struct {
	settings parley.RoomSettings
	onCall   string                    // the folded form of settings.OnCall
	members  map[string]member         // keyed by folded name; includes invited and banned users
	count    [parley.RoomOwner + 1]int // number of members with each role
	creator  parley.Incarnation        // the user who created the room; 0 for root
	created  int64                     // time of creation, in Unix seconds
	writes   hourlyWrites
	evicted  hourlyEviction
	told     onCallState // see settleOnCall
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

func roomKey(name string) string         { return prefixRoom + name }
func memberKey(room, user string) string { return prefixMember + room + "\x00" + user }

// storedRoom is the record of a room. Its members, messages and hourlyWrites have records of their own.
type storedRoom struct {
	Settings parley.RoomSettings
	OnCall   string
	Creator  parley.Incarnation
	Created  int64
	Evicted  hourlyEviction
	Told     onCallState `cbor:",omitzero"`
}

// putRoom stores a room's record.
func (st *state) putRoom(name string, r *room) {
	st.setRecord(roomKey(name), encodeRecord(storedRoom{r.settings, r.onCall, r.creator, r.created, r.evicted, r.told}))
}

// roomToLoad returns the room that a record belongs to, and adds it if this is its first record. It
// returns nil if the checkpoint has no mailbox for such a room.
func (c *contents) roomToLoad(name string) *room {
	if c.rooms[name] == nil && c.directory.get(name) != nil && isRoom(name) {
		c.rooms[name] = &room{members: make(map[string]member)}
	}
	return c.rooms[name]
}

// roomRecord loads a room from a checkpoint, and reports whether it is well-formed.
func (c *contents) roomRecord(key, payload string) bool {
	r := c.roomToLoad(strings.TrimPrefix(key, prefixRoom))
	var stored storedRoom
	if r == nil || !decodeRecord(payload, &stored) {
		return false
	}
	r.settings, r.onCall = stored.Settings, stored.OnCall
	r.creator, r.created = stored.Creator, stored.Created
	r.evicted, r.told = stored.Evicted, stored.Told
	c.roomsCreated[r.creator]++
	return len(r.settings.Topic) <= maxTopic && allFit(maxName, r.settings.OnCall, r.onCall)
}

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
		return refusedBadTopic
	case s.EscalationDelay() >= parley.UrgentFor:
		return refusedBadEscalation
	case s.OnCall != "" && foldUserName(&s.OnCall).refused():
		return refusedNoSuchOnCallUser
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

// refuseOnCall says why somebody who is not a member of a room cannot be on call.
func (st *state) refuseOnCall(user string) reply {
	if st.directory.get(user) == nil {
		return refusedNoSuchOnCallUser
	}
	return refusedOnCallNotAMember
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
		return refusedNoSuchIssuer
	case st.limits.DiskFull:
		return refusedDiskFull.withCode(parley.CodeTooManyUsers)
	case uint64(len(st.rooms)) >= quota:
		return refusedTooManyRooms.withValue(quota)
	case len(st.joined[c.By]) >= maxRoomsOfUser:
		return refusedTooManyRoomsJoined.withValue(maxRoomsOfUser)
	case c.Settings.OnCall != "" && c.Settings.OnCall != c.By:
		return st.refuseOnCall(c.Settings.OnCall)
	case st.disabled[c.Settings.OnCall]:
		return refusedOnCallDisabled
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
			return refusedTooManyRoomsCreated.withValue(maxRoomsCreated)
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
		return refusedRoleTooLowForSettings
	case !r.settings.MayManage(role):
		return refuseManaging(role)
	case !r.settings.MaySetTopic(role):
		return refusedRoleTooLowForTopic
	case retentionChanges && role < parley.RoomOwner:
		return refusedRoleTooLow
	case onCall != "" && r.members[onCall].role < parley.RoomMember:
		return st.refuseOnCall(onCall)
	case st.disabled[onCall]:
		return refusedOnCallDisabled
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
	st.unsettle(c.Name)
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
		return refusedRoleTooLow
	}
	return refusedRoleTooLowToManage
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
		return refusedRoleTooLow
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

// hiddenFrom reports whether the room's existence must be concealed from a user, given by folded
// name. all is set for callers who may see every room.
func (r *room) hiddenFrom(user string, all bool) bool {
	return r.settings.Hidden && !all && r.members[user].role < parley.RoomInvited
}

// pageSummaries is the maximum number of room summaries in a result, so that it fits into a frame.
const pageSummaries = 100

func (f *FSM) listRooms(q parley.Rooms) parley.Result {
	if q.Summaries && (q.Limit <= 0 || q.Limit > pageSummaries) {
		q.Limit = pageSummaries
	}
	// If all rooms on a page are hidden, fetch the next page without a limit on the count. Otherwise
	// a small limit could cost one scan for each hidden room.
	for limit := q.Limit; ; limit = 0 {
		r := f.list(parley.Users{Pattern: q.Pattern, After: q.After, Limit: limit}, name.Room, true)
		if len(r.Names) > 0 {
			q.After = r.Names[len(r.Names)-1]
		}
		r.Names = f.visible(q, r.Names)
		if q.Limit > 0 && len(r.Names) > q.Limit {
			r.Names, r.More = r.Names[:q.Limit], true
		}
		if len(r.Names) > 0 || !r.More {
			if q.Summaries {
				r.Rooms = f.summaries(q, r.Names)
			}
			return r
		}
	}
}

// summaries returns the summaries of the named rooms. It skips rooms that were deleted or hidden
// from the user since they were listed.
func (f *FSM) summaries(q parley.Rooms, names []string) (all []parley.RoomSummary) {
	by := name.Key(q.By)
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, room := range names {
		if r := f.st.rooms[name.Key(room)]; r != nil && !r.hiddenFrom(by, q.All) {
			all = append(all, parley.RoomSummary{Name: room, Settings: r.settings, Members: uint32(r.size())})
		}
	}
	return all
}

// visible filters out the names of rooms that are hidden from the requesting user.
func (f *FSM) visible(q parley.Rooms, names []string) []string {
	by := name.Key(q.By)
	f.mu.RLock()
	defer f.mu.RUnlock()
	return slices.DeleteFunc(names, func(room string) bool {
		r := f.st.rooms[name.Key(room)]
		return r != nil && r.hiddenFrom(by, q.All)
	})
}

// maxListedMembers limits the members that ShowRoom returns. For a larger room, the result has the
// requesting user and those in ShowRoom.Also, and then the members with the highest roles.
const maxListedMembers = 1000

func (f *FSM) showRoom(q parley.ShowRoom) parley.Result {
	key, by := name.Key(q.Name), name.Key(q.By)
	f.mu.RLock()
	defer f.mu.RUnlock()
	r := f.st.rooms[key]
	if r == nil || r.hiddenFrom(by, q.All) {
		refusal := parley.Result{Code: parley.CodeNoSuchUser}
		if r != nil && slices.Contains(f.st.removedFrom(key), f.st.displayName(by, by)) {
			refusal.Reason, refusal.Detail = parley.ReasonRemovedFromRoom, "you were removed from this room"
		}
		return refusal
	}
	box := f.st.directory.get(key)
	_, displayName := f.st.directory.names(box)
	out := &parley.Room{Name: displayName, Created: time.Unix(r.created, 0).UTC(), Settings: r.settings}
	out.Messages, out.Bytes = f.st.sizeWithoutEdits(box, int(box.count()))
	result := parley.Result{Room: out, LastEvent: f.st.lastEvent(key)}
	if result.LastEvent == q.Known {
		return result
	}
	out.Members = make([]parley.RoomMembership, 0, len(r.members))
	inside := q.All || r.members[by].role >= parley.RoomMember // outsiders do not see who is invited or banned
	for user, m := range r.members {
		visible := inside || m.role >= parley.RoomMember || user == by
		if visible && (q.Only == parley.RoomNobody || m.role == q.Only) {
			out.Members = append(out.Members, parley.RoomMembership{User: user, Role: m.role})
		}
	}
	for _, user := range f.st.removedFrom(key) {
		if inside || name.Key(user) == by {
			out.Removed = append(out.Removed, user)
		}
	}
	f.mu.RUnlock() // do not block commands while up to 100,000 names are sorted
	byName := func(a, b parley.RoomMembership) int { return strings.Compare(a.User, b.User) }
	if most := maxListedMembers + len(q.Also); len(out.Members) > most {
		named := map[string]bool{by: true}
		for _, user := range q.Also {
			named[name.Key(user)] = true
		}
		rank := func(m parley.RoomMembership) int {
			if named[m.User] {
				return -1
			}
			return int(parley.RoomOwner - m.Role)
		}
		slices.SortFunc(out.Members, func(a, b parley.RoomMembership) int {
			return cmp.Or(rank(a)-rank(b), byName(a, b))
		})
		out.Members = out.Members[:most]
	}
	slices.SortFunc(out.Members, byName)
	f.mu.RLock()
	for i, m := range out.Members {
		if u := f.st.directory.get(m.User); u != nil {
			_, out.Members[i].User = f.st.directory.names(u)
		}
	}
	return result
}
