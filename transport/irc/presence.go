package irc

import (
	"cmp"
	"slices"
	"time"

	"github.com/parley-chat/parley"
)

// profile is what IRC clients see of a user.
type profile struct {
	Name     string // as created
	Nick     string `json:",omitempty"` // the same name as NICK has written it; "": as created
	Username string // as the user's first client has said
	Realname string
	Since    time.Time
	Away     string `json:",omitempty"` // "": the user is not away
	// Protected is 0 if the user has no password. See parley.Identity.
	Protected parley.MessageID `json:",omitempty"`
	Bot       bool             `json:",omitempty"` // the user says that it is a program
	Hidden    bool             `json:",omitempty"` // WHO shows the user only to who is in the same room
}

func (p *profile) nick() string { return cmp.Or(p.Nick, p.Name) }

// user is a user with an IRC client on some node.
type user struct {
	profile
	conns map[*conn]struct{}   // the clients on this node
	nodes map[string]time.Time // the other nodes that have clients of the user, and when they said so
	gone  time.Time            // since when there is no client; zero: there is one
	last  parley.MessageID     // the last direct message that a client of this node has sent to the user
	said  parley.MessageID     // the last message that a client of this node has sent to a room

	active time.Time // when a client of this node last sent a message
}

// absence is how long a user without a client still counts as here, unless the client has said
// that it leaves. When a node dies, its clients connect to another one, and nobody sees a QUIT.
const absence = 30 * time.Second

// profile returns what the client says of its user.
func (c *conn) profile() profile {
	return profile{Name: c.nick, Username: c.username, Realname: cmp.Or(c.says(c.realname), c.nick), Protected: c.protected, Since: time.Now()}
}

// says returns a text of the client that others will see although it is no message, or "" if the
// client cannot send.
func (c *conn) says(text string) string {
	if c.readOnly {
		return ""
	}
	return text
}

// entered says that a client has registered.
type entered struct{ conn *conn }

func (f entered) change(p *picture) {
	c := f.conn
	u := p.users[c.key]
	if u == nil {
		// The next clients of the user do not change the profile, because the others would have to know.
		u = p.arrive(c.profile(), nil)
	}
	now := u.profile
	now.Protected = c.protected // another program can have set a password since the previous client
	p.update(u, now)
	c.user, u.gone = u, time.Time{}
	c.written.Store(u.nick())
	u.conns[c] = struct{}{}
	if p.conns++; p.conns == 1 {
		p.ticker.Reset(0) // the tick begins to tell the others
	}
	p.tell(event{Here: &userHere{profile: u.profile}})
}

// left says that a client has ended.
type left struct{ conn *conn }

func (f left) change(p *picture) {
	c := f.conn
	c.left = true
	for _, r := range c.rooms {
		r.remove(c)
	}
	monitoring{conn: c}.change(p)
	if c.user == nil {
		return
	}
	p.conns--
	if delete(c.user.conns, c); len(c.user.conns) == 0 {
		p.tell(event{Left: &userLeft{Name: c.nick, Reason: c.goodbye}})
		p.lose(c.user, c.goodbye, time.Now())
	}
}

// userHere says that another node has a client of a user, who has this profile now.
type userHere struct {
	profile
	node string
}

func (f userHere) change(p *picture) {
	u := p.users[fold(f.Name)]
	if u == nil {
		u = p.arrive(f.profile, nil)
	}
	p.update(u, f.profile)
	u.nodes[f.node], u.gone = time.Now(), time.Time{}
}

// userLeft says that another node has no client of a user any more.
type userLeft struct {
	Name, Reason string
	node         string
}

func (f userLeft) change(p *picture) {
	if u := p.users[fold(f.Name)]; u != nil {
		delete(u.nodes, f.node)
		p.lose(u, f.Reason, time.Now())
	}
}

// nodeLost says that another node has no clients that this one knows of.
type nodeLost struct {
	node   string
	since  time.Time
	silent bool // false: the node tells all its users now
}

func (f nodeLost) change(p *picture) {
	if !f.silent {
		delete(p.forgotten, f.node)
	}
	for _, u := range p.users {
		if said, there := u.nodes[f.node]; there && said.Sub(f.since) < 3*heartbeat { // else the node is back just now
			delete(u.nodes, f.node)
			p.forgotten[f.node] = f.silent
			p.lose(u, "", f.since)
		}
	}
}

