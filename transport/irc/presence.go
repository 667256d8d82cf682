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
	conns           map[*conn]struct{}   // the clients on this node
	nodes           map[string]time.Time // the other nodes that have clients of the user, and when they said so
	offlineSince    time.Time            // since when there is no client; zero: there is one
	lastDM          parley.MessageID     // the last direct message that a client of this node has sent to the user
	lastRoomMessage parley.MessageID     // the last message that a client of this node has sent to a room

	lastActive time.Time // when a client of this node last sent a message
}

// reconnectGrace is how long a user without a client still counts as here, unless the client has said
// that it leaves. When a node dies, its clients connect to another one, and nobody sees a QUIT.
const reconnectGrace = 30 * time.Second

// profile returns what the client says of its user.
func (c *conn) profile() profile {
	return profile{Name: c.nick, Username: c.username, Realname: cmp.Or(c.publicText(c.realname), c.nick), Protected: c.protected, Since: time.Now()}
}

// publicText returns a text of the client that others will see although it is no message, or "" if the
// client cannot send.
func (c *conn) publicText(text string) string {
	if c.readOnly {
		return ""
	}
	return text
}

// clientRegistered says that a client has registered.
type clientRegistered struct{ conn *conn }

func (e clientRegistered) applyTo(ro *roster) {
	c := e.conn
	u := ro.users[c.key]
	if u == nil {
		// The next clients of the user do not change the profile, because the others would have to know.
		u = ro.addUser(c.profile(), nil)
	}
	now := u.profile
	now.Protected = c.protected // another program can have set a password since the previous client
	ro.updateProfile(u, now)
	c.user, u.offlineSince = u, time.Time{}
	c.displayNick.Store(u.nick())
	u.conns[c] = struct{}{}
	if ro.conns++; ro.conns == 1 {
		ro.ticker.Reset(0) // the tick begins to tell the others
	}
	ro.broadcast(peerEvent{Online: &userOnline{profile: u.profile}})
}

// clientClosed says that a client has ended.
type clientClosed struct{ conn *conn }

func (e clientClosed) applyTo(ro *roster) {
	c := e.conn
	c.closed = true
	for _, r := range c.rooms {
		r.remove(c)
	}
	monitorListChanged{conn: c}.applyTo(ro)
	if c.user == nil {
		return
	}
	ro.conns--
	if delete(c.user.conns, c); len(c.user.conns) == 0 {
		ro.broadcast(peerEvent{Offline: &userOffline{Name: c.nick, Reason: c.quitReason}})
		ro.checkOffline(c.user, c.quitReason, time.Now())
	}
}

// userOnline says that another node has a client of a user, who has this profile now.
type userOnline struct {
	profile
	node string
}

func (e userOnline) applyTo(ro *roster) {
	u := ro.users[fold(e.Name)]
	if u == nil {
		u = ro.addUser(e.profile, nil)
	}
	ro.updateProfile(u, e.profile)
	u.nodes[e.node], u.offlineSince = time.Now(), time.Time{}
}

// userOffline says that another node has no client of a user any more.
type userOffline struct {
	Name, Reason string
	node         string
}

func (e userOffline) applyTo(ro *roster) {
	if u := ro.users[fold(e.Name)]; u != nil {
		delete(u.nodes, e.node)
		ro.checkOffline(u, e.Reason, time.Now())
	}
}

// nodeLost says that another node has no clients that this one knows of.
type nodeLost struct {
	node   string
	since  time.Time
	silent bool // false: the node tells all its users now
}

func (e nodeLost) applyTo(ro *roster) {
	if !e.silent {
		delete(ro.silentNodes, e.node)
	}
	for _, u := range ro.users {
		if said, there := u.nodes[e.node]; there && said.Sub(e.since) < 3*heartbeat { // else the node is back just now
			delete(u.nodes, e.node)
			ro.silentNodes[e.node] = e.silent
			ro.checkOffline(u, "", e.since)
		}
	}
}

// heartbeatElapsed says that a heartbeat has passed.
type heartbeatElapsed struct{}

func (heartbeatElapsed) applyTo(ro *roster) {
	for _, u := range ro.users {
		if !u.offlineSince.IsZero() && time.Since(u.offlineSince) >= reconnectGrace {
			ro.removeUser(u, "Connection lost")
		}
	}
	for key, g := range ro.external {
		if time.Since(g.seen) >= externalTTL || len(ro.users) == 0 {
			ro.removeExternalUser(key)
		}
	}
	if len(ro.users) == 0 {
		ro.ticker = nil
	} else {
		ro.ticker.Reset(heartbeat)
	}
}

