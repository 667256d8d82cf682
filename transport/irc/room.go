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
	// largeRoom is the number of members above which only the users concerned are told who joins and leaves.
	largeRoom = 500
	// maxListedMembers is the number of members from which on the cluster and NAMES leave some out.
	maxListedMembers = 1000
)

// room is a room with clients on this node.
type room struct {
	roster *roster
	key    string // the folded name

	// These are for look.go.
	orderLock     chan struct{} // full from a command to its fact, so that facts are in order
	pollSoon      atomic.Bool   // the next poll comes soon
	polling       sync.Once
	senderMu      sync.Mutex // held during checkSender
	senderChecked time.Time  // when that last happened

	// The rest is a part of the picture.
	name        string // it never changes after the first look
	settings    parley.RoomSettings
	topicBy     string // who has set the topic; "": unknown
	topicAt     time.Time
	members     map[string]parley.RoomMembership // by folded name; with those who are invited or banned
	polledAt    time.Time                        // when the last look began; zero: there was none
	roleEventAt map[string]time.Time             // facts since then: by folded name, and "" for the settings
	conns       map[*conn]struct{}
	refs        int              // goroutines that use the room; it stays in the picture
	last        parley.MessageID // the last message that a client of this node has sent
}

// acquireRoom returns a room. The caller must call done.
func (ro *roster) acquireRoom(name string) *room {
	e := roomRefsChanged{name: name, delta: 1}
	ro.apply(nil, &e)
	return e.room
}

func (r *room) release() { r.roster.apply(nil, &roomRefsChanged{name: r.key, delta: -1}) }

// roomRefsChanged says that a room is used by one goroutine more, or less.
type roomRefsChanged struct {
	name  string
	delta int
	room  *room // the result
}

func (e *roomRefsChanged) applyTo(ro *roster) {
	key := fold(e.name)
	if ro.rooms[key] == nil {
		ro.rooms[key] = &room{
			roster: ro, key: key, name: e.name, orderLock: make(chan struct{}, 1),
			members: make(map[string]parley.RoomMembership), roleEventAt: make(map[string]time.Time), conns: make(map[*conn]struct{}),
		}
	}
	e.room = ro.rooms[key]
	e.room.refs += e.delta
	e.room.dropIfUnused()
}

// dropIfUnused deletes a room that nobody uses.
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

// clientAdmitted says that a client of a member is in a room now. It gets the topic and the members.
type clientAdmitted struct {
	room   *room
	conn   *conn
	marker string // see MARKREAD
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
	if c == ro.actor { // the answer must be queued before the lines of the next fact
		c.response.lines = append(c.response.lines, lines...)
		lines = c.takeResponse()
	}
	for _, l := range lines {
		c.send(l)
	}
}

