package irc

import (
	"cmp"
	"context"
	"maps"
	"math"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// This file turns the events of the clients' watches into changes of the roster, and into lines.
//
// All clients in a room get the same event. The first watch that has it applies it to the roster, which
// yields the lines for all of them. Each client's lines are held until its own watch has reached the
// event, so they keep their place among its messages. See ADR 105.

const (
	// eventDelay is how long the roster waits for an event that the watch of another client should
	// bring. After that it reads the room, because an attacker can stall that watch.
	eventDelay = 500 * time.Millisecond
	// ownChangeDelay is how long a command waits for its own event. If that comes later, its lines are no
	// part of the response.
	ownChangeDelay = 2 * time.Second
	// maxHeld is how many lines are held for one client. Beyond that they are sent ahead of the messages.
	maxHeld = 1024
)

// changeRoom runs a command that changes a room, and waits until the client has the resulting lines.
func (c *conn) changeRoom(cmd parley.Command) (result parley.Result, err error) {
	run := func() {
		result, err = c.do(cmd)
		c.mail.waitPassed(result.LastEvent, ownChangeDelay)
	}
	if c.response.label == "" {
		c.flushResponse() // the replies so far come first
		run()
		return result, err
	}
	for _, l := range c.mail.collect(run) {
		c.reply(l)
	}
	return result, err
}

// deliverEvent handles an event of the watch. It blocks while the outbox is full.
func (m *mailWatcher) deliverEvent(ctx context.Context, msg parley.Message) error {
	c := m.c
	if err := c.out.wait(ctx); err != nil {
		return err
	}
	switch msg.Event.Kind {
	case parley.EventResync:
		c.resync()
		m.checkUrgent()
	case parley.EventUrgent:
		m.checkUrgent()
	case parley.EventRole, parley.EventSettings, parley.EventRoomDeleted:
		c.followChange(msg)
	}
	if msg.ID != 0 {
		m.watched.After = msg.ID
		m.mu.Lock()
		defer m.mu.Unlock()
		m.pass(msg.ID)
	}
	return nil
}

// followChange brings the roster up to a change of a room, and tells the client if its user has joined
// or was invited.
func (c *conn) followChange(msg parley.Message) {
	e := msg.Event
	own := e.Kind == parley.EventRole && fold(e.User) == c.key
	if own && max(e.PreviousRole, e.Role) < parley.RoomMember { // this watch does not follow the room
		if e.Role == parley.RoomInvited {
			c.sendInvitation(e)
		}
		return
	}
	joins := own && e.PreviousRole < parley.RoomMember
	c.g.mu.RLock()
	r := c.rooms[e.Conversation] // fast path, run for each member: most names need no folding
	if r == nil {
		r = c.g.rooms[fold(e.Conversation)]
	}
	applied := r == nil || r.lastEvent >= msg.ID
	c.g.mu.RUnlock()
	if applied && !joins {
		return
	}
	r = c.g.acquireRoom(e.Conversation)
	defer r.release()
	change := roomChanged{room: r, msg: msg}
	change.ends = e.Kind == parley.EventRoomDeleted || own && e.Role < parley.RoomMember
	r.await(e.Previous, c, time.Now().Add(eventDelay))
	c.g.apply(nil, &change)
	if change.gap {
		c.retry(func() error { return c.refresh(r) })
	}
	if joins && !c.mail.isCollecting() { // otherwise the JOIN command does it, in its response
		r.admit(nil, c, 0)
	}
}

func (c *conn) sendInvitation(e *parley.Event) {
	c.g.mu.RLock()
	defer c.g.mu.RUnlock()
	c.mail.sendInOrder(new(c.g.lineBy(e.By, "INVITE", c.currentNick(), e.Conversation)), nil)
}

// await waits until the roster has the room's event id, or until the deadline. It does not wait if no
// watch can bring the event, because the room has no client but except.
func (r *room) await(id parley.MessageID, except *conn, deadline time.Time) {
	for {
		next := eventAwaited{room: r, id: id, except: except}
		r.roster.apply(nil, &next)
		if next.advanced == nil {
			return
		}
		select {
		case <-next.advanced:
		case <-time.After(time.Until(deadline)):
			return
		}
	}
}

// eventAwaited is the event that somebody begins to wait in [room.await].
type eventAwaited struct {
	room     *room
	id       parley.MessageID
	except   *conn
	advanced chan struct{} // the result; nil if there is nothing to wait for
}

func (e *eventAwaited) applyTo(*roster) {
	r := e.room
	others := len(r.conns)
	if _, in := r.conns[e.except]; in {
		others--
	}
	if r.lastEvent >= e.id || others == 0 {
		return
	}
	if r.advanced == nil {
		r.advanced = make(chan struct{})
	}
	e.advanced = r.advanced
}

// roomChanged is the event that a watch has reported a change of a room.
type roomChanged struct {
	room *room
	msg  parley.Message
	// ends says that the change ends the membership of the watching user. It applies even after a gap,
	// because that user can no longer read the room.
	ends bool
	gap  bool // the result: an earlier change is missing, so the room must be read
}

func (e *roomChanged) applyTo(ro *roster) {
	r, change := e.room, e.msg.Event
	inOrder := r.lastEvent >= change.Previous
	if r.lastEvent >= e.msg.ID {
		return
	}
	if !inOrder && !e.ends {
		e.gap = true
		return
	}
	ro.change = &e.msg
	switch change.Kind {
	case parley.EventRole:
		r.changeRole(change)
	case parley.EventSettings:
		r.setSettings(change.Settings, change.By)
	case parley.EventRoomDeleted:
		for c := range r.conns {
			ro.emit(c, new(r.partLine(roleChange{user: c.nick})))
			r.remove(c)
		}
		clear(r.members)
	}
	ro.change = nil
	if inOrder {
		r.advance(e.msg.ID)
	}
}

// changeRole applies and announces a change of a user's role.
func (r *room) changeRole(e *parley.Event) {
	key := fold(e.User)
	if r.members[key].Role == parley.RoomNobody && (r.isLarge() || e.PreviousRole < parley.RoomMember) {
		// The roster may lack the user: long lists are truncated, and outsiders see no bans.
		r.store(key, parley.RoomMembership{User: e.User, Role: e.PreviousRole})
	}
	r.setRole(key, roleChange{user: e.User, role: e.Role, by: e.By, kick: e.By != e.User, comment: e.Comment})
	if e.Role != parley.RoomInvited || e.PreviousRole >= parley.RoomMember {
		return
	}
	invite, by := r.roster.lineBy(e.By, "INVITE", r.roster.nickLocked(e.User), r.name), fold(e.By)
	for c := range r.conns {
		if c.has(capInviteNotify) && c.key != by && r.members[c.key].Role >= parley.RoomModerator {
			r.roster.emit(c, &invite)
		}
	}
}

// resync reads the client's rooms again, because its watch may have lost changes.
func (c *conn) resync() {
	c.mail.releaseAll()
	c.retry(func() error {
		c.g.mu.RLock()
		unlisted := maps.Clone(c.rooms)
		c.g.mu.RUnlock()
		var failed error
		err := c.eachConversation(func(v parley.Conversation) bool {
			if strings.HasPrefix(v.Name, "#") {
				delete(unlisted, fold(v.Name))
				_, failed = c.enter(nil, v.Name, v.ReadUpTo)
			}
			return failed == nil
		})
		for _, r := range unlisted { // the user has probably left them
			failed = cmp.Or(failed, c.refresh(r))
		}
		return cmp.Or(err, failed)
	})
	c.mail.releaseAll() // the watch skips the events for which lines may have been held meanwhile
}

// retry calls read until it succeeds or the connection ends. Nothing else would repair the roster.
func (c *conn) retry(read func() error) {
	for read() != nil && pause.For(c.ctx, time.Second) {
	}
}

// heldLine is a line of the roster that waits for the client's watch.
type heldLine struct {
	line  *line            // shared with other clients
	until parley.MessageID // the event that the watch must reach; 0 if only earlier lines hold it up
	own   bool             // it is about a change that the client's user has made
}

// sendInOrder queues a line of the roster behind the earlier ones. If it results from a change of a
// room, it is held until the watch has reached that change.
func (m *mailWatcher) sendInOrder(l *line, change *parley.Message) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := heldLine{line: l}
	if change != nil {
		h.until, h.own = change.ID, m.collecting && fold(change.Event.By) == m.c.key
	}
	m.held = append(m.held, h)
	upTo := m.passed
	if len(m.held) > maxHeld {
		upTo = math.MaxUint64
	}
	if m.release(upTo) {
		m.c.out.add(nil) // the watch may be idle, and not flush the outbox
	}
}

