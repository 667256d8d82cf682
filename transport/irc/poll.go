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

// This file polls the cluster for the state of rooms, and turns the results into roster events.
// Its functions are called without roster.mu.

const (
	// minPoll and maxPoll bound the interval between background polls of a room. It backs off
	// exponentially, and is reset by activity in the room.
	minPoll, maxPoll = 2 * time.Second, 16 * time.Second
	// pollRate is the node's rate limit for background polls, per second. With many rooms, the
	// interval grows to stay below it.
	pollRate = 100
	// eventDelay is how long a poll result yields to events from local commands and other gateways.
	// Those are preferred because they name the author of a change.
	eventDelay = 250 * time.Millisecond
	// senderDelay is how long a message may be held back so that its sender's JOIN comes first. It
	// is short because an attacker can stall the poll that finds the sender.
	senderDelay = 100 * time.Millisecond
)

// lockOrder serializes the room's commands and polls, so that their events are applied in order. It
// gives up after eventDelay: a command can be stalled by the quota of its client's address, and an
// attacker must not block the whole room. The next poll repairs events that were out of order.
func (r *room) lockOrder() (done func()) {
	select {
	case r.orderLock <- struct{}{}:
		return func() { <-r.orderLock }
	case <-time.After(eventDelay):
		return func() {}
	}
}

// do runs a command that changes the room, and applies e to the roster if it succeeds.
func (r *room) do(c *conn, cmd parley.Command, e event) (parley.Result, error) {
	defer r.lockOrder()()
	result, err := c.do(cmd)
	if err == nil && result.Code == parley.CodeOK {
		r.roster.apply(c, e)
	}
	return result, err
}

// pollOptions selects extra data for a poll, beyond the room's settings and members.
type pollOptions struct {
	presence bool     // find out who is online, which queries all nodes
	users    []string // include the roles of these users even if the member list is truncated
}

// poll refreshes the room in the roster, using the rights of client c. It returns the result of
// [parley.ShowRoom].
func (r *room) poll(c *conn, opts pollOptions) (parley.Result, error) {
	p, err := r.beginPoll(c, opts)
	if err != nil {
		return parley.Result{}, err
	}
	p.needed = keysOf(opts.users)
	p.needed[c.key] = true
	result, err := p.query(c)
	if describesRoom(result, err) {
		p.apply()
	}
	return result, err
}

func (p *pollResult) apply() {
	defer p.room.lockOrder()()
	p.room.roster.apply(nil, p)
}

// beginPoll starts a poll, and queries who is online if opts asks for that or the room has never been
// polled. That query waits for slow nodes, so no lock is held.
func (r *room) beginPoll(c *conn, opts pollOptions) (*pollResult, error) {
	p := &pollResult{room: r, began: time.Now(), requester: c.key, included: keysOf(opts.users)}
	r.roster.mu.RLock()
	first := r.polledAt.IsZero()
	r.roster.mu.RUnlock()
	if !opts.presence && !first {
		return p, nil
	}
	present, err := c.get(parley.Presence{Conversation: r.key, By: c.nick})
	if err == nil && present.Code == parley.CodeOK { // presence is visible only to members
		p.online = keysOf(present.Names)
		maps.Copy(p.included, p.online)
	}
	return p, err
}

// query fetches the room's settings and members.
func (p *pollResult) query(c *conn) (parley.Result, error) {
	r := p.room
	r.roster.mu.RLock()
	p.queriedAt = time.Now()
	for key := range r.members {
		if r.roster.isOnline(key) {
			p.included[key] = true
		}
	}
	r.roster.mu.RUnlock()
	result, err := c.get(parley.ShowRoom{Name: r.key, By: c.nick, Also: slices.Collect(maps.Keys(p.included))})
	if result.Reason == parley.ReasonRemovedFromRoom {
		p.removed = map[string]bool{p.requester: true}
	}
	p.found = result.Room
	if p.found != nil {
		p.removed = keysOf(p.found.Removed)
		p.members = make(map[string]parley.RoomMembership, len(p.found.Members))
		for _, m := range p.found.Members {
			p.members[fold(m.User)] = m
		}
	}
	return result, err
}

// describesRoom reports whether a ShowRoom result is conclusive: it has the room, or says that the
// client can see no such room.
func describesRoom(r parley.Result, err error) bool {
	return err == nil && (r.Room != nil || r.Code == parley.CodeNoSuchUser)
}

func keysOf(names []string) map[string]bool {
	keys := make(map[string]bool, len(names))
	for _, name := range names {
		keys[fold(name)] = true
	}
	return keys
}

// admit adds client c to the room if its user is a member. actor is passed to roster.apply. read is
// the user's read marker, or 0 for a new member.
func (r *room) admit(actor, c *conn, read parley.MessageID) {
	marker := ""
	if c.has(capReadMarker) {
		marker = formatMarker((&history{c: c, target: r.key}).markerTime(read))
	}
	r.roster.apply(actor, clientAdmitted{r, c, marker})
	r.polling.Do(func() { c.g.schedulePoll(r, minPoll, time.Now()) })
}

// schedulePoll polls a room in the background for as long as it is in the roster. The next poll is
// due wait after last, or sooner if there is activity in the room.
func (g *Gateway) schedulePoll(r *room, wait time.Duration, last time.Time) {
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
			g.schedulePoll(r, wait, last)
		default:
			g.pollAsAnyClient(r)
			g.schedulePoll(r, min(2*wait, maxPoll), time.Now())
		}
	})
}

// pollAsAnyClient polls a room with the rights of one of its clients. If that client can no longer
// see the room, it tries the next one.
func (g *Gateway) pollAsAnyClient(r *room) {
	g.mu.RLock()
	conns := slices.Collect(maps.Keys(r.conns))
	g.mu.RUnlock()
	for i, c := range conns {
		address := transport.SourceOf(c.nc.RemoteAddr()).QuotaKey()
		g.pollSlots.Acquire(context.Background(), address, 1) //nolint:errcheck // the context never ends
		p, err := r.beginPoll(c, pollOptions{presence: true})
		answered := err == nil && describesRoom(p.query(c))
		g.pollSlots.Release(address, 1)
		if !answered {
			return // the next poll may succeed
		}
		if i == 0 {
			time.Sleep(eventDelay)
		}
		p.apply()
		if p.found != nil {
			return
		}
	}
}

// ensureJoined prepares the client for a message to the room to. It admits the client if its user
// has joined through another client, and tries to announce the sender if it is not listed yet. from
// is the sender's key, and old is true for a message from before the connection.
func (c *conn) ensureJoined(to, from string, old bool) {
	c.g.mu.RLock()
	r := c.rooms[to] // fast path, run for each member: most names need no folding
	if r == nil {
		r = c.rooms[fold(to)]
	}
	known := r != nil && (old || r.isLarge() || isMember(r.members[from]) && c.g.isOnline(from))
	c.g.mu.RUnlock()
	switch {
	case r == nil:
		r = c.g.acquireRoom(to)
		defer r.release()
		if _, err := r.poll(c, pollOptions{}); err == nil {
			r.admit(nil, c, 0)
		}
	case !known && !name.IsRoom(from):
		r.checkSender(c)
	}
}

// checkSender polls the room because of a message from a sender who is not listed, so that clients
// see the sender's JOIN first. Bots without a watch are never listed, so these polls have a rate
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
		r.poll(c, pollOptions{presence: true}) //nolint:errcheck // a later poll announces the sender
	}()
	<-ctx.Done()
	r.senderChecked = time.Now()
}
