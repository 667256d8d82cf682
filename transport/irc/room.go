package irc

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

const (
	// largeRoom is the number of members above which joins, parts and role changes are announced
	// only to the users involved.
	largeRoom = 500
	// maxListedMembers is the length at which the cluster and NAMES truncate a list of members.
	maxListedMembers = 1000
)

// room is the roster's view of a room that has clients on this node, or is in use by a command.
type room struct {
	roster *roster
	key    string // the case-folded name

	// State of the presence polls, which roster.mu does not guard.
	pollSoon      atomic.Bool // there was activity, so reset the poll interval
	polling       sync.Once   // starts the background polls
	senderMu      sync.Mutex  // held during checkSender
	senderChecked time.Time   // when checkSender last polled

	// The remaining fields are guarded by roster.mu.
	name     string // the display name; constant after the first poll
	settings parley.RoomSettings
	topicBy  string // who set the topic, or "" if unknown
	topicAt  time.Time
	members  map[string]parley.RoomMembership // by user key; includes invited and banned users
	conns    map[*conn]struct{}
	refs     int              // number of acquireRoom calls not yet released; they keep the room in the roster
	last     parley.MessageID // the last message that a client of this node has sent to the room

	lastEvent parley.MessageID // settings and members are those after this event; 0 before the first poll
	advanced  chan struct{}    // closed when lastEvent changes; nil if nobody waits
}

// acquireRoom returns the named room, adding it to the roster if needed. The caller must release it.
func (ro *roster) acquireRoom(name string) *room {
	e := roomRefsChanged{name: name, delta: 1}
	ro.apply(nil, &e)
	return e.room
}

func (r *room) release() { r.roster.apply(nil, &roomRefsChanged{name: r.key, delta: -1}) }

// roomRefsChanged is the event that adjusts the reference count of a room.
type roomRefsChanged struct {
	name  string
	delta int
	room  *room // the result
}

func (e *roomRefsChanged) applyTo(ro *roster) {
	key := fold(e.name)
	if ro.rooms[key] == nil {
		ro.rooms[key] = &room{
			roster:  ro,
			key:     key,
			name:    e.name,
			members: make(map[string]parley.RoomMembership),
			conns:   make(map[*conn]struct{}),
		}
	}
	e.room = ro.rooms[key]
	e.room.refs += e.delta
	e.room.dropIfUnused()
}

// dropIfUnused removes the room from the roster if it has neither clients nor references.
func (r *room) dropIfUnused() {
	if len(r.conns) == 0 && r.refs == 0 && r.roster.rooms[r.key] == r {
		delete(r.roster.rooms, r.key)
	}
}

func (r *room) add(c *conn) {
	r.conns[c] = struct{}{}
	c.rooms[r.key], c.joinedAfter[r.key] = r, r.last
}

func (r *room) remove(c *conn) {
	delete(r.conns, c)
	delete(c.rooms, r.key)
	delete(c.joinedAfter, r.key)
	r.dropIfUnused()
}

// clientAdmitted is the event that a member's client enters a room.
type clientAdmitted struct {
	room   *room
	conn   *conn
	marker string // the read marker, formatted for MARKREAD
}

func (e clientAdmitted) applyTo(ro *roster) {
	r, c := e.room, e.conn
	if _, in := r.conns[c]; in || c.closed || !isMember(r.members[c.key]) {
		return
	}
	r.add(c)
	r.greet(c, e.marker)
}

// joinRepeated is the event that the acting client has sent a JOIN for a room that it is in.
type joinRepeated struct {
	room   *room
	marker string // as in clientAdmitted
}

func (e joinRepeated) applyTo(ro *roster) {
	if _, in := e.room.conns[ro.actor]; in {
		e.room.greet(ro.actor, e.marker)
	}
}

// greet sends a client its JOIN, the topic, the read marker and the list of members.
func (r *room) greet(c *conn, marker string) {
	ro := r.roster
	c.mail.releaseAll() // the JOIN cannot wait behind other lines, because messages of the room follow
	lines := []line{r.joinLine(c.nick)}
	if r.settings.Topic != "" {
		lines = append(lines, r.topic(c)...)
	}
	if c.has(capReadMarker) {
		lines = append(lines, line{source: ro.server, command: "MARKREAD", params: []string{r.name, marker}})
	}
	if !c.has(capNoNames) {
		lines = append(lines, r.names(c)...)
	}
	if c == ro.actor { // queue the response now, ahead of the lines of the next event
		c.response.lines = append(c.response.lines, lines...)
		lines = c.takeResponse()
	}
	for _, l := range lines {
		c.send(l)
	}
}

