package irc

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// profile is what IRC clients see of a user.
type profile struct {
	Name     string // the display name
	Nick     string `json:",omitempty"` // another spelling of Name, chosen with NICK; "" if there is none
	Username string // from the USER command of the user's first client
	Realname string
	Since    time.Time
	Away     string `json:",omitempty"` // the away message; "" if the user is not away
	// Protected tells since when the user has a password, and is 0 without one. See [parley.Identity].
	Protected parley.MessageID `json:",omitempty"`
	Bot       bool             `json:",omitempty"` // user mode +B
	Hidden    bool             `json:",omitempty"` // user mode +i: WHO lists the user only to those who share a room
}

func (p *profile) nick() string { return cmp.Or(p.Nick, p.Name) }

// user is a user with an IRC client on some node.
type user struct {
	profile
	conns           map[*conn]struct{}   // the clients on this node
	nodes           map[string]time.Time // the other nodes with clients of the user, and when each last reported that
	offlineSince    time.Time            // when the last client was lost; zero while there is one
	lastDM          parley.MessageID     // the last direct message that a client of this node has sent to the user
	lastRoomMessage parley.MessageID     // the user's last message to a room through this node

	lastActive time.Time // when the user last sent a message through this node
}

// reconnectGrace is how long a user whose last client vanished still counts as online. When a node
// dies, its clients have this long to reconnect to another one before anybody sees a QUIT.
const reconnectGrace = 30 * time.Second

// profile returns the user's profile as this client has given it.
func (c *conn) profile() profile {
	return profile{
		Name:      c.nick,
		Username:  c.username,
		Realname:  cmp.Or(c.publicText(c.realname), c.nick),
		Protected: c.protected,
		Since:     time.Now(),
		Bot:       strings.Contains(c.userModes, "B"),
		Hidden:    strings.Contains(c.userModes, "i"),
	}
}

// publicText filters text that others see outside of messages, such as a real name or a QUIT reason.
// It returns "" for a read-only client, which must not be able to publish anything.
func (c *conn) publicText(text string) string {
	if c.readOnly {
		return ""
	}
	return text
}

// clientRegistered is the event that a local client has completed its registration.
type clientRegistered struct{ conn *conn }

func (e clientRegistered) applyTo(ro *roster) {
	c := e.conn
	u := ro.users[c.key]
	if u == nil {
		// Only the first client sets the profile. Changing it for each later one would have to be
		// announced to everybody.
		u = ro.addUser(c.profile(), nil)
	}
	now := u.profile
	now.Protected = c.protected // a password may have been set through another protocol in the meantime
	ro.updateProfile(u, now)
	c.user, u.offlineSince = u, time.Time{}
	c.displayNick.Store(u.nick())
	u.conns[c] = struct{}{}
	ro.conns++
	if ro.conns == 1 {
		ro.ticker.Reset(0) // start the heartbeats to the other nodes now
	}
	ro.broadcast(peerEvent{Online: &userOnline{profile: u.profile}})
}

// clientClosed is the event that a local client's connection has ended.
type clientClosed struct{ conn *conn }

func (e clientClosed) applyTo(ro *roster) {
	c := e.conn
	c.closed = true
	c.mail.releaseAll()
	for _, r := range c.rooms {
		r.remove(c)
	}
	monitorListChanged{conn: c}.applyTo(ro)
	if c.user == nil {
		return
	}
	ro.conns--
	delete(c.user.conns, c)
	if len(c.user.conns) == 0 {
		ro.broadcast(peerEvent{Offline: &userOffline{Name: c.nick, Reason: c.quitReason}})
		ro.checkOffline(c.user, c.quitReason, time.Now())
	}
}

// userOnline is the event that a user with this profile has a client on another node.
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

// userOffline is the event that a user's last client on another node has gone.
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

// nodeLost is the event that the list of users on another node is no longer valid.
type nodeLost struct {
	node   string
	since  time.Time
	silent bool // the node's heartbeats have stopped; if false, it is sending a full resync
}

func (e nodeLost) applyTo(ro *roster) {
	if !e.silent {
		delete(ro.silentNodes, e.node)
	}
	for _, u := range ro.users {
		// A much later report means that the node has just come back.
		if reported, ok := u.nodes[e.node]; ok && reported.Sub(e.since) < 3*heartbeat {
			delete(u.nodes, e.node)
			ro.silentNodes[e.node] = e.silent
			ro.checkOffline(u, "", e.since)
		}
	}
}

// heartbeatElapsed is the periodic event that expires users who have not come back.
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

