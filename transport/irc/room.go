package irc

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley"
)

const (
	// quietRoom is the number of members above which nobody is told who joins and leaves.
	quietRoom = 500
	// maxShown is the number of members that a query for a room returns at most.
	maxShown = 1000
	// minPoll and maxPoll are the limits of the time between two refreshes of a room. The time
	// is short after something has happened in the room.
	minPoll, maxPoll = 2 * time.Second, 16 * time.Second
	// pollRate is the maximum number of such refreshes of a node in a second. The time between
	// them is longer if there are many rooms.
	pollRate = 100
)

// room is a room with clients on this node. Its members and settings are those of the last
// refresh. A refresh compares them with the state of the cluster, and tells the clients what has
// changed. Changes that a client of this node makes are seen at once, others after some time.
type room struct {
	g *Gateway

	refreshing sync.Mutex // held during a refresh, and during a command that changes the room
	checked    bool       // quit has the members who were not here at first; refreshing protects it

	// Gateway.mu protects the rest.
	name     string
	settings parley.RoomSettings
	members  []parley.RoomMembership    // sorted by folded name; with those who are invited or banned
	roles    map[string]parley.RoomRole // of the members, by folded name
	known    bool                       // there was a refresh
	topicBy  string                     // who has set the topic; "": unknown
	topicAt  time.Time
	quit     map[string]parley.MessageID // members who are not here, with the last message before their QUIT
	conns    map[*conn]struct{}
	using    int              // goroutines that use the room; it stays in Gateway.rooms
	last     parley.MessageID // the last message that a client of this node has sent
	active   bool             // something has happened since the last poll
	wait     time.Duration    // until the next poll
	timer    *time.Timer      // of the next poll; nil: no client is in the room
	hurried  bool             // a client on another node has changed the room since the last poll
	why      cause            // of that change
}

// cause is the command of a client that changes a room. Its zero value is a change by
// somebody else.
type cause struct {
	conn   *conn  // gets its lines as an answer
	source string // "": the server
	kicked string // who is removed
	reason string
}

// useRoom returns a room. The caller must call done.
func (g *Gateway) useRoom(name string) *room {
	g.mu.Lock()
	defer g.mu.Unlock()
	r := g.rooms[fold(name)]
	if r == nil {
		r = &room{g: g, name: name, conns: make(map[*conn]struct{}), quit: make(map[string]parley.MessageID)}
		g.rooms[fold(name)] = r
	}
	r.using++
	return r
}

func (r *room) done() {
	r.g.mu.Lock()
	defer r.g.mu.Unlock()
	r.using--
	r.forget()
}

// forget deletes a room that nobody uses. Gateway.mu is held.
func (r *room) forget() {
	if len(r.conns) > 0 || r.using > 0 {
		return
	}
	if delete(r.g.rooms, fold(r.name)); r.timer != nil {
		r.timer.Stop()
		r.timer = nil
	}
}

// remove removes a client. Gateway.mu is held.
func (r *room) remove(c *conn) {
	delete(r.conns, c)
	delete(c.rooms, fold(r.name))
	delete(c.joinedAfter, fold(r.name))
	r.forget()
}

// change runs a command that changes the room, and tells all clients what has changed.
func (r *room) change(c *conn, cmd parley.Command, why cause) (parley.Result, error) {
	r.refreshing.Lock()
	defer r.refreshing.Unlock()
	result, err := c.do(cmd)
	if err != nil || result.Code != parley.CodeOK {
		return result, err
	}
	result, err = r.refreshLocked(c, why)
	r.g.mu.Lock()
	defer r.g.mu.Unlock()
	if len(r.members) <= quietRoom {
		r.g.tell(event{Room: r.name, Source: why.source, Kicked: why.kicked, Reason: why.reason})
	}
	return result, err
}

// hurry refreshes the room now, because a client on another node has changed it. Gateway.mu is
// held.
func (r *room) hurry(why cause) {
	switch {
	case r.timer == nil:
	case r.hurried: // two clients at once: the refresh cannot tell who has done what
		r.why = cause{}
	default:
		r.hurried, r.why = true, why
		r.timer.Reset(0)
	}
}

// refresh compares the room with the state of the cluster. The result is that of the query.
func (r *room) refresh(c *conn, why cause) (parley.Result, error) {
	r.refreshing.Lock()
	defer r.refreshing.Unlock()
	return r.refreshLocked(c, why)
}