// timePassed says that a heartbeat has passed.
type timePassed struct{}

func (timePassed) change(p *picture) {
	for _, u := range p.users {
		if !u.gone.IsZero() && time.Since(u.gone) >= absence {
			p.depart(u, "Connection lost")
		}
	}
	for key, g := range p.guests {
		if time.Since(g.seen) >= guestKept || len(p.users) == 0 {
			p.dismiss(key)
		}
	}
	if len(p.users) == 0 {
		p.ticker = nil
	} else {
		p.ticker.Reset(heartbeat)
	}
}

// arrive adds a user who had no IRC client. The rooms in renamed have got a NICK, and need no JOIN.
func (p *picture) arrive(who profile, renamed map[*room]parley.RoomRole) *user {
	u := &user{profile: who, conns: make(map[*conn]struct{}), nodes: make(map[string]time.Time), active: time.Now()}
	key := fold(u.Name)
	listed := p.isHere(key)
	if listed {
		p.tellNeighbours(u.Name, p.lineOf(u.Name, "CHGHOST", u.Username, hostPrefix+u.Name), capChghost)
		delete(p.guests, key)
	}
	p.users[key] = u
	p.mostUsers = max(p.mostUsers, len(p.users))
	if !listed {
		p.tellReturned(key, renamed)
	}
	p.notifyMonitors(u.Name)
	if p.ticker == nil {
		p.ticker = time.AfterFunc(0, p.onTick)
	}
	return u
}

// tellReturned tells the rooms of a user, by folded name, that the user is here again.
func (p *picture) tellReturned(key string, except map[*room]parley.RoomRole) {
	for _, r := range p.rooms {
		if _, told := except[r]; !told && isMember(r.members[key]) {
			r.tellJoined(r.members[key])
		}
	}
}

// lose is called when a node has no client of a user any more. Without a reason, the user may be back soon.
func (p *picture) lose(u *user, reason string, at time.Time) {
	switch {
	case len(u.conns)+len(u.nodes) > 0:
	case reason != "":
		p.depart(u, reason)
	default:
		u.gone = at
	}
}

// depart removes a user. Others see the reason, although a message still reaches the user.
func (p *picture) depart(u *user, reason string) {
	if reason != "" {
		p.tellNeighbours(u.Name, p.lineOf(u.Name, "QUIT", reason), 0)
	}
	delete(p.users, fold(u.Name))
	p.past = append(p.past[max(0, len(p.past)+1-maxPast):], past{u.profile, time.Now()})
	p.notifyMonitors(u.Name)
}

// past is a user who has left.
type past struct {
	profile
	at time.Time
}

const maxPast = 1000 // so many answers WHOWAS knows

// hasJustLeft returns whether an IRC client of a user has ended shortly before a time, or after it. Its watch
// ends a moment later, and must not look like another client. picture.mu is held.
func (p *picture) hasJustLeft(key string, at time.Time) bool {
	for _, u := range slices.Backward(p.past) {
		if at.Sub(u.at) > time.Second {
			break
		}
		if fold(u.Name) == key {
			return true
		}
	}
	return false
}

// guest is a user who reads with another program, such as the page. Only looks find guests.
type guest struct {
	name    string
	seen    time.Time
	missing time.Time // since when looks do not find the guest; zero: the last one did
}

const (
	guestAbsence = 3 * time.Second // a page that loads again, or changes its node, causes no QUIT
	guestKept    = 5 * time.Minute // if no look says anything about the guest
)

// updateGuests notes which members of a room have an open client.
func (p *picture) updateGuests(f *roomSeen) {
	for key, m := range f.members {
		switch g := p.guests[key]; {
		case p.users[key] != nil || !isMember(m):
		case g == nil:
			if f.present[key] && !p.hasJustLeft(key, f.began) {
				p.guests[key] = &guest{name: m.User, seen: f.began}
				p.tellReturned(key, nil)
			}
		case f.present[key]:
			g.seen, g.missing = f.began, time.Time{}
		case len(f.present) >= maxShown: // the answer leaves some out
		case g.missing.IsZero() || f.began.Sub(g.missing) < guestAbsence:
			g.missing = cmp.Or(g.missing, f.began)
			f.room.active.Store(true)
		default:
			p.dismiss(key)
		}
	}
}

