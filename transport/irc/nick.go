package irc

import (
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley"
)

// connReplaced ends the work of a conn, and another one goes on with the connection.
type connReplaced struct{ conn *conn }

func (connReplaced) Error() string { return "the client has another nick" }

// rename makes the client another user, who joins the rooms of the client. The old user stays as
// it is, and others see that the nick has changed. It is for users without a password.
func (c *conn) rename(nick string) error {
	next := newConn(c.g, c.nc)
	next.in, next.out, next.rateLimit, next.memory = c.in, c.out, c.rateLimit, c.memory
	next.setContext(c.parent) // not c.ctx, because the contexts of thousands of nicks would stay in memory
	next.caps.Store(c.caps.Load())
	next.capVersion, next.username, next.realname, next.nick = c.capVersion, c.username, c.realname, nick
	ok, err := next.logInByNick()
	for _, l := range next.response.lines {
		l.params[0] = c.nick
		c.reply(l)
	}
	next.response = response{}
	if !ok || err != nil {
		return err
	}
	roles := make(map[string]parley.RoomRole)
	for _, name := range c.roomNames() {
		r, err := next.get(parley.History{Of: name, By: next.nick, Limit: 1, AsSent: true}) // as in joinRoom
		if err == nil && r.Code == parley.CodePermissionDenied {
			r, err = next.do(parley.SetRole{Room: name, By: next.nick, Role: parley.RoomMember})
		}
		if err != nil || r.Code != parley.CodeOK {
			continue
		}
		roles[fold(name)] = parley.RoomMember
		if !c.owns(name) { // only owners can pass their rights on
			continue
		}
		if r, err := c.do(parley.SetRole{Room: name, By: c.nick, User: next.nick, Role: parley.RoomOwner}); err == nil && r.Code == parley.CodeOK {
			roles[fold(name)] = parley.RoomOwner
		}
	}
	if _, err := next.loadConversations(); err != nil {
		return quitError(err.Error())
	}
	next.registered, next.key = true, fold(next.nick)
	c.mail.stop()
	c.g.apply(next, clientReplaced{c, roles})
	c.response.lines, next.response = append(c.response.lines, next.response.lines...), response{}
	next.mail.start()
	return connReplaced{next}
}

func (c *conn) owns(name string) bool {
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	r := c.rooms[fold(name)]
	return r != nil && r.role(c.nick) == parley.RoomOwner
}

// clientReplaced says that a client takes the place of an old one, which had another nick.
type clientReplaced struct {
	old   *conn
	roles map[string]parley.RoomRole // see nickChanged
}

func (e clientReplaced) applyTo(ro *roster) {
	old, next := e.old, ro.actor
	ro.emit(next, ro.lineOf(old.nick, "NICK", next.nick))
	rooms, monitored := maps.Clone(old.rooms), old.monitored
	for _, r := range rooms {
		r.refs++ // the client may be the only one
	}
	clientClosed{old}.applyTo(ro)
	nick := nickChanged{Was: old.nick, Now: next.profile(), Roles: e.roles}
	ro.broadcast(peerEvent{Nick: &nick})
	nick.applyTo(ro)
	clientRegistered{next}.applyTo(ro)
	changed := slices.DeleteFunc(slices.Clone(monitored), func(name string) bool { return fold(name) != old.key && fold(name) != next.key })
	monitorListChanged{next, monitored, changed}.applyTo(ro)
	for _, r := range rooms {
		if role := r.role(next.nick); role < parley.RoomMember {
			ro.emit(next, r.partLine(next.nick, roleChanged{}))
		} else if r.add(next); role == parley.RoomMember && r.role(old.nick) > role {
			ro.emit(next, r.lineBy("", "MODE", r.name, "-o", next.nick))
		}
		r.refs--
		r.dropIfUnused()
	}
}

// nickChanged says that a client has left a user, and is about to enter as another one.
type nickChanged struct {
	Was   string
	Now   profile
	Roles map[string]parley.RoomRole // of the new user in the rooms that it has joined, by folded name
}

func (e nickChanged) applyTo(ro *roster) {
	old, key := ro.users[fold(e.Was)], fold(e.Now.Name)
	roles := make(map[*room]parley.RoomRole)
	for _, r := range ro.rooms {
		if r.role(e.Was) >= parley.RoomMember {
			roles[r] = max(e.Roles[r.key], r.members[key].Role)
		}
	}
	if old != nil && !old.offlineSince.IsZero() && !ro.isOnline(key) { // otherwise both are here, and the new one joins
		ro.notifyNeighbours(old.Name, ro.lineOf(old.Name, "NICK", e.Now.Name), 0)
		ro.removeUser(old, "")
		ro.addUser(e.Now, roles).offlineSince = time.Now() // until the client has entered
		for r := range roles {                             // as the clients see it now
			r.members[key] = parley.RoomMembership{User: e.Now.Name, Role: r.role(e.Was)}
		}
	}
	for r, role := range roles {
		r.roleEventAt[key] = time.Now()
		r.setRole(key, roleChanged{User: e.Now.Name, Role: role})
	}
}
