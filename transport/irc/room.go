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

	"github.com/parley-chat/parley"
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

	// Polling state, which roster.mu does not guard.
	orderLock     chan struct{} // held from the start of a command until its event is applied; see lockOrder
	pollSoon      atomic.Bool   // there was activity, so reset the poll interval
	polling       sync.Once     // starts the background polls
	senderMu      sync.Mutex    // held during checkSender
	senderChecked time.Time     // when checkSender last polled

	// The remaining fields are guarded by roster.mu.
	name     string // the display name; constant after the first poll
	settings parley.RoomSettings
	topicBy  string // who set the topic, or "" if unknown
	topicAt  time.Time
	members  map[string]parley.RoomMembership // by user key; includes invited and banned users
	conns    map[*conn]struct{}
	refs     int              // number of acquireRoom calls not yet released; they keep the room in the roster
	last     parley.MessageID // the last message that a client of this node has sent to the room

	// A poll result must not override an event that is newer than its query.
	polledAt        time.Time            // when the last applied poll sent its query; zero before the first
	roleEventAt     map[string]time.Time // by user key: when an event last set the user's role
	settingsEventAt time.Time            // when an event last set the settings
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
			roster:      ro,
			key:         key,
			name:        e.name,
			orderLock:   make(chan struct{}, 1),
			members:     make(map[string]parley.RoomMembership),
			roleEventAt: make(map[string]time.Time),
			conns:       make(map[*conn]struct{}),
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

