package irc

import (
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// connReplaced is returned by NICK or AUTHENTICATE to make serve continue the connection with a new conn.
type connReplaced struct{ conn *conn }

func (connReplaced) Error() string { return "the client has another nick" }

// rename runs NICK after registration, for a user without a password. Users cannot be renamed, so the
// client logs in as another user, who joins the same rooms. The old user is left as it is. Other IRC
// clients see an ordinary nick change.
func (c *conn) rename(nick string) error {
	next := c.successor(nick)
	ok, err := next.logInByNick()
	for _, l := range next.response.lines {
		l.params[0] = c.nick
		c.reply(l)
	}
	next.response = response{}
	if !ok || err != nil {
		return err
	}
	return c.continueAs(next)
}

// successor returns a conn for the same client under another nick. It has not logged in yet.
func (c *conn) successor(nick string) *conn {
	next := newConn(c.g, c.nc)
	next.in, next.out = c.in, c.out
	next.rateLimit = c.rateLimit
	next.memory = c.memory
	next.setContext(c.parent) // not c.ctx, or each nick change would keep the previous context alive
	next.caps.Store(c.caps.Load())
	next.capVersion, next.isIrssi = c.capVersion, c.isIrssi
	next.nick, next.username, next.realname, next.userModes = nick, c.username, c.realname, c.userModes
	return next
}

// continueAs hands the connection and its rooms over to a successor that has logged in. It returns
// connReplaced, or an error that ends the connection.
func (c *conn) continueAs(next *conn) error {
	joined := make(map[string]parley.MessageID)
	c.mail.collect(func() { // and discard the lines, because the client sees a NICK instead
		for _, name := range c.roomNames() {
			joined[fold(name)] = c.handOver(name, next)
		}
	})
	if _, err := next.loadConversations(); err != nil {
		return quitError(err.Error())
	}
	next.registered, next.key = true, fold(next.nick)
	c.mail.stop()
	c.g.apply(next, clientReplaced{c, joined})
	c.response.lines = append(c.response.lines, next.response.lines...)
	next.response = response{}
	c.finishResponse()           // the NICK comes before anything for the new user
	next.mail.start(next.resync) // neither watch has the changes between the two
	return connReplaced{next}
}

// handOver makes the user of next a member of a room, if the room allows that. It returns when the roster
// has that user's role, with the ID of the room's last event.
func (c *conn) handOver(name string, next *conn) parley.MessageID {
	r := c.g.acquireRoom(name)
	defer r.release()
	result, err := next.get(parley.History{Of: name, By: next.nick, Limit: 1, AsSent: true}) // tests membership
	if err == nil && result.Code == parley.CodePermissionDenied {
		result, err = next.do(parley.SetRole{Room: name, By: next.nick, Role: parley.RoomMember})
	}
	if err == nil && result.Code == parley.CodeOK && c.owns(name) { // only owners can pass their rights on
		result, _ = c.do(parley.SetRole{Room: name, By: c.nick, User: next.nick, Role: parley.RoomOwner})
		c.mail.waitPassed(result.LastEvent, ownChangeDelay)
	}
	result, _ = r.poll(c, pollOptions{users: []string{next.nick}})
	return result.LastEvent
}

func (c *conn) owns(name string) bool {
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	r := c.rooms[fold(name)]
	return r != nil && r.role(c.nick) == parley.RoomOwner
}

// clientReplaced is the event that the acting conn takes over from old after a nick change.
type clientReplaced struct {
	old    *conn
	joined map[string]parley.MessageID // as in nickChanged
}

func (e clientReplaced) applyTo(ro *roster) {
	old, next := e.old, ro.actor
	if ro.isOnline(next.key) { // with another client; this one must not list the nick twice
		next.reply(ro.lineOf(next.nick, "QUIT", "Logged in here"))
	}
	next.reply(ro.lineOf(old.nick, "NICK", next.nick))
	rooms, monitored := maps.Clone(old.rooms), old.monitored
	for _, r := range rooms {
		r.refs++ // keep the room in the roster even if this was its only client
	}
	clientClosed{old}.applyTo(ro)
	nick := nickChanged{Was: old.nick, Now: next.profile(), Joined: e.joined}
	ro.broadcast(peerEvent{Nick: &nick})
	nick.applyTo(ro)
	clientRegistered{next}.applyTo(ro)
	changed := slices.DeleteFunc(slices.Clone(monitored), func(name string) bool {
		return fold(name) != old.key && fold(name) != next.key
	})
	monitorListChanged{next, monitored, changed}.applyTo(ro)
	for _, r := range rooms {
		if role := r.role(next.nick); role < parley.RoomMember {
			next.reply(r.partLine(roleChange{user: next.nick}))
		} else {
			r.add(next)
			for _, signs := range statusChanges(r.role(old.nick), role) {
				next.reply(r.roster.lineBy("", "MODE", r.name, signs, next.nick))
			}
		}
		r.refs--
		r.dropIfUnused()
	}
}

// nickChanged is the event that a client has left the user Was, and is about to register as Now.
type nickChanged struct {
	Was    string
	Now    profile
	Joined map[string]parley.MessageID // by room key: the event after which the new user has its role there
}

func (e nickChanged) applyTo(ro *roster) {
	old, key := ro.users[fold(e.Was)], fold(e.Now.Name)
	roles := make(map[*room]parley.RoomRole)
	for _, r := range ro.rooms {
		if r.role(e.Was) >= parley.RoomMember {
			roles[r] = r.members[key].Role
		}
	}
	// Announce a NICK only if one user goes and the other appears. Otherwise the new one just joins.
	if old != nil && !old.offlineSince.IsZero() && !ro.isOnline(key) {
		ro.notifyNeighbours(old.Name, ro.lineOf(old.Name, "NICK", e.Now.Name), 0)
		ro.removeUser(old, "")
		ro.addUser(e.Now, roles).offlineSince = time.Now() // until the client has registered
		// After a NICK, clients assume that the user has kept the old roles.
		for r := range roles {
			r.members[key] = parley.RoomMembership{User: e.Now.Name, Role: r.role(e.Was)}
		}
		ro.announceIdentity(old.profile, e.Now)
	}
	for r, role := range roles {
		r.setRole(key, roleChange{user: e.Now.Name, role: role})
	}
}

// announceIdentity tells the neighbours of a user what has changed together with the nick: the host, and
// after a login the account.
func (ro *roster) announceIdentity(was, now profile) {
	host := ro.lineOf(now.Name, "CHGHOST", now.Username, hostPrefix+now.Name)
	host.source = now.Name + "!" + was.Username + "@" + hostPrefix + was.Name
	ro.notifyNeighbours(now.Name, host, capChghost)
	if now.Protected != 0 {
		ro.notifyNeighbours(now.Name, ro.lineOf(now.Name, "ACCOUNT", now.Name), capAccountNotify)
	}
}

// awaitRooms waits until the roster has the given events of rooms, by room key. The call of another
// gateway can overtake the log.
func (g *Gateway) awaitRooms(events map[string]parley.MessageID) {
	deadline := time.Now().Add(eventDelay)
	for key, id := range events {
		g.mu.RLock()
		r := g.rooms[key]
		g.mu.RUnlock()
		if r != nil {
			r.await(id, nil, deadline)
		}
	}
}