// addUser adds a user who had no IRC client. The rooms in renamed have got a NICK, and need no JOIN.
func (ro *roster) addUser(who profile, renamed map[*room]parley.RoomRole) *user {
	u := &user{profile: who, conns: make(map[*conn]struct{}), nodes: make(map[string]time.Time), lastActive: time.Now()}
	key := fold(u.Name)
	listed := ro.isOnline(key)
	if listed {
		ro.notifyNeighbours(u.Name, ro.lineOf(u.Name, "CHGHOST", u.Username, hostPrefix+u.Name), capChghost)
		delete(ro.external, key)
	}
	ro.users[key] = u
	ro.peakUsers = max(ro.peakUsers, len(ro.users))
	if !listed {
		ro.announceOnline(key, renamed)
	}
	ro.notifyMonitors(u.Name)
	if ro.ticker == nil {
		ro.ticker = time.AfterFunc(0, ro.onTick)
	}
	return u
}

// announceOnline tells the rooms of a user, by folded name, that the user is here again.
func (ro *roster) announceOnline(key string, except map[*room]parley.RoomRole) {
	for _, r := range ro.rooms {
		if _, told := except[r]; !told && isMember(r.members[key]) {
			r.announceJoin(r.members[key])
		}
	}
}

// checkOffline is called when a node has no client of a user any more. Without a reason, the user may be back soon.
func (ro *roster) checkOffline(u *user, reason string, at time.Time) {
	switch {
	case len(u.conns)+len(u.nodes) > 0:
	case reason != "":
		ro.removeUser(u, reason)
	default:
		u.offlineSince = at
	}
}

// removeUser removes a user. Others see the reason, although a message still reaches the user.
func (ro *roster) removeUser(u *user, reason string) {
	if reason != "" {
		ro.notifyNeighbours(u.Name, ro.lineOf(u.Name, "QUIT", reason), 0)
	}
	delete(ro.users, fold(u.Name))
	ro.departed = append(ro.departed[max(0, len(ro.departed)+1-maxDeparted):], departedUser{u.profile, time.Now()})
	ro.notifyMonitors(u.Name)
}

// departedUser is a user who has left.
type departedUser struct {
	profile
	at time.Time
}

const maxDeparted = 1000 // so many answers WHOWAS knows

// hasJustLeft returns whether an IRC client of a user has ended shortly before a time, or after it. Its watch
// ends a moment later, and must not look like another client. picture.mu is held.
func (ro *roster) hasJustLeft(key string, at time.Time) bool {
	for _, u := range slices.Backward(ro.departed) {
		if at.Sub(u.at) > time.Second {
			break
		}
		if fold(u.Name) == key {
			return true
		}
	}
	return false
}

// externalUser is a user who reads with another program, such as the page. Only looks find guests.
type externalUser struct {
	name    string
	seen    time.Time
	missing time.Time // since when looks do not find the guest; zero: the last one did
}

const (
	externalGrace = 3 * time.Second // a page that loads again, or changes its node, causes no QUIT
	externalTTL   = 5 * time.Minute // if no look says anything about the guest
)

// updateExternalUsers notes which members of a room have an open client.
func (ro *roster) updateExternalUsers(p *pollResult) {
	for key, m := range p.members {
		switch g := ro.external[key]; {
		case ro.users[key] != nil || !isMember(m):
		case g == nil:
			if p.online[key] && !ro.hasJustLeft(key, p.began) {
				ro.external[key] = &externalUser{name: m.User, seen: p.began}
				ro.announceOnline(key, nil)
			}
		case p.online[key]:
			g.seen, g.missing = p.began, time.Time{}
		case len(p.online) >= maxListedMembers: // the answer leaves some out
		case g.missing.IsZero() || p.began.Sub(g.missing) < externalGrace:
			g.missing = cmp.Or(g.missing, p.began)
			p.room.pollSoon.Store(true)
		default:
			ro.removeExternalUser(key)
		}
	}
}

// removeExternalUser removes a guest.
func (ro *roster) removeExternalUser(key string) {
	name := ro.external[key].name
	ro.notifyNeighbours(name, ro.lineOf(name, "QUIT", "Connection closed"), 0)
	delete(ro.external, key)
}

// profileChanged says that a client has changed what others see of its user.
type profileChanged func(*profile)

