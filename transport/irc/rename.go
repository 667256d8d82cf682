package irc

import (
	"slices"

	"github.com/parley-chat/parley"
)

// renamed ends the work of a conn, and another one goes on with the connection.
type renamed struct{ conn *conn }

func (renamed) Error() string { return "the client has another nick" }

// rename makes the client another user, who joins the rooms of the client. The old user stays as
// it is, and others see that the nick has changed. It is for users without a password.
func (c *conn) rename(nick string) error {
	next := newConn(c.g, c.nc)
	next.in, next.out, next.flood, next.memory = c.in, c.out, c.flood, c.memory
	next.setContext(c.parent) // not c.ctx, because the contexts of thousands of nicks would stay in memory
	next.caps.Store(c.caps.Load())
	next.capVersion, next.username, next.realname, next.nick = c.capVersion, c.username, c.realname, nick
	ok, err := next.enter()
	for _, l := range next.answer.lines {
		l.params[0] = c.nick
		c.reply(l)
	}
	next.answer = answer{}
	if !ok || err != nil {
		return err
	}
	var joined []string
	for _, name := range c.roomNames() {
		r, err := next.get(parley.History{Of: name, By: next.nick, Limit: 1, AsSent: true}) // as in joinRoom
		if err == nil && r.Code == parley.CodePermissionDenied {
			r, err = next.do(parley.SetRole{Room: name, By: next.nick, Role: parley.RoomMember})
		}
		if err != nil || r.Code != parley.CodeOK {
			continue
		}
		joined = append(joined, name)
		if c.owns(name) { // only owners can pass their rights on
			c.do(parley.SetRole{Room: name, By: c.nick, User: next.nick, Role: parley.RoomOwner}) //nolint:errcheck // then the new user is a member
		}
	}
	if _, err := next.conversations(); err != nil {
		return quit(err.Error())
	}
	next.registered = true
	c.mail.stop()
	c.g.replace(c, next, joined)
	next.mail.start()
	return renamed{next}
}

func (c *conn) owns(name string) bool {
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	r := c.rooms[fold(name)]
	return r != nil && r.role(c.nick) == parley.RoomOwner
}

// replace puts a client in the place of another one, which had another nick.
func (g *Gateway) replace(c, next *conn, joined []string) {
	g.mu.Lock()
	c.reply(g.lineOf(c.nick, "NICK", next.nick))
	g.changeNick(c.user, next.nick, c)
	now := next.profile()
	g.tell(event{User: &now, Was: c.nick})
	for key, r := range c.rooms {
		if slices.Contains(joined, r.name) {
			r.conns[next] = struct{}{}
			next.rooms[key], next.joinedAfter[key] = r, r.last
		} else {
			c.reply(r.parting(next.nick, cause{})) // the client would still show the room
		}
	}
	next.monitored, c.monitored = c.monitored, nil
	for _, name := range next.monitored {
		delete(g.monitors[fold(name)], c)
		g.monitors[fold(name)][next] = struct{}{}
	}
	g.mu.Unlock()
	g.leave(c)
	g.enter(next)
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(c.user.conns) > 0 { // other clients of the old user, who is still here
		g.tellUser(c.user)
	} else if len(c.user.nodes) == 0 {
		g.depart(c.user, "")
	}
}
