// Package watch fans new messages out to the watches of their readers. Both a node and the fake for
// tests use it.
package watch

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

// Hub delivers mailbox events to watchers. All events pass through one queue, in log order. The
// state machine's goroutine only appends to that queue. Another goroutine drains it, and exists
// only while there are events.
//
// A slow watcher causes no backpressure: when its own queue is full, the queue is dropped, and the
// watcher catches up by reading the mailbox.
type Hub struct {
	maxWatchers int          // limit on the watchers of one mailbox
	watching    atomic.Int64 // watchers; Publish costs nothing when there are none
	queued      atomic.Int64 // bytes in the queues and the pages of all watchers

	overflows, refused atomic.Uint64 // counters for metrics

	typing typingLimiter

	mu     sync.RWMutex
	boxes  map[string]*box // by the key of the user or room
	closed error           // set by Close; new watches fail with it

	publishing sync.Mutex  // guards the fields below
	events     []fsm.Event // published, not yet delivered
	bytes      int64       // total size of events
	delivering bool        // there is a goroutine that delivers them
}

// The limits of one watcher's queue, and of all queues and pages together. When many clients stop reading,
// queues get shorter and pages shrink to one message. hubBytes also limits the hub's own queue.
const (
	watchEvents = 256
	watchBytes  = 256 << 10
	hubBytes    = 32 << 20
)

// pageLimit returns how many messages a watcher may read from its mailbox at a time, or 0 for no limit.
func (h *Hub) pageLimit() int {
	if h.queued.Load() > hubBytes/2 {
		return 1
	}
	return 0
}

// box is a mailbox with watchers, or a room that has a member with watchers. Hub.mu protects it.
//
// A user can be in 1,000 rooms and have many watches. To avoid that product, a room links to its members'
// boxes rather than to their watchers.
type box struct {
	watchers map[*watcher]struct{}
	rooms    []string          // for a user: the rooms whose events its watchers also get
	asOf     uint64            // the log index at which rooms was read
	members  map[*box]struct{} // for a room: its members that have watchers
}

// all yields every watcher that gets the events of the mailbox. b may be nil.
func (b *box) all() iter.Seq[*watcher] {
	return func(yield func(*watcher) bool) {
		if b == nil {
			return
		}
		for w := range b.watchers {
			if !yield(w) {
				return
			}
		}
		for member := range b.members {
			for w := range member.watchers {
				if !yield(w) {
					return
				}
			}
		}
	}
}

// watcher is one watch's queue.
type watcher struct {
	hub         *Hub
	key         string
	ready       func()
	wantsEvents bool // it also gets each [parley.Event]

	mu      sync.Mutex
	events  []*fsm.Event  // shared with other watchers
	one     [1]*fsm.Event // backing array of events while the watcher keeps up, which saves an allocation
	bytes   int64
	typing  int   // how many of events are typing events, which count against no limit
	page    int64 // size of the messages that were read from the mailbox but not yet delivered
	gone    bool  // it has been unsubscribed
	missed  bool  // the watcher must read the mailbox
	err     error // why the watch has ended
	waiting bool  // the next event calls ready
}

// NewHub returns a hub that allows this number of watches of one mailbox.
func NewHub(maxWatchers int) *Hub {
	return &Hub{
		maxWatchers: maxWatchers,
		boxes:       make(map[string]*box),
		typing:      typingLimiter{last: make(map[typist]time.Time)},
	}
}

// Watching returns the number of watches.
func (h *Hub) Watching() uint64 { return uint64(max(0, h.watching.Load())) }

// Overflows returns how often a watch did not keep up and had to read from the mailbox.
func (h *Hub) Overflows() uint64 { return h.overflows.Load() }

// Refused returns how many watches were refused because the mailbox had too many.
func (h *Hub) Refused() uint64 { return h.refused.Load() }