// addUser adds a user who had no IRC client, and announces the user's JOIN. The rooms in renamed are
// skipped, because they have seen a NICK instead.
func (ro *roster) addUser(who profile, renamed map[*room]parley.RoomRole) *user {
	u := &user{
		profile:    who,
		conns:      make(map[*conn]struct{}),
		nodes:      make(map[string]time.Time),
		lastActive: time.Now(),
	}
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

// announceOnline sends a JOIN to the rooms of a user who has come online, except the given ones.
func (ro *roster) announceOnline(key string, except map[*room]parley.RoomRole) {
	for _, r := range ro.rooms {
		if _, told := except[r]; !told && isMember(r.members[key]) {
			r.announceJoin(r.members[key])
		}
	}
}

// checkOffline is called when a user's last client on some node has gone. If no client is left
// anywhere, it removes the user at once if there is a QUIT reason, and else starts the reconnectGrace.
func (ro *roster) checkOffline(u *user, reason string, at time.Time) {
	switch {
	case len(u.conns)+len(u.nodes) > 0:
	case reason != "":
		ro.removeUser(u, reason)
	default:
		u.offlineSince = at
	}
}

// removeUser removes a user from the roster, and announces a QUIT unless reason is empty. The user
// stays a member of all rooms, and can still be sent messages.
func (ro *roster) removeUser(u *user, reason string) {
	if reason != "" {
		ro.notifyNeighbours(u.Name, ro.lineOf(u.Name, "QUIT", reason), 0)
	}
	delete(ro.users, fold(u.Name))
	ro.departed = append(ro.departed[max(0, len(ro.departed)+1-maxDeparted):], departedUser{u.profile, time.Now()})
	ro.notifyMonitors(u.Name)
}

// departedUser is a user who has gone offline, as WHOWAS reports it.
type departedUser struct {
	profile
	at time.Time
}

const maxDeparted = 1000 // entries kept for WHOWAS

// hasJustLeft reports whether a user left IRC no more than a second before at, or later. The user's
// watch ends a moment after that, and must not be mistaken for another client. The caller holds mu.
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

// externalUser is a user who is online without IRC, for example in the web client. Only polls
// discover such users.
type externalUser struct {
	name    string
	seen    time.Time
	missing time.Time // when polls stopped finding the user; zero if the last one did
}

const (
	externalGrace = 3 * time.Second // no QUIT for a web client that reloads, or moves to another node
	externalTTL   = 5 * time.Minute // how long an external user stays listed if no poll confirms it
)

// presencePolled is the event that these members of a room were found online. It adds and removes
// external users.
type presencePolled struct {
	room   *room
	began  time.Time       // just before the query
	online map[string]bool // by user key
}

func (p *presencePolled) applyTo(ro *roster) {
	for key, m := range p.room.members {
		switch g := ro.external[key]; {
		case ro.users[key] != nil || !isMember(m):
		case g == nil:
			if p.online[key] && !ro.hasJustLeft(key, p.began) {
				ro.external[key] = &externalUser{name: m.User, seen: p.began}
				ro.announceOnline(key, nil)
				ro.notifyMonitors(m.User)
			}
		case p.online[key]:
			g.seen, g.missing = p.began, time.Time{}
		case len(p.online) >= maxListedMembers: // the list is truncated, so absence proves nothing
		case g.missing.IsZero() || p.began.Sub(g.missing) < externalGrace:
			g.missing = cmp.Or(g.missing, p.began)
			p.room.pollSoon.Store(true)
		default:
			ro.removeExternalUser(key)
		}
	}
}

// removeExternalUser removes an external user, and announces a QUIT.
func (ro *roster) removeExternalUser(key string) {
	name := ro.external[key].name
	ro.notifyNeighbours(name, ro.lineOf(name, "QUIT", "Connection closed"), 0)
	delete(ro.external, key)
	ro.notifyMonitors(name)
}

// profileChanged is the event that the acting client edits its user's profile with this function.
type profileChanged func(*profile)

func (e profileChanged) applyTo(ro *roster) {
	u := ro.actor.user
	now := u.profile
	e(&now)
	ro.updateProfile(u, now)
	ro.broadcast(peerEvent{Online: &userOnline{profile: u.profile}})
}

// updateProfile replaces a user's profile, and announces the differences.
func (ro *roster) updateProfile(u *user, now profile) {
	old := u.profile
	now.Name, now.Username, now.Since = old.Name, old.Username, old.Since // a second client does not change these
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

// messageSent is the event that the acting client has sent a message.
type messageSent struct {
	to string
	id parley.MessageID
}

func (e messageSent) applyTo(ro *roster) {
	from := ro.actor.user
	from.lastActive = time.Now()
	if u := ro.users[fold(e.to)]; u != nil { // users first, because a queried room can have any name
		u.lastDM = max(u.lastDM, e.id)
	} else if r := ro.rooms[fold(e.to)]; r != nil {
		r.last, from.lastRoomMessage = max(r.last, e.id), max(from.lastRoomMessage, e.id)
	}
}

// monitorListChanged is the event that a client's MONITOR list is now names. The client is told the
// current status of the nicks in report.
type monitorListChanged struct {
	conn          *conn
	names, report []string
}

func (e monitorListChanged) applyTo(ro *roster) {
	c := e.conn
	for key := range keysOf(c.monitored) {
		delete(ro.monitors[key], c)
		if len(ro.monitors[key]) == 0 {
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
		ro.emit(c, new(ro.monitorLine(c, name)))
	}
}

// notifyMonitors sends a user's online status to the clients that MONITOR the user.
func (ro *roster) notifyMonitors(name string) {
	for c := range ro.monitors[fold(name)] {
		c.mail.sendInOrder(new(ro.monitorLine(c, name)), nil)
	}
}

func (ro *roster) monitorLine(c *conn, name string) line {
	if u := ro.users[fold(name)]; u != nil {
		return c.numeric(rplMonOnline, ro.maskLocked(u.Name))
	}
	if u := ro.external[fold(name)]; u != nil {
		return c.numeric(rplMonOnline, ro.maskLocked(u.name))
	}
	return c.numeric(rplMonOffline, name)
}

// neighbours returns the local clients that share a room with a user, each with the version of l that
// it may see. Large rooms do not count.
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

// notifyNeighbours sends l to the clients that share a room with a user and have the needed
// capability, or to all of them if needed is 0. The acting client is skipped.
func (ro *roster) notifyNeighbours(name string, l line, needed capability) {
	lines := ro.neighbours(name, l)
	delete(lines, ro.actor)
	ro.emitEach(lines, needed)
}

// notifyNeighboursAndSelf is like notifyNeighbours, but includes all of the user's own clients.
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
			ro.emit(c, &l)
		}
	}
}