func (r *room) refreshLocked(c *conn, why cause) (parley.Result, error) {
	result, err := c.get(parley.ShowRoom{Name: r.name, By: c.nick})
	if err != nil {
		return result, err
	}
	here := r.whoIsHere(c, result.Room)
	r.g.mu.Lock()
	defer r.g.mu.Unlock()
	switch {
	case result.Code == parley.CodeOK && result.Room != nil:
		r.addKnown(c, result.Room)
		r.update(result.Room, why)
		r.hideAbsent(here)
	case c.rooms[fold(r.name)] != r: // a stranger sees no hidden room, which says nothing about the members
	case result.Code == parley.CodeNoSuchUser && r.known && !r.settings.Hidden:
		r.update(&parley.Room{Name: r.name, Settings: r.settings}, why) // it was deleted
	case result.Code == parley.CodeNoSuchUser: // it is hidden from this user, who is no member now
		r.expel(c.user, why)
	}
	return result, nil
}

// addKnown adds the invited and banned users from the last refresh if the client is no member. The cluster shows them
// only to members. Without them, the clients in the room would be told that the bans have ended. Gateway.mu is held.
func (r *room) addKnown(c *conn, now *parley.Room) {
	self := fold(c.nick)
	seen := map[string]bool{self: true}
	for _, m := range now.Members {
		key := fold(m.User)
		if key == self && isMember(m) {
			return
		}
		seen[key] = true
	}
	for _, m := range r.members {
		if !isMember(m) && !seen[fold(m.User)] {
			now.Members = append(now.Members, m)
		}
	}
	slices.SortFunc(now.Members, func(a, b parley.RoomMembership) int { return strings.Compare(fold(a.User), fold(b.User)) })
}

// whoIsHere returns the members that have a client of any kind, when it is called for the first
// time. Later, the room knows them from what they do.
func (r *room) whoIsHere(c *conn, now *parley.Room) (names []string) {
	if r.checked || now == nil || len(now.Members) > quietRoom || !slices.ContainsFunc(now.Members, func(m parley.RoomMembership) bool {
		return isMember(m) && fold(m.User) == fold(c.nick)
	}) {
		return nil
	}
	result, err := c.get(parley.Presence{Conversation: r.name, By: c.nick})
	r.checked = err == nil
	return append(result.Names, c.nick)
}

// hideAbsent notes that the other members are not here. Gateway.mu is held.
func (r *room) hideAbsent(here []string) {
	if here == nil {
		return
	}
	present := make(map[string]bool)
	for _, name := range here {
		present[fold(name)] = true
	}
	for _, m := range r.members {
		if key := fold(m.User); isMember(m) && !present[key] && r.g.users[key] == nil {
			r.quit[key] = 0
		}
	}
}

// expel removes all clients of a user. Gateway.mu is held.
func (r *room) expel(u *user, why cause) {
	if u == nil {
		return
	}
	for c := range u.conns {
		if _, in := r.conns[c]; in {
			r.show(c, r.parting(u.Name, why), why)
			r.remove(c)
		}
	}
}

func isMember(m parley.RoomMembership) bool { return m.Role >= parley.RoomMember }

// update replaces what is known of the room, and tells the clients the difference. Gateway.mu
// is held.
func (r *room) update(now *parley.Room, why cause) {
	members, roles, was, known := r.members, r.roles, r.settings, r.known
	r.name, r.settings, r.members, r.known = now.Name, now.Settings, now.Members, true
	r.roles = make(map[string]parley.RoomRole, len(now.Members))
	for _, m := range now.Members {
		r.roles[fold(m.User)] = m.Role
	}
	if !known {
		return
	}
	given, taken := r.tellMembers(members, roles, now.Removed, why)
	for _, flag := range roomFlags {
		switch was, is := flag.value(&was), flag.value(&now.Settings); {
		case !*was && *is:
			given.signs += flag.sign
		case *was && !*is:
			taken.signs += flag.sign
		}
	}
	r.tellModes(given, taken, why)
	if was.Topic != now.Settings.Topic {
		r.topicBy, r.topicAt = why.source, time.Now()
		r.tell(line{source: r.source(why), command: "TOPIC", params: []string{r.name, now.Settings.Topic}}, why)
	}
}

// modes are signs, and the users that some of them are for.
type modes struct{ signs, names string }

func (m *modes) add(sign, user string) {
	m.signs += sign
	m.names += " " + user
}