// subscribe registers a watcher, which gets all events from now on. It must first read the mailbox
// for everything that was published before. The watchers per mailbox are limited, because each one
// costs CPU time for every message.
func (h *Hub) subscribe(key string, wantsEvents bool, ready func()) (*watcher, error) {
	w := &watcher{hub: h, key: key, ready: ready, wantsEvents: wantsEvents, missed: true}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed != nil {
		return nil, h.closed
	}
	b := h.box(key)
	if len(b.watchers) >= h.maxWatchers {
		h.refused.Add(1)
		return nil, parley.Errorf(parley.CodeOverloaded, "the mailbox already has %d watches on this node, which is the maximum", h.maxWatchers).
			WithReason(parley.ReasonTooManyWatches)
	}
	b.watchers[w] = struct{}{}
	h.watching.Add(1)
	return w, nil
}

func (h *Hub) unsubscribe(w *watcher) {
	h.mu.Lock()
	defer h.mu.Unlock()
	b := h.boxes[w.key]
	delete(b.watchers, w)
	if len(b.watchers) == 0 {
		h.setRooms(b, nil)
		delete(h.boxes, w.key)
	}
	h.watching.Add(-1)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.drop()
	h.queued.Add(-w.page)
	w.page, w.gone = 0, true
}

// follow sets the rooms whose events a user's watchers get. index is the log index at which reader
// has read the list; the call is ignored if another watcher has set a newer one. Each watcher gets
// the events of all its mailboxes through one queue, in log order.
//
// The user's other watchers are made to read the mailbox, because the queued events of a new room
// may predate the user's joining it.
func (h *Hub) follow(reader *watcher, rooms []string, index uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	b := h.boxes[reader.key]
	if b == nil || index < b.asOf {
		return
	}
	b.asOf = index
	if slices.Equal(b.rooms, rooms) {
		return
	}
	h.setRooms(b, rooms)
	for w := range b.watchers {
		if w != reader {
			w.miss()
		}
	}
}

// setRooms changes the rooms of a user. mu is held.
func (h *Hub) setRooms(b *box, rooms []string) {
	if slices.Equal(b.rooms, rooms) {
		return
	}
	for _, name := range b.rooms {
		room := h.boxes[name]
		delete(room.members, b)
		if len(room.members) == 0 {
			delete(h.boxes, name)
		}
	}
	b.rooms = rooms
	for _, name := range rooms {
		h.box(name).members[b] = struct{}{}
	}
}

// box returns the box of a user or a room, and creates it if needed. mu is held.
func (h *Hub) box(key string) *box {
	b := h.boxes[key]
	if b == nil {
		b = &box{watchers: make(map[*watcher]struct{}), members: make(map[*box]struct{})}
		h.boxes[key] = b
	}
	return b
}

// Present returns the keys of the users who are online in these mailboxes, meaning that they have a
// watch that gets their events. It returns at most limit users.
func (h *Hub) Present(mailboxes []string, limit int) (users []string) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	found := make(map[string]bool)
	for _, key := range mailboxes {
		for w := range h.boxes[key].all() {
			if len(found) >= limit {
				break
			}
			found[w.key] = true
		}
	}
	return slices.Collect(maps.Keys(found))
}

// Close ends all watches with err, and makes future ones fail with it.
func (h *Hub) Close(err error) {
	h.mu.Lock()
	h.closed = err
	h.mu.Unlock()
	h.End(err)
}

// End ends the current watches with err. New ones are still accepted.
func (h *Hub) End(err error) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for _, box := range h.boxes {
		for w := range box.watchers {
			w.end(err)
		}
	}
}

// Publish queues events for delivery, without blocking. The state machine calls it after a change.
func (h *Hub) Publish(events []fsm.Event) {
	if h.watching.Load() == 0 {
		return
	}
	h.publishing.Lock()
	defer h.publishing.Unlock()
	for i := range events {
		h.bytes += eventSize(&events[i])
	}
	h.events = append(h.events, events...)
	if h.bytes > hubBytes { // overflow: drop the events, and make all watchers read their mailboxes
		h.events, h.bytes = []fsm.Event{{Kind: fsm.EventReset}}, 0
	}
	if !h.delivering && len(h.events) > 0 {
		h.delivering = true
		go h.deliverAll()
	}
}

// deliverAll delivers events until there are none.
func (h *Hub) deliverAll() {
	var events []fsm.Event
	for {
		clear(events)
		h.publishing.Lock()
		events, h.events, h.bytes = h.events, events[:0], 0
		if len(events) == 0 {
			h.events, h.delivering = nil, false
			h.publishing.Unlock()
			return
		}
		h.publishing.Unlock()
		for i := range events {
			h.deliver(&events[i])
		}
	}
}