// release moves the lines that are held for events up to id to the outbox, which the caller must flush.
// It reports whether there were any. The caller holds mu.
func (m *mailWatcher) release(id parley.MessageID) bool {
	n := 0
	for ; n < len(m.held) && m.held[n].until <= id; n++ {
		if h := m.held[n]; h.own && m.collecting {
			m.collected = append(m.collected, *h.line)
		} else {
			m.c.out.hold(h.line.append(nil, capability(m.c.caps.Load())))
		}
	}
	m.held = m.held[n:]
	if len(m.held) == 0 {
		m.held = nil // frees the memory of an idle client
	}
	return n > 0
}

// releaseAll sends all held lines, without waiting for the watch.
func (m *mailWatcher) releaseAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.release(math.MaxUint64) {
		m.c.out.add(nil)
	}
}

// awaitHeld waits until the lines that are held now have been queued. If the watch is slow, it sends them
// ahead of the messages.
func (m *mailWatcher) awaitHeld() {
	m.mu.Lock()
	var last parley.MessageID
	for _, h := range m.held {
		last = max(last, h.until)
	}
	m.mu.Unlock()
	if last == 0 {
		return
	}
	m.waitQueued(last)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.release(last) {
		m.c.out.add(nil)
	}
}

// collect calls run. Meanwhile, the lines about the user's own changes are not sent, but collected and
// returned.
func (m *mailWatcher) collect(run func()) (lines []line) {
	m.mu.Lock()
	m.collecting = true
	m.mu.Unlock()
	run()
	m.mu.Lock()
	defer m.mu.Unlock()
	lines, m.collected, m.collecting = m.collected, nil, false
	return lines
}

func (m *mailWatcher) isCollecting() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.collecting
}
