package irc

import (
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley"
)

// connReplaced is returned by a NICK command to make serve continue the connection with a new conn.
type connReplaced struct{ conn *conn }

func (connReplaced) Error() string { return "the client has another nick" }

// rename runs NICK after registration, for a user without a password. Users cannot be renamed, so the
// client logs in as another user, who joins the same rooms. The old user is left as it is. Other IRC
// clients see an ordinary nick change.
func (c *conn) rename(nick string) error {
	next := newConn(c.g, c.nc)
	next.in, next.out = c.in, c.out
	next.rateLimit = c.rateLimit
	next.memory = c.memory
	next.setContext(c.parent) // not c.ctx, or each nick change would keep the previous context alive
	next.caps.Store(c.caps.Load())
	next.capVersion = c.capVersion
	next.nick, next.username, next.realname = nick, c.username, c.realname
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
		r, err := next.get(parley.History{Of: name, By: next.nick, Limit: 1, AsSent: true}) // tests membership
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
		r, err = c.do(parley.SetRole{Room: name, By: c.nick, User: next.nick, Role: parley.RoomOwner})
		if err == nil && r.Code == parley.CodeOK {
			roles[fold(name)] = parley.RoomOwner
		}
	}
	if _, err := next.loadConversations(); err != nil {
		return quitError(err.Error())
	}
	next.registered, next.key = true, fold(next.nick)
	c.mail.stop()
	c.g.apply(next, clientReplaced{c, roles})
	c.response.lines = append(c.response.lines, next.response.lines...)
	next.response = response{}
	next.mail.start()
	return connReplaced{next}
}

func (c *conn) owns(name string) bool {
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	r := c.rooms[fold(name)]
	return r != nil && r.role(c.nick) == parley.RoomOwner
}

// clientReplaced is the event that the acting conn takes over from old after a nick change.
type clientReplaced struct {
	old   *conn
	roles map[string]parley.RoomRole // the new user's roles, by room key
}

func (e clientReplaced) applyTo(ro *roster) {
	old, next := e.old, ro.actor
	ro.emit(next, ro.lineOf(old.nick, "NICK", next.nick))
	rooms, monitored := maps.Clone(old.rooms), old.monitored
	for _, r := range rooms {
		r.refs++ // keep the room in the roster even if this was its only client
	}
	clientClosed{old}.applyTo(ro)
	nick := nickChanged{Was: old.nick, Now: next.profile(), Roles: e.roles}
	ro.broadcast(peerEvent{Nick: &nick})
	nick.applyTo(ro)
	clientRegistered{next}.applyTo(ro)
	changed := slices.DeleteFunc(slices.Clone(monitored), func(name string) bool {
		return fold(name) != old.key && fold(name) != next.key
	})
	monitorListChanged{next, monitored, changed}.applyTo(ro)
	for _, r := range rooms {
		if role := r.role(next.nick); role < parley.RoomMember {
			ro.emit(next, r.partLine(next.nick, roleChanged{}))
		} else {
			r.add(next)
			if role == parley.RoomMember && r.role(old.nick) > role {
				ro.emit(next, r.lineBy("", "MODE", r.name, "-o", next.nick))
			}
		}
		r.refs--
		r.dropIfUnused()
	}
}

// nickChanged is the event that a client has left the user Was, and is about to register as Now.
type nickChanged struct {
	Was   string
	Now   profile
	Roles map[string]parley.RoomRole // the new user's roles in the rooms that it has joined, by room key
}

func (e nickChanged) applyTo(ro *roster) {
	old, key := ro.users[fold(e.Was)], fold(e.Now.Name)
	roles := make(map[*room]parley.RoomRole)
	for _, r := range ro.rooms {
		if r.role(e.Was) >= parley.RoomMember {
			roles[r] = max(e.Roles[r.key], r.members[key].Role)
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
	}
	for r, role := range roles {
		r.roleEventAt[key] = time.Now()
		r.setRole(key, roleChanged{User: e.Now.Name, Role: role})
	}
}