// roleChange is a change of a user's role in a room.
type roleChange struct {
	user    string
	role    parley.RoomRole
	by      string // the author; "" for an administrator, or if it is unknown
	kick    bool   // the user has not left voluntarily
	comment string
}

func isMember(m parley.RoomMembership) bool { return m.Role >= parley.RoomMember }

// setRole sets the role of the user with this key, and announces it as JOIN, PART, KICK or MODE.
func (r *room) setRole(key string, e roleChange) {
	was, now := r.members[key], parley.RoomMembership{User: e.user, Role: e.role}
	r.store(key, now)
	if was.Role == now.Role || len(r.conns) == 0 {
		return
	}
	listed := !r.isLarge() && r.roster.isOnline(key)
	mode := func(all bool, signs, param string) {
		r.announceRole(e, all, r.roster.lineBy(e.by, "MODE", r.name, signs, param))
	}
	if was.Role == parley.RoomBanned {
		mode(!r.isLarge(), "-b", now.User+anyHost)
	}
	switch {
	case !isMember(was) && !isMember(now):
	case !isMember(was) && r.roster.isOnline(key):
		r.announceJoin(now)
	case !isMember(was):
		r.pollSoon.Store(true) // the user may be online through another protocol
	case !isMember(now):
		r.announceRole(e, listed, r.partLine(e))
		for c := range r.roster.clientsOf(key) {
			r.remove(c)
		}
	default:
		for _, signs := range statusChanges(was.Role, now.Role) {
			mode(listed, signs, r.roster.nickLocked(now.User))
		}
	}
	if now.Role == parley.RoomBanned {
		mode(!r.isLarge(), "+b", now.User+anyHost)
	}
}

// store sets the role of the user with this key, without announcing it.
func (r *room) store(key string, m parley.RoomMembership) {
	if m.Role == parley.RoomNobody {
		delete(r.members, key)
	} else {
		r.members[key] = m
	}
}

// announceRole sends a line about a role change to the clients of the affected user and of the author,
// or to the whole room if all is true.
func (r *room) announceRole(e roleChange, all bool, l line) {
	user, by := fold(e.user), fold(e.by)
	for c := range r.conns {
		if all || c.key == user || c.key == by {
			r.roster.emit(c, &l)
		}
	}
}

// announce sends a line to all of the room's clients on this node.
func (r *room) announce(l line) {
	for c := range r.conns {
		r.roster.emit(c, &l)
	}
}

// announceJoin announces that a member has joined or come online, with away status and +o or +v.
func (r *room) announceJoin(m parley.RoomMembership) {
	if r.isLarge() {
		return
	}
	r.announce(r.visibleLine(r.joinLine(m.User), m.User))
	if u := r.roster.users[fold(m.User)]; u != nil && u.Away != "" {
		away := r.visibleLine(r.roster.awayLine(u), m.User)
		for c := range r.conns {
			if c.has(capAwayNotify) {
				r.roster.emit(c, &away)
			}
		}
	}
	for _, signs := range statusChanges(parley.RoomMember, m.Role) {
		r.announce(r.roster.lineBy("", "MODE", r.name, signs, r.roster.nickLocked(m.User)))
	}
}

// setSettings stores new settings, and announces the differences as MODE and TOPIC.
func (r *room) setSettings(now parley.RoomSettings, by string) {
	was := r.settings
	if was == now {
		return
	}
	r.settings = now
	added, removed := "", ""
	for sign := range strings.SplitSeq("imst", "") {
		switch was, is := strings.Contains(modesOf(was), sign), strings.Contains(modesOf(now), sign); {
		case !was && is:
			added += sign
		case was && !is:
			removed += sign
		}
	}
	if signs := formatModes(added, removed); signs != "" {
		r.announce(r.roster.lineBy(by, "MODE", r.name, signs))
	}
	if was.Topic != now.Topic {
		r.topicBy, r.topicAt = by, time.Now()
		r.announce(r.roster.lineBy(by, "TOPIC", r.name, now.Topic))
	}
}

// advance records that the room's settings and members are those after the event id.
func (r *room) advance(id parley.MessageID) {
	r.lastEvent = id
	if r.advanced != nil {
		close(r.advanced)
		r.advanced = nil
	}
}

// The rest of this file only reads the roster. Callers hold roster.mu.

// role returns the role of a user, as far as it is known.
func (r *room) role(name string) parley.RoomRole { return r.members[fold(name)].Role }

func (r *room) isLarge() bool { return len(r.members) > largeRoom }

// joinLine returns the JOIN line for a user.
func (r *room) joinLine(name string) line {
	_, realname := r.roster.userInfoLocked(name)
	return line{
		source:   r.roster.maskLocked(name),
		command:  "JOIN",
		params:   []string{r.name},
		realname: realname,
		account:  r.roster.accountLocked(name),
	}
}

