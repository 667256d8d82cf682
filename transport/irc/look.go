package irc

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/transport"
)

// This file talks with the cluster about rooms, and makes facts of its answers. picture.mu is not held.

const (
	// minPoll and maxPoll are the limits of the time between two looks at a room. The time
	// is short after something has happened in the room.
	minPoll, maxPoll = 2 * time.Second, 16 * time.Second
	// pollRate is the maximum number of such looks of a node in a second. The time between
	// them is longer if there are many rooms.
	pollRate = 100
	// factDelay is how long a look waits for the facts of commands and other gateways, which know who has made a change.
	factDelay = 250 * time.Millisecond
	// senderDelay is how long a message waits for the JOIN of its sender. Strangers can keep a look waiting.
	senderDelay = 100 * time.Millisecond
)

// takeTurn waits for the facts of running commands, but not for long. A command waits in the share of its client's
// address, so a stranger could hold up the whole room. The next look repairs facts that come in the wrong order.
func (r *room) takeTurn() (done func()) {
	select {
	case r.turn <- struct{}{}:
		return func() { <-r.turn }
	case <-time.After(factDelay):
		return func() {}
	}
}

// do runs a command that changes the room. If it succeeds, the fact is true.
func (r *room) do(c *conn, cmd parley.Command, f fact) (parley.Result, error) {
	defer r.takeTurn()()
	result, err := c.do(cmd)
	if err == nil && result.Code == parley.CodeOK {
		r.p.apply(c, f)
	}
	return result, err
}

// question is what a look asks beside the settings and the members of a room.
type question struct {
	presence bool     // who has an open client; all nodes are asked
	users    []string // the roles of these users, however large the room is
}

// look brings the room up to date, with the rights of a client. The result is that of [parley.ShowRoom].
func (r *room) look(c *conn, q question) (parley.Result, error) {
	f, err := r.beginLook(c, q)
	if err != nil {
		return parley.Result{}, err
	}
	f.needed = keysOf(q.users)
	f.needed[c.key] = true
	result, err := f.ask(c)
	if isAnswer(result, err) {
		f.apply()
	}
	return result, err
}

func (f *roomSeen) apply() {
	defer f.room.takeTurn()()
	f.room.p.apply(nil, f)
}

// beginLook asks who is here, if that is needed. It waits for slow nodes, so no lock is held.
func (r *room) beginLook(c *conn, q question) (*roomSeen, error) {
	f := &roomSeen{room: r, began: time.Now(), asker: c.key, named: keysOf(q.users)}
	r.p.mu.RLock()
	first := r.asked.IsZero()
	r.p.mu.RUnlock()
	if !q.presence && !first {
		return f, nil
	}
	present, err := c.get(parley.Presence{Conversation: r.key, By: c.nick})
	if err == nil && present.Code == parley.CodeOK { // only members may know
		f.present = keysOf(present.Names)
		maps.Copy(f.named, f.present)
	}
	return f, err
}

// ask asks for the settings and the members.
func (f *roomSeen) ask(c *conn) (parley.Result, error) {
	r := f.room
	r.p.mu.RLock()
	f.asked = time.Now()
	for key := range r.members {
		if r.p.isHere(key) {
			f.named[key] = true
		}
	}
	r.p.mu.RUnlock()
	result, err := c.get(parley.ShowRoom{Name: r.key, By: c.nick, Also: slices.Collect(maps.Keys(f.named))})
	if result.Detail == parley.DetailRemoved {
		f.removed = map[string]bool{f.asker: true}
	}
	if f.found = result.Room; f.found != nil {
		f.removed = keysOf(f.found.Removed)
		f.members = make(map[string]parley.RoomMembership, len(f.found.Members))
		for _, m := range f.found.Members {
			f.members[fold(m.User)] = m
		}
	}
	return result, err
}

// isAnswer returns whether the cluster has said something about the room.
func isAnswer(r parley.Result, err error) bool {
	return err == nil && (r.Room != nil || r.Code == parley.CodeNoSuchUser)
}

func keysOf(names []string) map[string]bool {
	keys := make(map[string]bool, len(names))
	for _, name := range names {
		keys[fold(name)] = true
	}
	return keys
}

// admit takes a client into the room, if its user is a member. by is as for picture.apply. read is the user's read
// marker, 0 for a new member.
func (r *room) admit(by, c *conn, read parley.MessageID) {
	marker := ""
	if c.has(capReadMarker) {
		marker = formatMarker((&history{c: c, of: r.key}).marker(read))
	}
	r.p.apply(by, admitted{r, c, marker})
	r.polling.Do(func() { c.g.pollLater(r, minPoll, time.Now()) })
}

// pollLater looks at a room from time to time, as long as it is in the picture. wait is the time between the last
// poll and the next one, unless something happens in the room.
func (g *Gateway) pollLater(r *room, wait time.Duration, last time.Time) {
	time.AfterFunc(minPoll, func() {
		g.mu.RLock()
		forgotten, least := g.rooms[r.key] != r, time.Duration(len(g.rooms))*time.Second/pollRate
		g.mu.RUnlock()
		if r.active.Swap(false) {
			wait = minPoll
		}
		switch {
		case forgotten:
		case time.Since(last) < max(wait, least):
			g.pollLater(r, wait, last)
		default:
			g.poll(r)
			g.pollLater(r, min(2*wait, maxPoll), time.Now())
		}
	})
}

// poll looks at a room with the rights of one of its clients. If the room is gone for that client, the next one asks.
func (g *Gateway) poll(r *room) {
	g.mu.RLock()
	conns := slices.Collect(maps.Keys(r.conns))
	g.mu.RUnlock()
	for i, c := range conns {
		address := transport.SourceOf(c.nc.RemoteAddr()).QuotaKey()
		g.polls.Acquire(context.Background(), address, 1) //nolint:errcheck // the context never ends
		f, err := r.beginLook(c, question{presence: true})
		answered := err == nil && isAnswer(f.ask(c))
		if g.polls.Release(address, 1); !answered {
			return // the next poll may succeed
		}
		if i == 0 {
			time.Sleep(factDelay)
		}
		if f.apply(); f.found != nil {
			return
		}
	}
}

// follow makes sure that the client is in the room of a message. The user may have joined elsewhere. from is the
// folded name of the sender.
func (c *conn) follow(to, from string, old bool) {
	c.g.mu.RLock()
	r := c.rooms[to] // most names are their own key, and this runs for each member
	if r == nil {
		r = c.rooms[fold(to)]
	}
	known := r != nil && (old || r.isQuiet() || isMember(r.members[from]) && c.g.isHere(from))
	c.g.mu.RUnlock()
	switch {
	case r == nil:
		r = c.g.useRoom(to)
		defer r.done()
		if _, err := r.look(c, question{}); err == nil {
			r.admit(nil, c, 0)
		}
	case !known && !name.IsRoom(from):
		r.checkSender(c)
	}
}

// checkSender looks at the room because somebody speaks who is not listed. A person's JOIN should come before
// the message. Scripts are never listed, so all their messages together cause one look in a second.
func (r *room) checkSender(c *conn) {
	r.checking.Lock()
	defer r.checking.Unlock()
	if r.active.Store(true); time.Since(r.checked) < time.Second {
		return
	}
	ctx, looked := context.WithTimeout(c.ctx, senderDelay)
	go func() {
		defer looked()
		r.look(c, question{presence: true}) //nolint:errcheck // then the JOIN comes with a poll
	}()
	<-ctx.Done()
	r.checked = time.Now()
}
