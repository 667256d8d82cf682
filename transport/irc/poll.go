package irc

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// This file asks the cluster for the state of a room, and for who is online in it. Only the latter is
// repeated periodically. Its functions are called without roster.mu, except those of pollResult.

const (
	// minPoll and maxPoll bound the interval between the presence polls of a room. It backs off
	// exponentially, and is reset by activity in the room.
	minPoll, maxPoll = 2 * time.Second, 16 * time.Second
	// pollRate is the node's rate limit for background polls, per second. With many rooms, the
	// interval grows to stay below it.
	pollRate = 100
	// senderDelay is how long a message may be held back so that its sender's JOIN comes first. It
	// is short because an attacker can stall the poll that finds the sender.
	senderDelay = 100 * time.Millisecond
	// maxPollAttempts is how often a poll asks if changes of the room keep overtaking its answer.
	maxPollAttempts = 3
)

// pollOptions selects extra data for a poll, beyond the room's settings and members.
type pollOptions struct {
	presence bool     // find out who is online, which queries all nodes
	users    []string // include the roles of these users even if the member list is truncated
	inWatch  bool     // the client's watch is calling, so it cannot bring any event meanwhile
}

// poll brings the room in the roster up to date, using the rights of client c. It returns the result of
// [parley.ShowRoom], which may lack the members.
//
// Changes that the watches are about to bring are left to them, because events name their authors.
func (r *room) poll(c *conn, opts pollOptions) (result parley.Result, err error) {
	r.roster.mu.RLock()
	first := r.lastEvent == 0
	r.roster.mu.RUnlock()
	var present *presencePolled
	if opts.presence || first {
		if present, err = r.askPresence(c); err != nil {
			return result, err
		}
	}
	var except *conn
	if opts.inWatch {
		except = c
	}
	for range maxPollAttempts {
		p := &pollResult{room: r, requester: c.key, needed: keysOf(opts.users)}
		if result, err = c.get(p.query(c, present)); err != nil || result.Room == nil {
			return result, err
		}
		p.setAnswer(result)
		r.await(result.LastEvent, except, time.Now().Add(eventDelay))
		r.roster.apply(nil, p)
		if !p.incomplete {
			break
		}
	}
	if present != nil {
		r.roster.apply(nil, present)
	}
	return result, nil
}

// pollResult is the event that carries the cluster's answer to a poll. Its maps are indexed by user key.
type pollResult struct {
	room      *room
	requester string          // key of the user whose rights the poll used
	needed    map[string]bool // users whose roles the requester depends on
	included  map[string]bool // users whom the answer includes even if it is truncated

	found     *parley.Room
	lastEvent parley.MessageID                 // the answer is the state after this event
	members   map[string]parley.RoomMembership // found.Members as a map; nil if they are as in the roster

	incomplete bool // the result: the answer is outdated, and the roster lacks a needed user
}

// query returns the query for the room's settings and members. present may be nil.
func (p *pollResult) query(c *conn, present *presencePolled) parley.ShowRoom {
	r := p.room
	r.roster.mu.RLock()
	defer r.roster.mu.RUnlock()
	q := parley.ShowRoom{Name: r.key, By: c.nick}
	if len(p.needed) == 0 && present == nil && isMember(r.members[c.key]) {
		q.Known = r.lastEvent
	}
	p.needed[c.key] = true
	p.included = maps.Clone(p.needed)
	if present != nil {
		maps.Copy(p.included, present.online)
	}
	for key := range r.members {
		if r.roster.isOnline(key) {
			p.included[key] = true
		}
	}
	q.Also = slices.Collect(maps.Keys(p.included))
	return q
}

func (p *pollResult) setAnswer(result parley.Result) {
	p.found, p.lastEvent = result.Room, result.LastEvent
	if p.found.Members != nil {
		p.members = make(map[string]parley.RoomMembership, len(p.found.Members))
	}
	for _, m := range p.found.Members {
		p.members[fold(m.User)] = m
	}
}

func (p *pollResult) applyTo(*roster) {
	switch r := p.room; {
	case p.members == nil:
	case p.lastEvent < r.lastEvent:
		for key := range p.needed {
			p.incomplete = p.incomplete || p.members[key].Role != r.members[key].Role
		}
	case p.lastEvent == r.lastEvent:
		// Nothing has changed, but the roster may lack users: long lists are truncated, and outsiders
		// see no bans.
		for key := range p.included {
			if p.isAbsent(key) {
				delete(r.members, key)
			}
		}
		maps.Copy(r.members, p.members)
	default:
		p.replace(r)
	}
}

// replace gives the room the state in the answer. The differences are changes whose events were lost,
// so they are announced without an author.
func (p *pollResult) replace(r *room) {
	if r.lastEvent == 0 {
		r.name = p.found.Name
	}
	// Apply departures first, so that a removed member sees nothing that happened after the removal.
	for key, was := range r.members {
		switch now, found := p.members[key]; {
		case found && !isMember(now), !found && p.isAbsent(key):
			r.setRole(key, roleChange{user: was.User, role: now.Role})
		case !found && !r.roster.isOnline(key): // unknown, and no client lists the user
			delete(r.members, key)
		}
	}
	r.setSettings(p.found.Settings, "")
	for key, m := range p.members {
		r.setRole(key, roleChange{user: m.User, role: m.Role})
	}
	r.advance(p.lastEvent)
}