// clientAdmitted is the event that a member's client enters a room. The client is sent its JOIN, the
// topic, the read marker and the list of members.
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
	lines := []line{r.joinLine(c.nick)}
	if r.settings.Topic != "" {
		lines = append(lines, r.topic(c)...)
	}
	if c.has(capReadMarker) {
		lines = append(lines, line{source: ro.server, command: "MARKREAD", params: []string{r.name, e.marker}})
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

// roleChanged is the event that a user's role in a room has changed.
type roleChanged struct {
	Room, User string
	Role       parley.RoomRole
	By         string // the author of the change, or "" if unknown
	Kick       bool   `json:",omitempty"`
	Reason     string `json:",omitempty"`
}

func (e roleChanged) applyTo(ro *roster) {
	if ro.actor != nil {
		ro.broadcast(peerEvent{Role: &e})
	}
	if r := ro.rooms[fold(e.Room)]; r != nil {
		r.roleEventAt[fold(e.User)] = time.Now()
		r.setRole(fold(e.User), e)
	}
}

func isMember(m parley.RoomMembership) bool { return m.Role >= parley.RoomMember }

// setRole sets the role of the user with this key, and announces it as JOIN, PART, KICK or MODE.
func (r *room) setRole(key string, e roleChanged) {
	was, now := r.members[key], parley.RoomMembership{User: e.User, Role: e.Role}
	if isMember(was) {
		now.User = was.User // keep the display name, not the operator's spelling
	}
	r.members[key] = now
	if now.Role == parley.RoomNobody {
		delete(r.members, key)
	}
	if was.Role == now.Role || len(r.conns) == 0 {
		return
	}
	if r.roster.actor == nil { // a remote change: more may follow, or arrive out of order
		r.pollSoon.Store(true)
	}
	mode := func(signs, param string) {
		r.announceRole(e, !r.isLarge(), r.lineBy(e.By, "MODE", r.name, signs, param))
	}
	if was.Role == parley.RoomBanned {
		mode("-b", was.User+anyHost)
	}
	switch {
	case !isMember(was):
		if isMember(now) && r.roster.isOnline(key) {
			r.announceJoin(now)
		}
	case !isMember(now):
		r.announceRole(e, !r.isLarge() && r.roster.isOnline(key), r.partLine(now.User, e))
		for c := range r.roster.clientsOf(key) {
			r.remove(c)
		}
	case was.Role == parley.RoomMember:
		mode("+o", r.roster.nickLocked(now.User))
	case now.Role == parley.RoomMember:
		mode("-o", r.roster.nickLocked(now.User))
	}
	if now.Role == parley.RoomBanned {
		mode("+b", now.User+anyHost)
	}
}

// announceRole sends a line about a role change to the clients of the affected user and of the author,
// or to the whole room if all is true.
func (r *room) announceRole(e roleChanged, all bool, l line) {
	user, by := fold(e.User), fold(e.By)
	for c := range r.conns {
		if all || c.key == user || c.key == by {
			r.roster.emit(c, l)
		}
	}
}

// announce sends a line to all of the room's clients on this node.
func (r *room) announce(l line) {
	for c := range r.conns {
		r.roster.emit(c, l)
	}
}

// announceJoin announces that a member has joined or come online, with away status and operator mode.
func (r *room) announceJoin(m parley.RoomMembership) {
	if r.isLarge() {
		return
	}
	r.announce(r.visibleLine(r.joinLine(m.User), m.User))
	if u := r.roster.users[fold(m.User)]; u != nil && u.Away != "" {
		for c := range r.conns {
			if c.has(capAwayNotify) {
				r.roster.emit(c, r.visibleLine(r.roster.awayLine(u), m.User))
			}
		}
	}
	if m.Role >= parley.RoomModerator {
		r.announce(r.lineBy("", "MODE", r.name, "+o", r.roster.nickLocked(m.User)))
	}
}

// settingsChanged is the event that a room has new settings.
type settingsChanged struct {
	Room     string
	Settings parley.RoomSettings
	By       string
}

func (e settingsChanged) applyTo(ro *roster) {
	if ro.actor != nil {
		ro.broadcast(peerEvent{Room: &e})
	}
	if r := ro.rooms[fold(e.Room)]; r != nil {
		r.settingsEventAt = time.Now()
		r.setSettings(e.Settings, e.By)
	}
}

// roomFlags maps channel modes to the settings of a room.
var roomFlags = []struct {
	sign  string
	value func(*parley.RoomSettings) *bool
}{
	{"i", func(s *parley.RoomSettings) *bool { return &s.InviteOnly }},
	{"m", func(s *parley.RoomSettings) *bool { return &s.Moderated }},
	{"s", func(s *parley.RoomSettings) *bool { return &s.Hidden }},
}

// setSettings stores new settings, and announces the differences as MODE and TOPIC.
func (r *room) setSettings(now parley.RoomSettings, by string) {
	was := r.settings
	if was == now {
		return
	}
	r.settings = now
	r.pollSoon.Store(true)
	added, removed := "", ""
	for sign := range strings.SplitSeq("imst", "") {
		switch was, is := strings.Contains(modesOf(&was), sign), strings.Contains(modesOf(&now), sign); {
		case !was && is:
			added += sign
		case was && !is:
			removed += sign
		}
	}
	if signs := formatModes(added, removed); signs != "" {
		r.announce(r.lineBy(by, "MODE", r.name, signs))
	}
	if was.Topic != now.Topic {
		r.topicBy, r.topicAt = by, time.Now()
		r.announce(r.lineBy(by, "TOPIC", r.name, now.Topic))
	}
}

// pollResult is the event that carries the cluster's answer to a poll. Its maps are indexed by user key.
type pollResult struct {
	room      *room
	began     time.Time                        // just before the presence query
	queriedAt time.Time                        // just before the ShowRoom query
	requester string                           // key of the user whose rights the poll used
	included  map[string]bool                  // users whom the answer includes even if it is truncated
	needed    map[string]bool                  // users whose roles the requester's command depends on
	found     *parley.Room                     // nil if the room does not exist, or is hidden from the requester
	members   map[string]parley.RoomMembership // found.Members as a map
	removed   map[string]bool                  // users who were removed, as opposed to leaving
	online    map[string]bool                  // members who are online; nil if unknown
}

func (p *pollResult) applyTo(ro *roster) {
	if !p.queriedAt.Before(p.room.polledAt) {
		p.update(p.room)
	} else if len(p.members) >= maxListedMembers {
		p.addNeeded(p.room)
	}
	if p.online != nil {
		ro.updateExternalUsers(p)
	}
}

// addNeeded adds only the needed users from an outdated result. In a large room, the newer poll that
// overtook it may have been truncated before them.
func (p *pollResult) addNeeded(r *room) {
	for key := range p.needed {
		if m, found := p.members[key]; found && r.members[key].Role == parley.RoomNobody && p.isNewer(key) {
			r.setRole(key, roleChanged{User: m.User, Role: m.Role})
		}
	}
}

func (p *pollResult) update(r *room) {
	if p.found != nil {
		if r.polledAt.IsZero() {
			r.name = p.found.Name
		}
		r.polledAt = p.queriedAt
		maps.DeleteFunc(r.roleEventAt, func(_ string, at time.Time) bool { return at.Before(p.queriedAt) })
	}
	// Apply departures first, so that a removed member sees nothing that happened after the removal.
	for key, m := range r.members {
		switch now, found := p.members[key]; {
		case isMember(now) || !p.isNewer(key):
		case found:
			r.setRole(key, roleChanged{User: now.User, Role: now.Role})
		case p.shouldDrop(key, m):
			gone := roleChanged{User: m.User}
			if p.removed[key] {
				gone.Kick, gone.Reason = true, "removed"
			}
			r.setRole(key, gone)
		}
	}
	if p.found != nil && r.settingsEventAt.Before(p.queriedAt) {
		r.setSettings(p.found.Settings, "")
	}
	for key, m := range p.members {
		if m != r.members[key] && p.isNewer(key) {
			r.setRole(key, roleChanged{User: m.User, Role: m.Role})
		}
	}
}

// isNewer reports whether the poll is newer than the last event about the role of the user with this key.
func (p *pollResult) isNewer(key string) bool { return p.room.roleEventAt[key].Before(p.queriedAt) }

// shouldDrop reports whether a user who is missing from the result must be dropped from the room.
func (p *pollResult) shouldDrop(key string, m parley.RoomMembership) bool {
	switch {
	case key == p.requester:
		return true
	case p.found == nil, !isMember(m) && !isMember(p.members[p.requester]): // only members see who is invited or banned
		return false
	case len(p.members) < maxListedMembers || p.included[key]:
		return true
	}
	// The result is truncated. Keep users who are online, and those whom a running command may need,
	// unless too many have piled up.
	r := p.room
	return !r.roster.isOnline(key) && (r.refs == 0 || len(r.members) > 2*len(p.members))
}

// The rest of this file only reads the roster. Callers hold roster.mu.

// role returns the role of a user, as far as it is known.
func (r *room) role(name string) parley.RoomRole { return r.members[fold(name)].Role }

func (r *room) isLarge() bool { return len(r.members) > largeRoom }

// lineBy returns a line of a user, or of the server if the author is "".
func (r *room) lineBy(author, command string, params ...string) line {
	if author == "" {
		return line{source: r.roster.server, command: command, params: params}
	}
	return r.roster.lineOf(author, command, params...)
}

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
func (r *room) partLine(name string, e roleChanged) line {
	switch {
	case e.Kick || e.Role == parley.RoomBanned:
		return r.lineBy(e.By, "KICK", r.name, r.roster.nickLocked(name), cmp.Or(e.Reason, "banned"))
	case e.Reason != "":
		return r.lineBy(name, "PART", r.name, e.Reason)
	}
	return r.lineBy(name, "PART", r.name)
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

// canSpeak reports whether a member may send to the room. In a moderated room, only operators may.
func (r *room) canSpeak(name string) bool {
	return !r.settings.Moderated || r.role(name) >= parley.RoomModerator
}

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

// prefixOf returns the membership prefix for a role: "@" for channel operators.
func prefixOf(role parley.RoomRole) string {
	if role >= parley.RoomModerator {
		return "@"
	}
	return ""
}
