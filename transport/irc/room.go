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
	// quietRoom is the number of members above which only the users concerned are told who joins and leaves.
	quietRoom = 500
	// maxListedMembers is the number of members from which on the cluster and NAMES leave some out.
	maxShown = 1000
)

// room is a room with clients on this node.
type room struct {
	p   *picture
	key string // the folded name

	// These are for look.go.
	turn     chan struct{} // full from a command to its fact, so that facts are in order
	active   atomic.Bool   // the next poll comes soon
	polling  sync.Once
	checking sync.Mutex // held during checkSender
	checked  time.Time  // when that last happened

	// The rest is a part of the picture.
	name     string // it never changes after the first look
	settings parley.RoomSettings
	topicBy  string // who has set the topic; "": unknown
	topicAt  time.Time
	members  map[string]parley.RoomMembership // by folded name; with those who are invited or banned
	asked    time.Time                        // when the last look began; zero: there was none
	told     map[string]time.Time             // facts since then: by folded name, and "" for the settings
	conns    map[*conn]struct{}
	using    int              // goroutines that use the room; it stays in the picture
	last     parley.MessageID // the last message that a client of this node has sent
}

// useRoom returns a room. The caller must call done.
func (p *picture) useRoom(name string) *room {
	f := roomUsed{name: name, by: 1}
	p.apply(nil, &f)
	return f.room
}

func (r *room) done() { r.p.apply(nil, &roomUsed{name: r.key, by: -1}) }

// roomUsed says that a room is used by one goroutine more, or less.
type roomUsed struct {
	name string
	by   int
	room *room // the result
}

func (f *roomUsed) change(p *picture) {
	key := fold(f.name)
	if p.rooms[key] == nil {
		p.rooms[key] = &room{
			p: p, key: key, name: f.name, turn: make(chan struct{}, 1),
			members: make(map[string]parley.RoomMembership), told: make(map[string]time.Time), conns: make(map[*conn]struct{}),
		}
	}
	f.room = p.rooms[key]
	f.room.using += f.by
	f.room.forget()
}