// roleChanged says that a user has another role in a room.
type roleChanged struct {
	Room, User string
	Role       parley.RoomRole
	By         string // "": unknown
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

// setRole changes the role of the user with a folded name, and tells the clients.
func (r *room) setRole(key string, e roleChanged) {
	was, now := r.members[key], parley.RoomMembership{User: e.User, Role: e.Role}
	if isMember(was) {
		now.User = was.User // as created, and not as an operator has typed it
	}
	if r.members[key] = now; now.Role == parley.RoomNobody {
		delete(r.members, key)
	}
	if was.Role == now.Role || len(r.conns) == 0 {
		return
	}
	if r.roster.actor == nil { // more may follow there, or come in the wrong order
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

// announceRole gives a line about a role to the clients of the user and of the author, or to all in the room.
func (r *room) announceRole(e roleChanged, all bool, l line) {
	user, by := fold(e.User), fold(e.By)
	for c := range r.conns {
		if all || c.key == user || c.key == by {
			r.roster.emit(c, l)
		}
	}
}

// announce gives a line to all clients in the room.
func (r *room) announce(l line) {
	for c := range r.conns {
		r.roster.emit(c, l)
	}
}

// announceJoin tells that a member is in the room, or is here again.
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

// settingsChanged says that a room has other settings.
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
		r.roleEventAt[""] = time.Now()
		r.setSettings(e.Settings, e.By)
	}
}

// roomFlags are the settings of a room that are modes.
var roomFlags = []struct {
	sign  string
	value func(*parley.RoomSettings) *bool
}{
	{"i", func(s *parley.RoomSettings) *bool { return &s.InviteOnly }},
	{"m", func(s *parley.RoomSettings) *bool { return &s.Moderated }},
	{"s", func(s *parley.RoomSettings) *bool { return &s.Hidden }},
}

// setSettings changes the settings, and tells the clients.
func (r *room) setSettings(now parley.RoomSettings, by string) {
	was := r.settings
	if was == now {
		return
	}
	r.settings = now
	r.pollSoon.Store(true)
	added, removed := "", ""
	for _, flag := range roomFlags {
		switch was, is := *flag.value(&was), *flag.value(&now); {
		case !was && is:
			added += flag.sign
		case was && !is:
			removed += flag.sign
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

// pollResult is what the cluster has answered to a look at a room.
type pollResult struct {
	room      *room
	began     time.Time                        // before the question who is here
	queriedAt time.Time                        // before the question for the rest
	requester string                           // folded name
	included  map[string]bool                  // by folded name: the users whom the answer does not leave out
	needed    map[string]bool                  // by folded name: the users whose roles a command of the asker needs
	found     *parley.Room                     // nil: the room is deleted, or hidden from the asker
	members   map[string]parley.RoomMembership // those of found, by folded name
	removed   map[string]bool                  // by folded name: the users who have not left by themselves
	online    map[string]bool                  // by folded name: the members with an open client; nil: not known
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

// addNeeded adds the needed users. A later look at a large room has come first, and can have left them out.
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
	for key, m := range r.members { // members leave first, so that they hear nothing that came after their removal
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
	if p.found != nil && p.isNewer("") {
		r.setSettings(p.found.Settings, "")
	}
	for key, m := range p.members {
		if m != r.members[key] && p.isNewer(key) {
			r.setRole(key, roleChanged{User: m.User, Role: m.Role})
		}
	}
}

// isNewer returns whether the look knows better than the facts about a key of room.told.
func (p *pollResult) isNewer(key string) bool { return p.room.roleEventAt[key].Before(p.queriedAt) }

// shouldDrop returns whether the picture must forget a user who is not in the answer.
func (p *pollResult) shouldDrop(key string, m parley.RoomMembership) bool {
	switch {
	case key == p.requester:
		return true
	case p.found == nil, !isMember(m) && !isMember(p.members[p.requester]): // only members see who is invited or banned
		return false
	case len(p.members) < maxListedMembers || p.included[key]:
		return true
	}
	// The answer leaves users out. The picture needs those who are here, and those whom a running command concerns.
	r := p.room
	return !r.roster.isOnline(key) && (r.refs == 0 || len(r.members) > 2*len(p.members))
}

// The rest of this file only reads the picture. picture.mu is held.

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

// joinLine returns the line that says that a user has joined.
func (r *room) joinLine(name string) line {
	_, realname := r.roster.userInfoLocked(name)
	return line{source: r.roster.maskLocked(name), command: "JOIN", params: []string{r.name}, realname: realname, account: r.roster.accountLocked(name)}
}

// partLine returns the line that says that a user has left.
func (r *room) partLine(name string, e roleChanged) line {
	switch {
	case e.Kick || e.Role == parley.RoomBanned:
		return r.lineBy(e.By, "KICK", r.name, r.roster.nickLocked(name), cmp.Or(e.Reason, "banned"))
	case e.Reason != "":
		return r.lineBy(name, "PART", r.name, e.Reason)
	}
	return r.lineBy(name, "PART", r.name)
}

// listedMembers returns the members who are here, sorted by name. Only clients in the room see those who are invisible.
// A long list has only the operators and the client's own user after its first maxListedMembers.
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

// names returns the members as the answer to NAMES.
func (r *room) names(c *conn) (lines []line) {
	sign, written := "=", r.roster.nickLocked
	if r.settings.Hidden {
		sign = "@"
	}
	if c.has(capUserhostInNames) {
		written = r.roster.maskLocked
	}
	var names []string
	size := 0
	add := func() {
		lines = append(lines, c.numeric(rplNamReply, sign, r.name, strings.Join(names, " ")))
		names, size = names[:0], 0
	}
	for _, m := range r.listedMembers(c) {
		name := prefixOf(m.Role) + written(m.User)
		if size+len(name) > 300 {
			add()
		}
		names, size = append(names, name), size+len(name)+1
	}
	if len(names) > 0 {
		add()
	}
	return append(lines, c.numeric(rplEndOfNames, r.name, "End of /NAMES list"))
}

// topic returns the topic, and who has set it, if this node has seen that.
func (r *room) topic(c *conn) []line {
	lines := []line{c.numeric(rplTopic, r.name, r.settings.Topic)}
	if r.topicBy != "" {
		lines = append(lines, c.numeric(rplTopicWhoTime, r.name, r.topicBy, strconv.FormatInt(r.topicAt.Unix(), 10)))
	}
	return lines
}

// canSpeak returns whether a member can speak in the room.
func (r *room) canSpeak(name string) bool {
	return !r.settings.Moderated || r.role(name) >= parley.RoomModerator
}

// visibleLine returns what the members of the room see of a line about a user. If the user cannot speak
// there, the line has no text of the user.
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

// anyHost makes a nick a mask.
const anyHost = "!*@*"

// prefixOf returns the sign before the name of a member.
func prefixOf(role parley.RoomRole) string {
	if role >= parley.RoomModerator {
		return "@"
	}
	return ""
}
