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
	// eventDelay is how long a look waits for the facts of commands and other gateways, which know who has made a change.
	eventDelay = 250 * time.Millisecond
	// senderDelay is how long a message waits for the JOIN of its sender. Strangers can keep a look waiting.
	senderDelay = 100 * time.Millisecond
)

// lockOrder waits for the facts of running commands, but not for long. A command waits in the share of its client's
// address, so a stranger could hold up the whole room. The next look repairs facts that come in the wrong order.
func (r *room) lockOrder() (done func()) {
	select {
	case r.orderLock <- struct{}{}:
		return func() { <-r.orderLock }
	case <-time.After(eventDelay):
		return func() {}
	}
}

// do runs a command that changes the room. If it succeeds, the fact is true.
func (r *room) do(c *conn, cmd parley.Command, e event) (parley.Result, error) {
	defer r.lockOrder()()
	result, err := c.do(cmd)
	if err == nil && result.Code == parley.CodeOK {
		r.roster.apply(c, e)
	}
	return result, err
}

// pollOptions is what a look asks beside the settings and the members of a room.
type pollOptions struct {
	presence bool     // who has an open client; all nodes are asked
	users    []string // the roles of these users, however large the room is
}

// poll brings the room up to date, with the rights of a client. The result is that of [parley.ShowRoom].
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

// beginPoll asks who is here, if that is needed. It waits for slow nodes, so no lock is held.
func (r *room) beginPoll(c *conn, opts pollOptions) (*pollResult, error) {
	p := &pollResult{room: r, began: time.Now(), requester: c.key, included: keysOf(opts.users)}
	r.roster.mu.RLock()
	first := r.polledAt.IsZero()
	r.roster.mu.RUnlock()
	if !opts.presence && !first {
		return p, nil
	}
	present, err := c.get(parley.Presence{Conversation: r.key, By: c.nick})
	if err == nil && present.Code == parley.CodeOK { // only members may know
		p.online = keysOf(present.Names)
		maps.Copy(p.included, p.online)
	}
	return p, err
}

// query asks for the settings and the members.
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
	if p.found = result.Room; p.found != nil {
		p.removed = keysOf(p.found.Removed)
		p.members = make(map[string]parley.RoomMembership, len(p.found.Members))
		for _, m := range p.found.Members {
			p.members[fold(m.User)] = m
		}
	}
	return result, err
}

// describesRoom returns whether the cluster has said something about the room.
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

// admit takes a client into the room, if its user is a member. by is as for picture.apply. read is the user's read
// marker, 0 for a new member.
func (r *room) admit(by, c *conn, read parley.MessageID) {
	marker := ""
	if c.has(capReadMarker) {
		marker = formatMarker((&history{c: c, target: r.key}).markerTime(read))
	}
	r.roster.apply(by, clientAdmitted{r, c, marker})
	r.polling.Do(func() { c.g.schedulePoll(r, minPoll, time.Now()) })
}

// schedulePoll looks at a room from time to time, as long as it is in the picture. wait is the time between the last
// poll and the next one, unless something happens in the room.
func (g *Gateway) schedulePoll(r *room, wait time.Duration, last time.Time) {
	time.AfterFunc(minPoll, func() {
		g.mu.RLock()
		forgotten, least := g.rooms[r.key] != r, time.Duration(len(g.rooms))*time.Second/pollRate
		g.mu.RUnlock()
		if r.pollSoon.Swap(false) {
			wait = minPoll
		}
		switch {
		case forgotten:
		case time.Since(last) < max(wait, least):
			g.schedulePoll(r, wait, last)
		default:
			g.pollAsAnyClient(r)
			g.schedulePoll(r, min(2*wait, maxPoll), time.Now())
		}
	})
}

// pollAsAnyClient looks at a room with the rights of one of its clients. If the room is gone for that client, the next one asks.
func (g *Gateway) pollAsAnyClient(r *room) {
	g.mu.RLock()
	conns := slices.Collect(maps.Keys(r.conns))
	g.mu.RUnlock()
	for i, c := range conns {
		address := transport.SourceOf(c.nc.RemoteAddr()).QuotaKey()
		g.pollSlots.Acquire(context.Background(), address, 1) //nolint:errcheck // the context never ends
		p, err := r.beginPoll(c, pollOptions{presence: true})
		answered := err == nil && describesRoom(p.query(c))
		if g.pollSlots.Release(address, 1); !answered {
			return // the next poll may succeed
		}
		if i == 0 {
			time.Sleep(eventDelay)
		}
		if p.apply(); p.found != nil {
			return
		}
	}
}

// ensureJoined makes sure that the client is in the room of a message. The user may have joined elsewhere. from is the
// folded name of the sender.
func (c *conn) ensureJoined(to, from string, old bool) {
	c.g.mu.RLock()
	r := c.rooms[to] // most names are their own key, and this runs for each member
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

// checkSender looks at the room because somebody speaks who is not listed. A person's JOIN should come before
// the message. Scripts are never listed, so all their messages together cause one look in a second.
func (r *room) checkSender(c *conn) {
	r.senderMu.Lock()
	defer r.senderMu.Unlock()
	if r.pollSoon.Store(true); time.Since(r.senderChecked) < time.Second {
		return
	}
	ctx, looked := context.WithTimeout(c.ctx, senderDelay)
	go func() {
		defer looked()
		r.poll(c, pollOptions{presence: true}) //nolint:errcheck // then the JOIN comes with a poll
	}()
	<-ctx.Done()
	r.senderChecked = time.Now()
}
