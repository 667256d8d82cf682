package irc

import (
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// roster is this node's view of users and rooms, as its IRC clients have been told it.
//
// Any goroutine may read it under mu.RLock. Only apply changes it, one event at a time. An event
// updates the roster and queues the resulting lines in one step, so the clients always agree with the
// roster. Events have these sources:
//   - The watches of the clients, for changes of rooms (changes.go).
//   - A poll of the cluster (poll.go). It reads a room at first, and again if changes were lost. It
//     also finds out who is online through other protocols.
//   - A command of a local client about its own user. The event is also sent to the other gateways.
//   - Another gateway (peers.go). Such an event can be late or lost.
//
// The events for users are in presence.go and nick.go, and those for rooms are in room.go.
type roster struct {
	server    string          // the source of lines without an author
	broadcast func(peerEvent) // queues an event for the other gateways
	onTick    func()          // called once per heartbeat while any IRC user is online

	mu     sync.RWMutex    // never held while blocking
	actor  *conn           // during apply: the client whose command caused the event, or nil
	change *parley.Message // during apply: the change of a room that is being applied, or nil
	ticker *time.Timer     // calls onTick; nil while no IRC user is online

	// These maps are indexed by case-folded name.
	users    map[string]*user              // users with an IRC client on some node
	external map[string]*externalUser      // users who are online only with other kinds of clients
	rooms    map[string]*room              // rooms with clients on this node, or in use by a command
	monitors map[string]map[*conn]struct{} // the clients that MONITOR each nick

	silentNodes map[string]bool // nodes whose users were removed because their heartbeats stopped

	conns     int            // number of registered clients on this node
	departed  []departedUser // users who have left, oldest first
	peakUsers int            // high-water mark of len(users)
}

// An event is a change to users or rooms. Its applyTo method runs with roster.mu held.
type event interface{ applyTo(*roster) }

// apply applies an event to the roster. actor is the client whose handler goroutine is calling, or
// nil. The actor receives its lines as part of the response to its current command.
func (ro *roster) apply(actor *conn, e event) {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	ro.actor = actor
	e.applyTo(ro)
	ro.actor = nil
}

// emit sends a client a line that results from the event being applied. The line must not be modified
// afterwards.
func (ro *roster) emit(c *conn, l *line) {
	if c == ro.actor {
		c.reply(*l)
	} else {
		c.mail.sendInOrder(l, ro.change)
	}
}

// isOnline reports whether the user with this key has any kind of client. The caller holds mu.
func (ro *roster) isOnline(key string) bool { return ro.users[key] != nil || ro.external[key] != nil }

// clientsOf returns a user's clients on this node. The caller holds mu.
func (ro *roster) clientsOf(name string) map[*conn]struct{} {
	if u := ro.users[fold(name)]; u != nil {
		return u.conns
	}
	return nil
}

// nickLocked returns a user's name in the spelling that the user has chosen with NICK.
func (ro *roster) nickLocked(name string) string {
	if u := ro.users[fold(name)]; u != nil {
		return u.nick()
	}
	return name
}

// lineOf returns a line with the named user as its source. The caller holds mu.
func (ro *roster) lineOf(name, command string, params ...string) line {
	l := line{source: ro.maskLocked(name), command: command, params: params, account: ro.accountLocked(name)}
	if u := ro.users[fold(name)]; u != nil && u.Bot {
		l.tags = map[string]string{"bot": ""}
	}
	return l
}

// lineBy returns a line of a user, or of the server if the author is "". The caller holds mu.
func (ro *roster) lineBy(author, command string, params ...string) line {
	if author == "" {
		return line{source: ro.server, command: command, params: params}
	}
	return ro.lineOf(author, command, params...)
}

// hostPrefix followed by a user's name is that user's IRC host. Real addresses stay private, and each
// user has a distinct host because clients ban by host.
const hostPrefix = "user/"

// mask returns a user's hostmask, nick!username@host.
func (ro *roster) mask(name string) string {
	ro.mu.RLock()
	defer ro.mu.RUnlock()
	return ro.maskLocked(name)
}

func (ro *roster) maskLocked(name string) string {
	username, _ := ro.userInfoLocked(name)
	return ro.nickLocked(name) + "!" + username + "@" + hostPrefix + name
}

// userInfoLocked returns the username and real name from a user's USER command, or defaults for a
// user without an IRC client.
func (ro *roster) userInfoLocked(name string) (username, realname string) {
	if u := ro.users[fold(name)]; u != nil {
		return u.Username, u.Realname
	}
	return "~u", name
}

// serverOf returns the server that a user is connected to. The caller holds mu.
func (ro *roster) serverOf(name string) string {
	if u := ro.users[fold(name)]; u != nil && len(u.conns) == 0 {
		for node := range u.nodes {
			return node + serverSuffix
		}
	}
	return ro.server
}

// accountLocked returns the account name of an IRC user who has a password, and "" for anybody else.
func (ro *roster) accountLocked(name string) string {
	if u := ro.users[fold(name)]; u != nil && u.Protected != 0 {
		return u.Name
	}
	return ""
}

// awayLine returns the AWAY line with a user's current status. The caller holds mu.
func (ro *roster) awayLine(u *user) line {
	l := ro.lineOf(u.Name, "AWAY")
	if u.Away != "" {
		l.params = []string{u.Away}
	}
	return l
}