// isAbsent reports whether the answer proves that a user has no role in the room.
func (p *pollResult) isAbsent(key string) bool {
	_, found := p.members[key]
	// Only members see who is invited or banned.
	visible := key == p.requester || isMember(p.members[p.requester]) || isMember(p.room.members[key])
	return !found && visible && (len(p.members) < maxListedMembers || p.included[key])
}

func keysOf(names []string) map[string]bool {
	keys := make(map[string]bool, len(names))
	for _, name := range names {
		keys[fold(name)] = true
	}
	return keys
}

// refresh polls a room without waiting for the client's own watch. If the client can no longer see the
// room, it leaves it.
func (c *conn) refresh(r *room) error {
	result, err := r.poll(c, pollOptions{inWatch: true})
	if err == nil && result.Code == parley.CodeNoSuchUser {
		c.g.apply(nil, roomVanished{r, c})
	}
	return err
}

// roomVanished is the event that a client has found a room deleted, or hidden from its user.
type roomVanished struct {
	room *room
	conn *conn
}

func (e roomVanished) applyTo(*roster) { e.room.setRole(e.conn.key, roleChange{user: e.conn.nick}) }

// enter polls a room, and admits the client if its user is a member. It returns the result of the poll.
// actor is c for the handler goroutine, and nil for the watch. read is as for admit.
func (c *conn) enter(actor *conn, name string, read parley.MessageID) (parley.Result, error) {
	r := c.g.acquireRoom(name)
	defer r.release()
	result, err := r.poll(c, pollOptions{inWatch: actor == nil})
	if result.Room != nil {
		r.admit(actor, c, read)
	}
	return result, err
}

// admit adds client c to the room if its user is a member. actor is passed to roster.apply. read is
// the user's read marker, or 0 for a new member.
func (r *room) admit(actor, c *conn, read parley.MessageID) {
	marker := ""
	if c.has(capReadMarker) {
		marker = formatMarker((&history{c: c, target: r.key}).markerTime(read))
	}
	r.roster.apply(actor, clientAdmitted{r, c, marker})
	r.polling.Do(func() { c.g.schedulePresencePoll(r, minPoll, time.Now()) })
}

// askPresence asks all nodes who is online in the room. It returns nil if the client's user is no
// member, because only members may know.
func (r *room) askPresence(c *conn) (*presencePolled, error) {
	began := time.Now()
	result, err := c.get(parley.Presence{Conversation: r.key, By: c.nick})
	if err != nil || result.Code != parley.CodeOK {
		return nil, err
	}
	return &presencePolled{room: r, began: began, online: keysOf(result.Names)}, nil
}

// pollPresence updates who is online in the room through other protocols. If it fails, a later poll does.
func (r *room) pollPresence(c *conn) {
	if present, _ := r.askPresence(c); present != nil {
		r.roster.apply(nil, present)
	}
}

// schedulePresencePoll polls a room's presence in the background for as long as it is in the roster. The
// next poll is due wait after last, or sooner if there is activity in the room.
func (g *Gateway) schedulePresencePoll(r *room, wait time.Duration, last time.Time) {
	time.AfterFunc(minPoll, func() {
		g.mu.RLock()
		dropped := g.rooms[r.key] != r
		least := time.Duration(len(g.rooms)) * time.Second / pollRate
		g.mu.RUnlock()
		if r.pollSoon.Swap(false) {
			wait = minPoll
		}
		switch {
		case dropped:
		case time.Since(last) < max(wait, least):
			g.schedulePresencePoll(r, wait, last)
		default:
			if c := r.presenceAsker(); c != nil {
				r.pollPresence(c)
			}
			g.schedulePresencePoll(r, min(2*wait, maxPoll), time.Now())
		}
	})
}

// presenceAsker returns a random client of the room, with whose rights to ask who is online. It returns
// nil if there is no need to ask, because all members are online with IRC.
func (r *room) presenceAsker() *conn {
	r.roster.mu.RLock()
	defer r.roster.mu.RUnlock()
	for key, m := range r.members {
		if isMember(m) && r.roster.users[key] == nil {
			for c := range r.conns {
				return c
			}
		}
	}
	return nil
}

// ensureJoined prepares the client for a message to the room to. It admits the client if an earlier
// attempt has failed, and tries to announce the sender if it is not listed yet. from is the sender's
// key, and old is true for a message from before the connection.
func (c *conn) ensureJoined(to, from string, old bool) {
	c.g.mu.RLock()
	r := c.rooms[to] // fast path, run for each member: most names need no folding
	if r == nil {
		r = c.rooms[fold(to)]
	}
	known := r != nil && (old || r.isLarge() || c.g.isOnline(from))
	c.g.mu.RUnlock()
	switch {
	case r == nil:
		_, _ = c.enter(nil, to, 0) // the next message triggers another attempt
	case !known && !name.IsRoom(from):
		r.checkSender(c)
	}
}

// checkSender polls the room's presence because of a message from a sender who is not listed, so that
// clients see the sender's JOIN first. Bots without a watch are never listed, so these polls have a rate
// limit of one per second.
func (r *room) checkSender(c *conn) {
	r.senderMu.Lock()
	defer r.senderMu.Unlock()
	r.pollSoon.Store(true)
	if time.Since(r.senderChecked) < time.Second {
		return
	}
	ctx, done := context.WithTimeout(c.ctx, senderDelay)
	go func() {
		defer done()
		r.pollPresence(c)
	}()
	<-ctx.Done()
	r.senderChecked = time.Now()
}