func (e profileChanged) applyTo(ro *roster) {
	u := ro.actor.user
	now := u.profile
	e(&now)
	ro.updateProfile(u, now)
	ro.broadcast(peerEvent{Online: &userOnline{profile: u.profile}})
}

// updateProfile changes what others see of a user, and tells them.
func (ro *roster) updateProfile(u *user, now profile) {
	old := u.profile
	now.Name, now.Username, now.Since = old.Name, old.Username, old.Since // the same user may have two clients
	if now.nick() != old.nick() {
		ro.notifyNeighboursAndSelf(u, ro.lineOf(u.Name, "NICK", now.nick()), 0)
		for c := range u.conns {
			c.displayNick.Store(now.nick())
		}
	}
	u.profile = now
	if now.Away != old.Away {
		ro.notifyNeighbours(u.Name, ro.awayLine(u), capAwayNotify)
	}
	if now.Realname != old.Realname {
		ro.notifyNeighbours(u.Name, ro.lineOf(u.Name, "SETNAME", now.Realname), capSetname)
	}
	if now.Protected != 0 && old.Protected == 0 {
		ro.notifyNeighboursAndSelf(u, ro.lineOf(u.Name, "ACCOUNT", u.Name), capAccountNotify)
	}
}

// messageSent says that a client has sent a message.
type messageSent struct {
	to string
	id parley.MessageID
}

func (e messageSent) applyTo(ro *roster) {
	from := ro.actor.user
	from.lastActive = time.Now()
	if u := ro.users[fold(e.to)]; u != nil { // first, as in deliver
		u.lastDM = max(u.lastDM, e.id)
	} else if r := ro.rooms[fold(e.to)]; r != nil {
		r.last, from.lastRoomMessage = max(r.last, e.id), max(from.lastRoomMessage, e.id)
	}
}

// monitorListChanged says which users a client waits for. The client hears whether those in report are here.
type monitorListChanged struct {
	conn          *conn
	names, report []string
}

func (e monitorListChanged) applyTo(ro *roster) {
	c := e.conn
	for key := range keysOf(c.monitored) {
		if delete(ro.monitors[key], c); len(ro.monitors[key]) == 0 {
			delete(ro.monitors, key)
		}
	}
	c.monitored = e.names
	for key := range keysOf(c.monitored) {
		if ro.monitors[key] == nil {
			ro.monitors[key] = make(map[*conn]struct{})
		}
		ro.monitors[key][c] = struct{}{}
	}
	for _, name := range e.report {
		ro.emit(c, ro.monitorLine(c, name))
	}
}

// notifyMonitors tells the clients that wait for a user.
func (ro *roster) notifyMonitors(name string) {
	for c := range ro.monitors[fold(name)] {
		c.send(ro.monitorLine(c, name))
	}
}

func (ro *roster) monitorLine(c *conn, name string) line {
	if u := ro.users[fold(name)]; u != nil {
		return c.numeric(rplMonOnline, ro.maskLocked(u.Name))
	}
	return c.numeric(rplMonOffline, name)
}

// neighbours returns the clients that are in a room with a user, and what each sees of a line about the user.
// Nobody is told in large rooms.
func (ro *roster) neighbours(name string, l line) map[*conn]line {
	lines, key := make(map[*conn]line), fold(name)
	for _, r := range ro.rooms {
		if !isMember(r.members[key]) || r.isLarge() {
			continue
		}
		visible, whole := r.visibleLine(l, name), r.canSpeak(name)
		for c := range r.conns {
			if _, ok := lines[c]; !ok || whole {
				lines[c] = visible
			}
		}
	}
	return lines
}

// notifyNeighbours gives a line to the neighbours of a user that have a capability; 0 stands for all. The client
// that has caused the line does not get it.
func (ro *roster) notifyNeighbours(name string, l line, needed capability) {
	lines := ro.neighbours(name, l)
	delete(lines, ro.actor)
	ro.emitEach(lines, needed)
}

// notifyNeighboursAndSelf gives a line to the neighbours of a user, and to all clients of the user.
func (ro *roster) notifyNeighboursAndSelf(u *user, l line, needed capability) {
	lines := ro.neighbours(u.Name, l)
	for c := range u.conns {
		lines[c] = l
	}
	ro.emitEach(lines, needed)
}

func (ro *roster) emitEach(lines map[*conn]line, needed capability) {
	for c, l := range lines {
		if needed == 0 || c.has(needed) {
			ro.emit(c, l)
		}
	}
}
