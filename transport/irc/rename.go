package irc

import (
	"maps"
	"slices"
	"time"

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
	if _, err := next.conversations(); err != nil {
		return quit(err.Error())
	}
	next.registered, next.key = true, fold(next.nick)
	c.mail.stop()
	c.g.apply(next, replaced{c, roles})
	c.answer.lines, next.answer = append(c.answer.lines, next.answer.lines...), answer{}
	next.mail.start()
	return renamed{next}
}

func (c *conn) owns(name string) bool {
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	r := c.rooms[fold(name)]
	return r != nil && r.role(c.nick) == parley.RoomOwner
}

// replaced says that a client takes the place of an old one, which had another nick.
type replaced struct {
	old   *conn
	roles map[string]parley.RoomRole // see nickSet
}

func (f replaced) change(p *picture) {
	old, next := f.old, p.by
	p.show(next, p.lineOf(old.nick, "NICK", next.nick))
	rooms, monitored := maps.Clone(old.rooms), old.monitored
	for _, r := range rooms {
		r.using++ // the client may be the only one
	}
	left{old}.change(p)
	nick := nickSet{Was: old.nick, Now: next.profile(), Roles: f.roles}
	p.tell(event{Nick: &nick})
	nick.change(p)
	entered{next}.change(p)
	changed := slices.DeleteFunc(slices.Clone(monitored), func(name string) bool { return fold(name) != old.key && fold(name) != next.key })
	monitoring{next, monitored, changed}.change(p)
	for _, r := range rooms {
		if role := r.role(next.nick); role < parley.RoomMember {
			p.show(next, r.parting(next.nick, roleSet{}))
		} else if r.add(next); role == parley.RoomMember && r.role(old.nick) > role {
			p.show(next, r.lineBy("", "MODE", r.name, "-o", next.nick))
		}
		r.using--
		r.forget()
	}
}

// nickSet says that a client has left a user, and is about to enter as another one.
type nickSet struct {
	Was   string
	Now   profile
	Roles map[string]parley.RoomRole // of the new user in the rooms that it has joined, by folded name
}

func (f nickSet) change(p *picture) {
	old, key := p.users[fold(f.Was)], fold(f.Now.Name)
	roles := make(map[*room]parley.RoomRole)
	for _, r := range p.rooms {
		if r.role(f.Was) >= parley.RoomMember {
			roles[r] = max(f.Roles[r.key], r.members[key].Role)
		}
	}
	if old != nil && !old.gone.IsZero() && !p.isHere(key) { // otherwise both are here, and the new one joins
		p.tellNeighbours(old.Name, p.lineOf(old.Name, "NICK", f.Now.Name), 0)
		p.depart(old, "")
		p.arrive(f.Now, roles).gone = time.Now() // until the client has entered
		for r := range roles {                   // as the clients see it now
			r.members[key] = parley.RoomMembership{User: f.Now.Name, Role: r.role(f.Was)}
		}
	}
	for r, role := range roles {
		r.told[key] = time.Now()
		r.setRole(key, roleSet{User: f.Now.Name, Role: role})
	}
}