// partLine returns the PART or KICK line for a user who is no longer a member.
func (r *room) partLine(e roleChange) line {
	nick := r.roster.nickLocked(e.user)
	switch {
	case e.role == parley.RoomBanned:
		return r.roster.lineBy(e.by, "KICK", r.name, nick, cmp.Or(e.comment, "banned"))
	case e.kick:
		return r.roster.lineBy(e.by, "KICK", r.name, nick, cmp.Or(e.comment, "removed"))
	case e.comment != "":
		return r.roster.lineBy(e.user, "PART", r.name, e.comment)
	}
	return r.roster.lineBy(e.user, "PART", r.name)
}

// listedMembers returns the online members that c may see, sorted by key. Invisible users are listed
// only to clients in the room. Beyond maxListedMembers, only operators and c's own user are added.
func (r *room) listedMembers(c *conn) (members []parley.RoomMembership) {
	_, in := r.conns[c]
	for _, key := range slices.Sorted(maps.Keys(r.members)) {
		m, u := r.members[key], r.roster.users[key]
		fits := len(members) < maxListedMembers || key == c.key || m.Role >= parley.RoomModerator
		if isMember(m) && r.roster.isOnline(key) && fits && (in || u == nil || !u.Hidden) {
			members = append(members, m)
		}
	}
	return members
}

// maxNamesBytes is how many bytes of names go into one RPL_NAMREPLY, leaving room for its prefix.
const maxNamesBytes = 300

// names returns the reply to NAMES.
func (r *room) names(c *conn) (lines []line) {
	sign := "="
	format := r.roster.nickLocked
	if r.settings.Hidden {
		sign = "@"
	}
	if c.has(capUserhostInNames) {
		format = r.roster.maskLocked
	}
	var names []string
	size := 0
	add := func() {
		lines = append(lines, c.numeric(rplNamReply, sign, r.name, strings.Join(names, " ")))
		names, size = names[:0], 0
	}
	for _, m := range r.listedMembers(c) {
		name := prefixOf(m.Role) + format(m.User)
		if size+len(name) > maxNamesBytes {
			add()
		}
		names = append(names, name)
		size += len(name) + 1
	}
	if len(names) > 0 {
		add()
	}
	return append(lines, c.numeric(rplEndOfNames, r.name, "End of /NAMES list"))
}

// topic returns the reply to TOPIC. It names the author only if this node saw the topic being set.
func (r *room) topic(c *conn) []line {
	lines := []line{c.numeric(rplTopic, r.name, r.settings.Topic)}
	if r.topicBy != "" {
		lines = append(lines, c.numeric(rplTopicWhoTime, r.name, r.topicBy, strconv.FormatInt(r.topicAt.Unix(), 10)))
	}
	return lines
}

// canSpeak reports whether a member may send to the room. In a moderated room, that needs +o or +v.
func (r *room) canSpeak(name string) bool { return r.settings.MaySpeak(r.role(name)) }

// visibleLine returns the version of a line about a user that the room may see. If the user cannot
// speak there, any text that the user chose is removed, so that it cannot bypass moderation.
func (r *room) visibleLine(l line, name string) line {
	switch {
	case r.canSpeak(name):
	case l.command == "QUIT":
		reason, _, _ := strings.Cut(l.params[0], ":")
		l.params = []string{reason}
	case l.command == "AWAY" && len(l.params) > 0:
		l.params = []string{"away"}
	case l.command == "SETNAME":
		l.params = []string{name}
	case l.command == "JOIN":
		l.realname = name
	}
	return l
}

// anyHost is appended to a nick to form a mask that matches it on any host.
const anyHost = "!*@*"

// statusOf returns the channel mode that shows a role, and its prefix in lists of members. A user has
// one role, and so never both modes.
func statusOf(role parley.RoomRole) (mode, prefix string) {
	switch {
	case role >= parley.RoomModerator:
		return "o", "@"
	case role == parley.RoomSpeaker:
		return "v", "+"
	}
	return "", ""
}

func prefixOf(role parley.RoomRole) string {
	_, prefix := statusOf(role)
	return prefix
}

// statusChanges returns the mode changes that show a member's new role, such as "+o" and "-v".
func statusChanges(was, now parley.RoomRole) (changes []string) {
	removed, _ := statusOf(was)
	added, _ := statusOf(now)
	if added == removed {
		return nil
	}
	if added != "" {
		changes = append(changes, "+"+added)
	}
	if removed != "" {
		changes = append(changes, "-"+removed)
	}
	return changes
}