// tellMembers tells who has joined and who has left. It returns the modes that users were given, and
// those that were taken from them. old and roles are the previous members.
func (r *room) tellMembers(old []parley.RoomMembership, roles map[string]parley.RoomRole, removed []string, why cause) (given, taken modes) {
	complete := len(old) < maxShown && len(r.members) < maxShown
	quiet := !complete || max(len(old), len(r.members)) > quietRoom
	for _, m := range r.members {
		before := roles[fold(m.User)]
		delete(roles, fold(m.User))
		switch {
		case before < parley.RoomMember && isMember(m):
			if !quiet {
				r.tellJoined(m.User, why)
			}
			before = parley.RoomMember
		case before >= parley.RoomMember && !isMember(m):
			gone := why
			if m.Role == parley.RoomBanned { // also if another program has done it
				gone.kicked, gone.reason = m.User, "banned"
			}
			r.part(m.User, quiet, gone)
		}
		switch {
		case before == m.Role || quiet:
		case m.Role >= parley.RoomModerator && before < parley.RoomModerator:
			given.add("o", m.User)
		case m.Role == parley.RoomMember && before > parley.RoomMember:
			taken.add("o", m.User)
		case m.Role == parley.RoomBanned:
			given.add("b", m.User+anyHost)
		case before == parley.RoomBanned:
			taken.add("b", m.User+anyHost)
		}
	}
	if !complete {
		return given, taken
	}
	for _, m := range old {
		switch role, left := roles[fold(m.User)]; {
		case !left:
		case role >= parley.RoomMember && slices.Contains(removed, m.User) && fold(why.kicked) != fold(m.User):
			r.part(m.User, quiet, cause{kicked: m.User, reason: "removed"}) // by another program, or at another node
		case role >= parley.RoomMember:
			r.part(m.User, quiet, why)
		case role == parley.RoomBanned && !quiet:
			taken.add("b", m.User+anyHost)
		}
	}
	return given, taken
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

func (r *room) source(why cause) string {
	if why.source == "" {
		return r.g.server
	}
	return r.g.maskLocked(why.source)
}

// tellModes tells which modes were given and taken.
func (r *room) tellModes(given, taken modes, why cause) {
	signs := signed(given.signs, taken.signs)
	if signs == "" {
		return
	}
	names := strings.Fields(given.names + taken.names)
	r.tell(line{source: r.source(why), command: "MODE", params: append([]string{r.name, signs}, names...)}, why)
}

// joining returns the line that says that a user has joined.
func (r *room) joining(name string) line {
	_, realname := r.g.personLocked(name)
	return line{source: r.g.maskLocked(name), command: "JOIN", params: []string{r.name}, joined: realname, account: r.g.accountLocked(name)}
}

// parting returns the line that says that a user has left.
func (r *room) parting(name string, why cause) line {
	if why.kicked != "" && fold(why.kicked) == fold(name) {
		return line{source: r.source(why), command: "KICK", params: []string{r.name, name, why.reason}}
	}
	l := line{source: r.g.maskLocked(name), command: "PART", params: []string{r.name}}
	if why.reason != "" && fold(why.source) == fold(name) {
		l.params = append(l.params, why.reason)
	}
	return l
}

// part tells that a user has left, and removes the clients of the user.
func (r *room) part(name string, quiet bool, why cause) {
	l := r.parting(name, why)
	if _, absent := r.quit[fold(name)]; !quiet && !absent {
		r.tell(l, why)
	}
	delete(r.quit, fold(name))
	u := r.g.users[fold(name)]
	if u == nil {
		return
	}
	for c := range u.conns {
		if _, in := r.conns[c]; in {
			if quiet {
				r.show(c, l, why)
			}
			r.remove(c)
		}
	}
}

// tell sends a line to all clients in the room. Gateway.mu is held.
func (r *room) tell(l line, why cause) {
	r.active = true
	for c := range r.conns {
		r.show(c, l, why)
	}
}

// show sends a line to one client. The client that has made the change gets it as an answer.
func (r *room) show(c *conn, l line, why cause) {
	if c == why.conn {
		c.reply(l)
	} else {
		c.send(l)
	}
}

// admit adds a client, and tells it the topic and the members. The lines are queued before any
// later change. why.conn is the client itself if it waits for them as an answer.
func (r *room) admit(c *conn, why cause, marker string) {
	r.g.mu.Lock()
	defer r.g.mu.Unlock()
	_, in := r.conns[c]
	if in || c.left || len(r.members) < maxShown && r.role(c.nick) < parley.RoomMember {
		return
	}
	r.conns[c] = struct{}{}
	c.rooms[fold(r.name)] = r
	c.joinedAfter[fold(r.name)] = r.last
	r.show(c, r.joining(c.nick), why)
	if r.settings.Topic != "" {
		for _, l := range r.topic(c) {
			r.show(c, l, why)
		}
	}
	if c.has(capReadMarker) {
		r.show(c, line{source: r.g.server, command: "MARKREAD", params: []string{r.name, marker}}, why)
	}
	if !c.has(capNoNames) {
		for _, l := range r.names(c) {
			r.show(c, l, why)
		}
	}
	if c == why.conn {
		for _, l := range c.take() {
			c.send(l) // which does not wait for the client
		}
	}
	if r.timer == nil {
		r.wait = minPoll
		r.timer = time.AfterFunc(r.wait, r.poll)
	}
}

// topic returns the topic, and who has set it, if this node has seen that. Gateway.mu is held.
func (r *room) topic(c *conn) []line {
	lines := []line{c.numeric(rplTopic, r.name, r.settings.Topic)}
	if r.topicBy != "" {
		lines = append(lines, c.numeric(rplTopicWhoTime, r.name, r.topicBy, strconv.FormatInt(r.topicAt.Unix(), 10)))
	}
	return lines
}

// returned tells that a member who was not here is here again. Gateway.mu is held.
func (r *room) returned(name string) {
	if _, absent := r.quit[fold(name)]; !absent {
		return
	}
	if delete(r.quit, fold(name)); len(r.members) <= quietRoom {
		r.tellJoined(name, cause{})
	}
}

// shown returns the members who are here. Only clients in the room see those who are invisible.
// Gateway.mu is held.
func (r *room) shown(c *conn) (members []parley.RoomMembership) {
	_, in := r.conns[c]
	for _, m := range r.members {
		_, absent := r.quit[fold(m.User)]
		u := r.g.users[fold(m.User)]
		if isMember(m) && !absent && (in || u == nil || !u.Hidden) {
			members = append(members, m)
		}
	}
	return members
}

// names returns the members as the answer to NAMES. Gateway.mu is held.
func (r *room) names(c *conn) (lines []line) {
	var names []string
	size := 0
	add := func() {
		sign := "="
		if r.settings.Hidden {
			sign = "@"
		}
		lines = append(lines, c.numeric(rplNamReply, sign, r.name, strings.Join(names, " ")))
		names, size = nil, 0
	}
	self := false
	show := func(m parley.RoomMembership) {
		name := prefixOf(m.Role) + m.User
		if c.has(capUserhostInNames) {
			name = prefixOf(m.Role) + r.g.maskLocked(m.User)
		}
		if size+len(name) > 300 {
			add()
		}
		names, size = append(names, name), size+len(name)+1
		self = self || fold(m.User) == fold(c.nick)
	}
	for _, m := range r.shown(c) {
		show(m)
	}
	if _, in := r.conns[c]; in && !self { // the room has more members than a query returns
		show(parley.RoomMembership{User: c.nick, Role: parley.RoomMember})
	}
	if len(names) > 0 {
		add()
	}
	return append(lines, c.numeric(rplEndOfNames, r.name, "End of /NAMES list"))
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

// role returns the role of a user, as far as it is known. Gateway.mu is held.
func (r *room) role(name string) parley.RoomRole { return r.roles[fold(name)] }

// poll refreshes the room with the rights of one of its clients.
func (r *room) poll() {
	if r.g.polls.Acquire(context.Background(), 1) != nil {
		return
	}
	defer r.g.polls.Release(1)
	r.g.mu.Lock()
	var c *conn
	for c = range r.conns {
		break
	}
	if c == nil {
		r.g.mu.Unlock()
		return
	}
	r.using++
	why := r.why
	r.active, r.hurried, r.why = false, false, cause{}
	r.g.mu.Unlock()
	defer r.done()
	r.refresh(c, why) //nolint:errcheck // the next poll may succeed
	r.g.mu.Lock()
	defer r.g.mu.Unlock()
	if r.timer != nil {
		if r.wait = min(2*r.wait, maxPoll); r.active {
			r.wait = minPoll
		}
		r.timer.Reset(max(r.wait, time.Duration(len(r.g.rooms))*time.Second/pollRate))
	}
}
