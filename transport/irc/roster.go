package irc

import (
	"sync"
	"time"
)

// roster is what the clients of this node were told about users and rooms.
//
// Everybody may read it under mu.RLock. Only apply changes it, with one fact at a time. A fact changes the picture
// and queues the lines for the clients in one step, so the clients always agree with the picture.
// Facts have three sources:
//   - A client of this node has done something. The fact says who and why, and the other gateways get it, too.
//   - Another gateway tells such a fact (peers.go). It can be late, or get lost.
//   - The cluster has answered a look at a room (look.go). This finds what other programs have done, and repairs
//     lost facts. It names no author, and never overrules a fact that came after the question.
//
// The facts about users are in presence.go and rename.go, those about rooms in room.go.
type roster struct {
	server    string          // the source of lines without an author
	broadcast func(peerEvent) // queues a fact for the other gateways
	onTick    func()          // is called each heartbeat, as long as somebody is here

	mu     sync.RWMutex // nothing waits under it
	actor  *conn        // during apply: see there
	ticker *time.Timer  // nil: nobody is here

	// The keys are folded names.
	users    map[string]*user              // with an IRC client on some node
	external map[string]*externalUser      // with other clients only
	rooms    map[string]*room              // with clients on this node
	monitors map[string]map[*conn]struct{} // the clients that want to know whether a user is here

	silentNodes map[string]bool // the nodes whose users were removed because the node was silent

	conns     int            // registered clients
	departed  []departedUser // users who have left, the oldest one first
	peakUsers int            // maximum of users so far
}

// event is something that has happened to users or rooms.
type event interface{ applyTo(*roster) }

// apply changes the picture. by is the client whose handler calls it, or nil. This client gets its lines as the answer
// to its command.
func (ro *roster) apply(by *conn, e event) {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	ro.actor = by
	e.applyTo(ro)
	ro.actor = nil
}

// emit gives a line about the current fact to a client.
func (ro *roster) emit(c *conn, l line) {
	if c == ro.actor {
		c.reply(l)
	} else {
		c.send(l)
	}
}

// isOnline returns whether a user, by folded name, has an open client. picture.mu is held.
func (ro *roster) isOnline(key string) bool { return ro.users[key] != nil || ro.external[key] != nil }

// clientsOf returns the clients that a user has on this node. picture.mu is held.
func (ro *roster) clientsOf(name string) map[*conn]struct{} {
	if u := ro.users[fold(name)]; u != nil {
		return u.conns
	}
	return nil
}

// nickLocked returns a name as its user wants it to be written.
func (ro *roster) nickLocked(name string) string {
	if u := ro.users[fold(name)]; u != nil {
		return u.nick()
	}
	return name
}

// lineOf returns a line that a user has caused. picture.mu is held.
func (ro *roster) lineOf(name, command string, params ...string) line {
	l := line{source: ro.maskLocked(name), command: command, params: params, account: ro.accountLocked(name)}
	if u := ro.users[fold(name)]; u != nil && u.Bot {
		l.tags = map[string]string{"bot": ""}
	}
	return l
}

// hostPrefix and the name of a user are the host of the user. Clients ban hosts, so no two users have the
// same. The address of a user is nobody's business.
const hostPrefix = "user/"

// mask returns the source of what a user does: nick!username@host.
func (ro *roster) mask(name string) string {
	ro.mu.RLock()
	defer ro.mu.RUnlock()
	return ro.maskLocked(name)
}

func (ro *roster) maskLocked(name string) string {
	username, _ := ro.userInfoLocked(name)
	return ro.nickLocked(name) + "!" + username + "@" + hostPrefix + name
}

// userInfoLocked returns the username and the real name of a user, if an IRC client has said them.
func (ro *roster) userInfoLocked(name string) (username, realname string) {
	if u := ro.users[fold(name)]; u != nil {
		return u.Username, u.Realname
	}
	return "~u", name
}

// serverOf returns the server that a user is connected to. picture.mu is held.
func (ro *roster) serverOf(name string) string {
	if u := ro.users[fold(name)]; u != nil && len(u.conns) == 0 {
		for node := range u.nodes {
			return node + serverSuffix
		}
	}
	return ro.server
}

// accountLocked returns the name of a user who is here with a login, and else "".
func (ro *roster) accountLocked(name string) string {
	if u := ro.users[fold(name)]; u != nil && u.Protected != 0 {
		return u.Name
	}
	return ""
}

// awayLine returns the line that says whether a user is away. picture.mu is held.
func (ro *roster) awayLine(u *user) line {
	l := ro.lineOf(u.Name, "AWAY")
	if u.Away != "" {
		l.params = []string{u.Away}
	}
	return l
}