// dismiss removes a guest.
func (p *picture) dismiss(key string) {
	name := p.guests[key].name
	p.tellNeighbours(name, p.lineOf(name, "QUIT", "Connection closed"), 0)
	delete(p.guests, key)
}

// profileSet says that a client has changed what others see of its user.
type profileSet func(*profile)

func (f profileSet) change(p *picture) {
	u := p.by.user
	now := u.profile
	f(&now)
	p.update(u, now)
	p.tell(event{Here: &userHere{profile: u.profile}})
}

// update changes what others see of a user, and tells them.
func (p *picture) update(u *user, now profile) {
	old := u.profile
	now.Name, now.Username, now.Since = old.Name, old.Username, old.Since // the same user may have two clients
	if now.nick() != old.nick() {
		p.tellWithSelf(u, p.lineOf(u.Name, "NICK", now.nick()), 0)
		for c := range u.conns {
			c.written.Store(now.nick())
		}
	}
	u.profile = now
	if now.Away != old.Away {
		p.tellNeighbours(u.Name, p.awayLine(u), capAwayNotify)
	}
	if now.Realname != old.Realname {
		p.tellNeighbours(u.Name, p.lineOf(u.Name, "SETNAME", now.Realname), capSetname)
	}
	if now.Protected != 0 && old.Protected == 0 {
		p.tellWithSelf(u, p.lineOf(u.Name, "ACCOUNT", u.Name), capAccountNotify)
	}
}

// spoke says that a client has sent a message.
type spoke struct {
	to string
	id parley.MessageID
}

func (f spoke) change(p *picture) {
	from := p.by.user
	from.active = time.Now()
	if u := p.users[fold(f.to)]; u != nil { // first, as in deliver
		u.last = max(u.last, f.id)
	} else if r := p.rooms[fold(f.to)]; r != nil {
		r.last, from.said = max(r.last, f.id), max(from.said, f.id)
	}
}

// monitoring says which users a client waits for. The client hears whether those in report are here.
type monitoring struct {
	conn          *conn
	names, report []string
}

func (f monitoring) change(p *picture) {
	c := f.conn
	for key := range keysOf(c.monitored) {
		if delete(p.monitors[key], c); len(p.monitors[key]) == 0 {
			delete(p.monitors, key)
		}
	}
	c.monitored = f.names
	for key := range keysOf(c.monitored) {
		if p.monitors[key] == nil {
			p.monitors[key] = make(map[*conn]struct{})
		}
		p.monitors[key][c] = struct{}{}
	}
	for _, name := range f.report {
		p.show(c, p.monitorLine(c, name))
	}
}

// notifyMonitors tells the clients that wait for a user.
func (p *picture) notifyMonitors(name string) {
	for c := range p.monitors[fold(name)] {
		c.send(p.monitorLine(c, name))
	}
}

func (p *picture) monitorLine(c *conn, name string) line {
	if u := p.users[fold(name)]; u != nil {
		return c.numeric(rplMonOnline, p.maskLocked(u.Name))
	}
	return c.numeric(rplMonOffline, name)
}

// neighbours returns the clients that are in a room with a user, and what each sees of a line about the user.
// Nobody is told in large rooms.
func (p *picture) neighbours(name string, l line) map[*conn]line {
	lines, key := make(map[*conn]line), fold(name)
	for _, r := range p.rooms {
		if !isMember(r.members[key]) || r.isQuiet() {
			continue
		}
		visible, whole := r.visible(l, name), r.canSpeak(name)
		for c := range r.conns {
			if _, ok := lines[c]; !ok || whole {
				lines[c] = visible
			}
		}
	}
	return lines
}

// tellNeighbours gives a line to the neighbours of a user that have a capability; 0 stands for all. The client
// that has caused the line does not get it.
func (p *picture) tellNeighbours(name string, l line, needed capability) {
	lines := p.neighbours(name, l)
	delete(lines, p.by)
	p.showEach(lines, needed)
}

// tellWithSelf gives a line to the neighbours of a user, and to all clients of the user.
func (p *picture) tellWithSelf(u *user, l line, needed capability) {
	lines := p.neighbours(u.Name, l)
	for c := range u.conns {
		lines[c] = l
	}
	p.showEach(lines, needed)
}

func (p *picture) showEach(lines map[*conn]line, needed capability) {
	for c, l := range lines {
		if needed == 0 || c.has(needed) {
			p.show(c, l)
		}
	}
}