// deliver adds an event to the queues of the mailbox's watchers.
func (h *Hub) deliver(e *fsm.Event) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if e.Kind == fsm.EventReset {
		for _, box := range h.boxes {
			for w := range box.watchers {
				w.miss()
			}
		}
		return
	}
	box := h.boxes[e.Key]
	if box == nil {
		return
	}
	shared := *e
	shared.Key = ""
	// Copy the strings, which would otherwise pin the whole log entry in memory.
	m := &shared.Message
	texts := m.From + m.Body
	m.From, m.Body = texts[:len(m.From)], texts[len(m.From):]
	m.Attributes = parley.Attributes(strings.Clone(string(m.Attributes)))
	for w := range box.all() {
		if m.Event != nil && !w.wantsEvents {
			continue
		}
		if !w.offer(&shared) {
			h.overflows.Add(1)
		}
	}
}

// eventSize estimates the memory that an event takes.
func eventSize(e *fsm.Event) int64 {
	return int64(unsafe.Sizeof(*e)-unsafe.Sizeof(e.Message)) + messageSize(&e.Message)
}

func messageSize(m *parley.Message) int64 {
	size := int64(unsafe.Sizeof(*m)) + int64(len(m.Body)+len(m.From)+len(m.Attributes))
	if e := m.Event; e != nil {
		size += int64(unsafe.Sizeof(*e)) + int64(len(e.Conversation)+len(e.By)+len(e.User)+len(e.Settings.Topic)+len(e.Comment))
	}
	return size
}

// chargePage charges the hub's memory limit for a page that the watcher has read from the mailbox.
func (w *watcher) chargePage(page int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.gone {
		w.hub.queued.Add(page - w.page)
		w.page = page
	}
}

// drop empties the queue. mu is held.
func (w *watcher) drop() {
	w.hub.queued.Add(-w.bytes)
	w.events, w.one[0], w.bytes, w.typing = nil, nil, 0, 0
}

// offer queues an event. It reports false if this event has made the queue overflow.
func (w *watcher) offer(e *fsm.Event) bool {
	size := eventSize(e)
	w.mu.Lock()
	defer w.mu.Unlock()
	full := len(w.events)-w.typing >= watchEvents || w.bytes+size > min(watchBytes, (hubBytes-w.hub.queued.Load())/4)
	switch {
	case w.missed:
		full = false // the overflow has already been counted
	case full:
		w.drop()
		w.missed = true
	default:
		if w.events == nil {
			w.events = w.one[:0]
		}
		w.events = append(w.events, e)
		w.bytes += size
		w.hub.queued.Add(size)
	}
	w.wake()
	return !full
}

// miss drops the watcher's queue, and makes it catch up from the mailbox.
func (w *watcher) miss() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.drop()
	w.missed = true
	w.wake()
}

// end makes the watch end with err.
func (w *watcher) end(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = err
	w.wake()
}

// wake calls ready if the watcher is waiting. mu is held.
func (w *watcher) wake() {
	if w.waiting {
		w.waiting = false
		w.ready()
	}
}

// take returns the oldest event. If missed is true, the watcher must read the mailbox. If there is
// nothing to return, the next event calls ready. take returns only one event at a time, because
// events that have left the queue no longer count against the memory limit.
func (w *watcher) take() (e *fsm.Event, missed bool, over error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	missed, w.missed = w.missed, false
	if w.page > 0 { // the whole page has been delivered
		w.hub.queued.Add(-w.page)
		w.page = 0
	}
	if len(w.events) > 0 {
		e, w.events[0] = w.events[0], nil
		w.events = w.events[1:]
		if isTyping(e) {
			w.typing--
		} else {
			size := eventSize(e)
			w.bytes -= size
			w.hub.queued.Add(-size)
		}
	}
	if len(w.events) == 0 {
		w.events, w.one[0] = nil, nil // frees the memory of an idle watch
	}
	w.waiting = e == nil && !missed && w.err == nil
	return e, missed, w.err
}
