package fsm

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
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
	pushed   pushed
}

// pushed is how much of a room its new members have pushed out in an hour of the clock. See pushOut.
type pushed struct {
	hour uint64 // since 1970
	part uint64 // of the room, which has wholeRoom
}

const wholeRoom = 1 << 32

// partOfRoom returns n/all as a part of wholeRoom.
func partOfRoom(n, all uint64) uint64 {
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

// closesWithout returns whether a room could stay closed for ever if a user with this role leaves.
func (r *room) closesWithout(role parley.RoomRole) bool {
	lastOwner := role == parley.RoomOwner && r.count[role] == 1
	lastOfAll := role >= parley.RoomMember && r.size()+r.count[parley.RoomInvited] == 1
	return r.settings.InviteOnly && (lastOwner || lastOfAll)
}

type member struct {
	role  parley.RoomRole
	since uint64 // position of the command that made the user a member
	read  uint64 // read marker: a position
}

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
			if n := st.mustDrop(box, r, 0, 0); n > 0 {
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
		if st.made[r.creator]--; st.made[r.creator] <= 0 {
			delete(st.made, r.creator)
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
		if st.made[r.creator] >= maxRoomsCreated {
			return reply{code: parley.CodeTooManyUsers, reason: reasonRoomsMade, value: maxRoomsCreated}
		}
		st.made[r.creator]++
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
	case role == parley.RoomNobody && self && r.closesWithout(was.role):
		role = parley.RoomInvited
	}
	now := member{role, was.since, was.read}
	if was.role < parley.RoomMember {
		now.since, now.read = o.pos, o.pos
	}
	st.putMember(o.name, r, user, now)
	if was.role >= parley.RoomMember && role < parley.RoomMember {
		st.noteDeparture(o.name, user, !self)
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

// speak returns a refusal if a user cannot speak in the room. silent says that the user only
// deletes or confirms a message.
func (r *room) speak(user member, silent bool) reply {
	switch role := user.role; {
	case role < parley.RoomMember:
		return reply{code: parley.CodePermissionDenied, reason: reasonNoMember}
	case r.settings.Moderated && role < parley.RoomModerator && !silent:
		return reply{code: parley.CodePermissionDenied, reason: reasonModerated}
	}
	return reply{}
}

// mustDrop returns how many of the oldest messages a room must drop, so that new ones of this size fit.
// Edits do not count.
func (st *state) mustDrop(box *mailbox, r *room, messages, size uint64) int {
	most := st.limits.MailboxMessages
	if keep := uint64(r.settings.RetentionMessages); keep > 0 {
		most = min(most, keep)
	}
	_, bytes := st.withoutEdits(box, int(box.unread()))
	l := st.links[box.incarnation]
	for n := l.over(box, most-messages); ; n = l.place(box, n-l.editsIn(box, n)) + 1 {
		if _, dropped := st.withoutEdits(box, n); bytes-dropped+size <= st.limits.MailboxBytes {
			return n
		}
	}
}

// pushOut refuses a message if it would push out too much that was said before its sender has joined the room.
// Otherwise, whoever joins could delete what all others have said. drop is how many messages the room must drop.
//
// Members are new until they have heard an hour of what is said. Together they have one counter, because
// somebody can be many members. It counts parts of the room, by messages or by bytes, whatever is more: many
// short messages can be as much as a few long ones.
func (st *state) pushOut(o *op, r *room, box *mailbox, drop int) reply {
	m := st.senderIn(r, o)
	before := st.directory.upTo(box, m.since)
	n := min(drop, before)
	if n == 0 || m.role >= parley.RoomModerator || !st.isNew(box, before) {
		return reply{}
	}
	kept, bytes := st.withoutEdits(box, int(box.unread()))
	lost, lostBytes := st.withoutEdits(box, n)
	part := max(partOfRoom(lost, kept), partOfRoom(lostBytes, bytes))
	hour := uint64(st.now / int64(time.Hour))
	if hour == r.pushed.hour {
		part += r.pushed.part
	}
	quota := o.as.newMemberQuota(kept, kept == uint64(r.settings.RetentionMessages))
	if part > partOfRoom(quota, kept) {
		return reply{code: parley.CodeMailboxFull, reason: reasonNewMember, value: quota}
	}
	r.pushed = pushed{hour, part}
	st.putRoom(o.name, r)
	return reply{}
}

// isNew returns whether a member has heard less than an hour of what is said in a room. before is the number
// of messages from before the member has joined.
func (st *state) isNew(box *mailbox, before int) bool {
	return before == int(box.unread()) || st.message(st.directory.position(box, before), nil).time > st.now-int64(time.Hour)
}

// dropOldest deletes messages of a room, and keeps the position of the last of them. So a
// member that has not seen it learns that something is missing.
func (st *state) dropOldest(box *mailbox, n int) {
	box.mark = st.directory.position(box, n-1)
	st.acknowledge(box, n)
}

// maxRetentionBatch is the maximum number of messages that one command deletes because of their age.
const maxRetentionBatch = 1000

// applyRetention deletes the oldest messages of a room that are older than its settings say.
func (st *state) applyRetention(name string) {
	r, box := st.rooms[name], st.directory.get(name)
	if r == nil || r.settings.RetentionDays == 0 {
		return
	}
	n, oldest := 0, st.now-r.retention()
	for n < min(int(box.unread()), maxRetentionBatch) && st.message(st.directory.position(box, n), nil).time < oldest {
		n++
	}
	if n > 0 {
		st.dropOldest(box, n)
	}
}

// retention returns how long a room keeps its messages, in nanoseconds.
func (r *room) retention() int64 {
	return min(int64(r.settings.RetentionDays), maxRetentionDays) * int64(24*time.Hour)
}

// RoomsPastRetention returns rooms that keep messages for longer than their settings say, at most max.
func (f *FSM) RoomsPastRetention(max int) (names []string) {
	type oldest struct {
		name string
		time int64
		page page
	}
	var rooms []oldest
	answer := f.query(func(st *state) {
		for name, r := range st.rooms {
			if box := st.directory.get(name); r.settings.RetentionDays > 0 && box.unread() > 0 {
				o := oldest{name: name, time: st.now - r.retention(), page: page{limit: 1}}
				o.page.add(st, box, 0, 1, "")
				o.page.copyRecent(st)
				rooms = append(rooms, o)
			}
		}
	}, func(tx *bbolt.Tx) (parley.Result, error) {
		mail := tx.Bucket(bucketMail.name).Cursor()
		for _, o := range rooms {
			m, err := o.page.message(mail, &o.page.items[0])
			if err != nil || len(names) == max {
				return parley.Result{}, err
			}
			if m.time < o.time {
				names = append(names, o.name)
			}
		}
		return parley.Result{}, nil
	})
	if !answer.Code.IsAnswer() {
		return nil
	}
	return names
}

func roomKey(name string) string         { return "r" + name }
func memberKey(room, user string) string { return "m" + room + "\x00" + user }

// putRoom stores the settings of a room.
func (st *state) putRoom(name string, r *room) {
	payload := (&roomOp{settings: r.settings}).appendSettings(nil)
	for _, v := range [...]uint64{uint64(r.creator), r.pushed.hour, r.pushed.part, uint64(r.created)} {
		payload = binary.AppendUvarint(payload, v)
	}
	st.putPlain(roomKey(name), string(payload))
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
	st.putPlain(memberKey(name, user), payload)
}

// leaveRooms removes a deleted user from all rooms. Bans stay.
func (st *state) leaveRooms(user string) {
	for _, name := range slices.Clone(st.joined[user]) {
		st.putMember(name, st.rooms[name], user, member{})
	}
}

// putPlain changes a record of bucketRecords that says nothing about logins.
func (st *state) putPlain(key, payload string) {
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
		known.creator, known.pushed = parley.Incarnation(r.uvarint()), pushed{r.uvarint(), r.uvarint()}
		known.created = int64(r.uvarint())
		c.made[known.creator]++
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

// hiddenFrom returns whether a user, by folded name, must not see that there is the room.
func (r *room) hiddenFrom(user string, all bool) bool {
	return r.settings.Hidden && !all && r.members[user].role < parley.RoomInvited
}

// pageSummaries is how many summaries of rooms fit into a frame.
const pageSummaries = 100

func (f *FSM) listRooms(q parley.Rooms) parley.Result {
	if q.Summaries && (q.Limit <= 0 || q.Limit > pageSummaries) {
		q.Limit = pageSummaries
	}
	// If hidden rooms fill a page, the next one is long: a listing must not take a search for
	// each of them.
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

// summaries describes those of the rooms that the user still sees.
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

// visible removes the rooms that are hidden from a user.
func (f *FSM) visible(q parley.Rooms, names []string) []string {
	by := name.Key(q.By)
	f.mu.RLock()
	defer f.mu.RUnlock()
	return slices.DeleteFunc(names, func(room string) bool {
		r := f.st.rooms[name.Key(room)]
		return r != nil && r.hiddenFrom(by, q.All)
	})
}

// maxListedMembers is the number of members that ShowRoom returns. A page is enough for people. In a
// larger room, it has the user who asks, and then those with the highest roles.
const maxListedMembers = 1000

func (f *FSM) showRoom(q parley.ShowRoom) parley.Result {
	key, by := name.Key(q.Name), name.Key(q.By)
	f.mu.RLock()
	defer f.mu.RUnlock()
	r := f.st.rooms[key]
	if r == nil || r.hiddenFrom(by, q.All) {
		refusal := parley.Result{Code: parley.CodeNoSuchUser}
		if r != nil && slices.Contains(f.st.removedFrom(key), by) {
			refusal.Detail = parley.DetailRemoved
		}
		return refusal
	}
	box := f.st.directory.get(key)
	_, displayName := f.st.directory.names(box)
	out := &parley.Room{Name: displayName, Created: time.Unix(r.created, 0).UTC(), Settings: r.settings}
	out.Messages, out.Bytes = f.st.withoutEdits(box, int(box.unread()))
	out.Members = make([]parley.RoomMembership, 0, len(r.members))
	inside := q.All || r.members[by].role >= parley.RoomMember // others do not see who is invited or banned
	for user, m := range r.members {
		if inside || m.role >= parley.RoomMember || user == by {
			out.Members = append(out.Members, parley.RoomMembership{User: user, Role: m.role})
		}
	}
	for _, user := range f.st.removedFrom(key) {
		if inside || user == by {
			out.Removed = append(out.Removed, f.st.displayName(user, user))
		}
	}
	f.mu.RUnlock() // nobody must wait while 100,000 names are sorted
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
		slices.SortFunc(out.Members, func(a, b parley.RoomMembership) int { return cmp.Or(rank(a)-rank(b), byName(a, b)) })
		out.Members = out.Members[:most]
	}
	slices.SortFunc(out.Members, byName)
	f.mu.RLock()
	for i, m := range out.Members {
		if u := f.st.directory.get(m.User); u != nil {
			_, out.Members[i].User = f.st.directory.names(u)
		}
	}
	return parley.Result{Room: out}
}

// RoomsOf returns the folded names of the rooms that a user is in, and the index of the last entry that was
// applied then.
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