// forget deletes a room that nobody uses.
func (r *room) forget() {
	if len(r.conns) == 0 && r.using == 0 && r.p.rooms[r.key] == r {
		delete(r.p.rooms, r.key)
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
	r.forget()
}

// admitted says that a client of a member is in a room now. It gets the topic and the members.
type admitted struct {
	room   *room
	conn   *conn
	marker string // see MARKREAD
}

func (f admitted) change(p *picture) {
	r, c := f.room, f.conn
	if _, in := r.conns[c]; in || c.left || !isMember(r.members[c.key]) {
		return
	}
	r.add(c)
	lines := []line{r.joining(c.nick)}
	if r.settings.Topic != "" {
		lines = append(lines, r.topic(c)...)
	}
	if c.has(capReadMarker) {
		lines = append(lines, line{source: p.server, command: "MARKREAD", params: []string{r.name, f.marker}})
	}
	if !c.has(capNoNames) {
		lines = append(lines, r.names(c)...)
	}
	if c == p.by { // the answer must be queued before the lines of the next fact
		c.answer.lines = append(c.answer.lines, lines...)
		lines = c.take()
	}
	for _, l := range lines {
		c.send(l)
	}
}

// roleSet says that a user has another role in a room.
type roleSet struct {
	Room, User string
	Role       parley.RoomRole
	By         string // "": unknown
	Kick       bool   `json:",omitempty"`
	Reason     string `json:",omitempty"`
}

func (f roleSet) change(p *picture) {
	if p.by != nil {
		p.tell(event{Role: &f})
	}
	if r := p.rooms[fold(f.Room)]; r != nil {
		r.told[fold(f.User)] = time.Now()
		r.setRole(fold(f.User), f)
	}
}

func isMember(m parley.RoomMembership) bool { return m.Role >= parley.RoomMember }

// setRole changes the role of the user with a folded name, and tells the clients.
func (r *room) setRole(key string, f roleSet) {
	was, now := r.members[key], parley.RoomMembership{User: f.User, Role: f.Role}
	if isMember(was) {
		now.User = was.User // as created, and not as an operator has typed it
	}
	if r.members[key] = now; now.Role == parley.RoomNobody {
		delete(r.members, key)
	}
	if was.Role == now.Role || len(r.conns) == 0 {
		return
	}
	if r.p.by == nil { // more may follow there, or come in the wrong order
		r.active.Store(true)
	}
	mode := func(signs, param string) {
		r.tellAbout(f, !r.isQuiet(), r.lineBy(f.By, "MODE", r.name, signs, param))
	}
	if was.Role == parley.RoomBanned {
		mode("-b", was.User+anyHost)
	}
	switch {
	case !isMember(was):
		if isMember(now) && r.p.isHere(key) {
			r.tellJoined(now)
		}
	case !isMember(now):
		r.tellAbout(f, !r.isQuiet() && r.p.isHere(key), r.parting(now.User, f))
		for c := range r.p.clientsOf(key) {
			r.remove(c)
		}
	case was.Role == parley.RoomMember:
		mode("+o", r.p.nickLocked(now.User))
	case now.Role == parley.RoomMember:
		mode("-o", r.p.nickLocked(now.User))
	}
	if now.Role == parley.RoomBanned {
		mode("+b", now.User+anyHost)
	}
}

// tellAbout gives a line about a role to the clients of the user and of the author, or to all in the room.
func (r *room) tellAbout(f roleSet, all bool, l line) {
	user, by := fold(f.User), fold(f.By)
	for c := range r.conns {
		if all || c.key == user || c.key == by {
			r.p.show(c, l)
		}
	}
}

// tell gives a line to all clients in the room.
func (r *room) tell(l line) {
	for c := range r.conns {
		r.p.show(c, l)
	}
}

// tellJoined tells that a member is in the room, or is here again.
func (r *room) tellJoined(m parley.RoomMembership) {
	if r.isQuiet() {
		return
	}
	r.tell(r.visible(r.joining(m.User), m.User))
	if u := r.p.users[fold(m.User)]; u != nil && u.Away != "" {
		for c := range r.conns {
			if c.has(capAwayNotify) {
				r.p.show(c, r.visible(r.p.awayLine(u), m.User))
			}
		}
	}
	if m.Role >= parley.RoomModerator {
		r.tell(r.lineBy("", "MODE", r.name, "+o", r.p.nickLocked(m.User)))
	}
}

// roomSet says that a room has other settings.
type roomSet struct {
	Room     string
	Settings parley.RoomSettings
	By       string
}

func (f roomSet) change(p *picture) {
	if p.by != nil {
		p.tell(event{Room: &f})
	}
	if r := p.rooms[fold(f.Room)]; r != nil {
		r.told[""] = time.Now()
		r.configure(f.Settings, f.By)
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

// configure changes the settings, and tells the clients.
func (r *room) configure(now parley.RoomSettings, by string) {
	was := r.settings
	if was == now {
		return
	}
	r.settings = now
	r.active.Store(true)
	given, taken := "", ""
	for _, flag := range roomFlags {
		switch was, is := *flag.value(&was), *flag.value(&now); {
		case !was && is:
			given += flag.sign
		case was && !is:
			taken += flag.sign
		}
	}
	if signs := signed(given, taken); signs != "" {
		r.tell(r.lineBy(by, "MODE", r.name, signs))
	}
	if was.Topic != now.Topic {
		r.topicBy, r.topicAt = by, time.Now()
		r.tell(r.lineBy(by, "TOPIC", r.name, now.Topic))
	}
}

// roomSeen is what the cluster has answered to a look at a room.
type roomSeen struct {
	room    *room
	began   time.Time                        // before the question who is here
	asked   time.Time                        // before the question for the rest
	asker   string                           // folded name
	named   map[string]bool                  // by folded name: the users whom the answer does not leave out
	needed  map[string]bool                  // by folded name: the users whose roles a command of the asker needs
	found   *parley.Room                     // nil: the room is deleted, or hidden from the asker
	members map[string]parley.RoomMembership // those of found, by folded name
	removed map[string]bool                  // by folded name: the users who have not left by themselves
	present map[string]bool                  // by folded name: the members with an open client; nil: not known
}

func (f *roomSeen) change(p *picture) {
	if !f.asked.Before(f.room.asked) {
		f.update(f.room)
	} else if len(f.members) >= maxShown {
		f.complete(f.room)
	}
	if f.present != nil {
		p.updateGuests(f)
	}
}

// complete adds the needed users. A later look at a large room has come first, and can have left them out.
func (f *roomSeen) complete(r *room) {
	for key := range f.needed {
		if m, found := f.members[key]; found && r.members[key].Role == parley.RoomNobody && f.isNews(key) {
			r.setRole(key, roleSet{User: m.User, Role: m.Role})
		}
	}
}

func (f *roomSeen) update(r *room) {
	if f.found != nil {
		if r.asked.IsZero() {
			r.name = f.found.Name
		}
		r.asked = f.asked
		maps.DeleteFunc(r.told, func(_ string, at time.Time) bool { return at.Before(f.asked) })
	}
	for key, m := range r.members { // members leave first, so that they hear nothing that came after their removal
		switch now, found := f.members[key]; {
		case isMember(now) || !f.isNews(key):
		case found:
			r.setRole(key, roleSet{User: now.User, Role: now.Role})
		case f.covers(key, m):
			gone := roleSet{User: m.User}
			if f.removed[key] {
				gone.Kick, gone.Reason = true, "removed"
			}
			r.setRole(key, gone)
		}
	}
	if f.found != nil && f.isNews("") {
		r.configure(f.found.Settings, "")
	}
	for key, m := range f.members {
		if m != r.members[key] && f.isNews(key) {
			r.setRole(key, roleSet{User: m.User, Role: m.Role})
		}
	}
}

// isNews returns whether the look knows better than the facts about a key of room.told.
func (f *roomSeen) isNews(key string) bool { return f.room.told[key].Before(f.asked) }

// covers returns whether the picture must forget a user who is not in the answer.
func (f *roomSeen) covers(key string, m parley.RoomMembership) bool {
	switch {
	case key == f.asker:
		return true
	case f.found == nil, !isMember(m) && !isMember(f.members[f.asker]): // only members see who is invited or banned
		return false
	case len(f.members) < maxShown || f.named[key]:
		return true
	}
	// The answer leaves users out. The picture needs those who are here, and those whom a running command concerns.
	r := f.room
	return !r.p.isHere(key) && (r.using == 0 || len(r.members) > 2*len(f.members))
}

// The rest of this file only reads the picture. picture.mu is held.

// role returns the role of a user, as far as it is known.
func (r *room) role(name string) parley.RoomRole { return r.members[fold(name)].Role }

func (r *room) isQuiet() bool { return len(r.members) > quietRoom }

// lineBy returns a line of a user, or of the server if the author is "".
func (r *room) lineBy(author, command string, params ...string) line {
	if author == "" {
		return line{source: r.p.server, command: command, params: params}
	}
	return r.p.lineOf(author, command, params...)
}

// joining returns the line that says that a user has joined.
func (r *room) joining(name string) line {
	_, realname := r.p.personLocked(name)
	return line{source: r.p.maskLocked(name), command: "JOIN", params: []string{r.name}, joined: realname, account: r.p.accountLocked(name)}
}

// parting returns the line that says that a user has left.
func (r *room) parting(name string, f roleSet) line {
	switch {
	case f.Kick || f.Role == parley.RoomBanned:
		return r.lineBy(f.By, "KICK", r.name, r.p.nickLocked(name), cmp.Or(f.Reason, "banned"))
	case f.Reason != "":
		return r.lineBy(name, "PART", r.name, f.Reason)
	}
	return r.lineBy(name, "PART", r.name)
}

// shown returns the members who are here, sorted by name. Only clients in the room see those who are invisible.
// A long list has only the operators and the client's own user after its first maxListedMembers.
func (r *room) shown(c *conn) (members []parley.RoomMembership) {
	_, in := r.conns[c]
	for _, key := range slices.Sorted(maps.Keys(r.members)) {
		m, u := r.members[key], r.p.users[key]
		fits := len(members) < maxShown || key == c.key || m.Role >= parley.RoomModerator
		if isMember(m) && r.p.isHere(key) && fits && (in || u == nil || !u.Hidden) {
			members = append(members, m)
		}
	}
	return members
}

// names returns the members as the answer to NAMES.
func (r *room) names(c *conn) (lines []line) {
	sign, written := "=", r.p.nickLocked
	if r.settings.Hidden {
		sign = "@"
	}
	if c.has(capUserhostInNames) {
		written = r.p.maskLocked
	}
	var names []string
	size := 0
	add := func() {
		lines = append(lines, c.numeric(rplNamReply, sign, r.name, strings.Join(names, " ")))
		names, size = names[:0], 0
	}
	for _, m := range r.shown(c) {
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

// visible returns what the members of the room see of a line about a user. If the user cannot speak
// there, the line has no text of the user.
func (r *room) visible(l line, name string) line {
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
		l.joined = name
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
