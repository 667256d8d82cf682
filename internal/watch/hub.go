// Package watch delivers new messages to their readers. A node and the fake for tests use it.
package watch

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/fsm"
)

// Hub delivers events of mailboxes to their watchers. All events pass one queue, in the order of
// the log. The state machine's goroutine only fills the queue. Another one empties it, and exists
// only while there are events.
//
// If a watcher's queue is full, the queue is dropped, and the watcher reads the mailbox instead.
type Hub struct {
	most     int          // watchers of one mailbox
	watching atomic.Int64 // watchers; Publish costs nothing when there are none
	queued   atomic.Int64 // bytes in the queues and the pages of all watchers

	overflows, refused atomic.Uint64 // see Overflows and Refused

	mu     sync.RWMutex
	boxes  map[string]*box // by the key of the user or room
	closed error           // why there are no watches any more, or nil

	publishing sync.Mutex  // guards the fields below
	events     []fsm.Event // published, not yet delivered
	bytes      int64       // of events
	delivering bool        // there is a goroutine that delivers them
}

// The maximum size of a watcher's queue, and of all queues and pages together. When many clients do not read,
// the queues become shorter, and a page is one message. The queue of published events has a limit of hubBytes, too.
const (
	watchEvents = 256
	watchBytes  = 256 << 10
	hubBytes    = 32 << 20
)

// pageLimit returns how many messages a watcher may read from the mailbox at a time; 0: as many as it likes.
func (h *Hub) pageLimit() int {
	if h.queued.Load() > hubBytes/2 {
		return 1
	}
	return 0
}

// box is a mailbox with watchers, or a room that has a member with watchers. Hub.mu protects it.
//
// A user can be in 1,000 rooms, and have many watches. So a room knows its members, and not their watches.
type box struct {
	watchers map[*watcher]struct{}
	rooms    []string          // of a user: the watchers get their events, too
	asOf     uint64            // the index of the log at which these were the user's rooms
	members  map[*box]struct{} // of a room
}

// all returns everybody who gets the events of the mailbox.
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
	hub   *Hub
	key   string
	ready func()

	mu      sync.Mutex
	events  []*fsm.Event  // shared with other watchers
	one     [1]*fsm.Event // the memory of events, as long as the watcher keeps up
	bytes   int64
	page    int64 // bytes that the watcher has read from the mailbox
	gone    bool
	missed  bool  // the watcher must read the mailbox
	over    error // why the watch has ended
	waiting bool  // the next event calls ready
}

// NewHub returns a hub that allows this number of watches of one mailbox.
func NewHub(most int) *Hub { return &Hub{most: most, boxes: make(map[string]*box)} }

// Watching returns the number of watches.
func (h *Hub) Watching() uint64 { return uint64(max(0, h.watching.Load())) }

// Overflows returns how often a watch did not keep up and had to read from the mailbox.
func (h *Hub) Overflows() uint64 { return h.overflows.Load() }

// Refused returns how many watches were refused because the mailbox had too many.
func (h *Hub) Refused() uint64 { return h.refused.Load() }

// subscribe makes a watcher. The watcher must read the mailbox first, which has everything that was
// published before. It gets all later events. Their number is limited, because each watcher costs
// the node time for each message.
func (h *Hub) subscribe(key string, ready func()) (*watcher, error) {
	w := &watcher{hub: h, key: key, ready: ready, missed: true}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed != nil {
		return nil, h.closed
	}
	b := h.box(key)
	if len(b.watchers) >= h.most {
		h.refused.Add(1)
		return nil, parley.Errorf(parley.CodeOverloaded, "the mailbox already has %d watches on this node, which is the maximum", h.most)
	}
	b.watchers[w] = struct{}{}
	h.watching.Add(1)
	return w, nil
}

func (h *Hub) unsubscribe(w *watcher) {
	h.mu.Lock()
	defer h.mu.Unlock()
	b := h.boxes[w.key]
	if delete(b.watchers, w); len(b.watchers) == 0 {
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

// follow gives all watchers of a user also the events of these rooms, and of no others. index says when they
// were the user's rooms: another watcher may know newer ones. Events of all mailboxes pass the one queue of
// a watcher, in the order of the log.
//
// The other watchers must read the mailbox: events of a new room can be older than the user's joining.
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
		if delete(room.members, b); len(room.members) == 0 {
			delete(h.boxes, name)
		}
	}
	b.rooms = rooms
	for _, name := range rooms {
		h.box(name).members[b] = struct{}{}
	}
}

// box returns the mailbox of a user or a room. mu is held.
func (h *Hub) box(key string) *box {
	b := h.boxes[key]
	if b == nil {
		b = &box{watchers: make(map[*watcher]struct{}), members: make(map[*box]struct{})}
		h.boxes[key] = b
	}
	return b
}

// Present returns users that watch one of these mailboxes, at most this number.
func (h *Hub) Present(mailboxes []string, most int) (users []string) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	found := make(map[string]bool)
	for _, key := range mailboxes {
		for w := range h.boxes[key].all() {
			if found[w.key] = true; len(found) == most {
				break
			}
		}
	}
	return slices.Collect(maps.Keys(found))
}

// Close ends all watches with err, also later ones.
func (h *Hub) Close(err error) {
	h.mu.Lock()
	h.closed = err
	h.mu.Unlock()
	h.End(err)
}

// End ends the watches that there are now with err.
func (h *Hub) End(err error) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for _, box := range h.boxes {
		for w := range box.watchers {
			w.end(err)
		}
	}
}

// Publish is called by the state machine after its state has changed. It does not wait.
func (h *Hub) Publish(events []fsm.Event) {
	if h.watching.Load() == 0 {
		return
	}
	h.publishing.Lock()
	defer h.publishing.Unlock()
	for i := range events {
		h.bytes += eventSize(&events[i])
	}
	if h.events = append(h.events, events...); h.bytes > hubBytes { // all watchers must read their mailboxes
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
	m := &shared.Message // copies of the texts, which would keep the whole log entry in memory
	texts := m.From + m.Body
	m.From, m.Body, m.Attributes = texts[:len(m.From)], texts[len(m.From):], parley.Attributes(strings.Clone(string(m.Attributes)))
	for w := range box.all() {
		if !w.offer(&shared) {
			h.overflows.Add(1)
		}
	}
}

// eventSize returns about how much memory an event needs.
func eventSize(e *fsm.Event) int64 {
	return int64(unsafe.Sizeof(*e)-unsafe.Sizeof(e.Message)) + messageSize(&e.Message)
}

func messageSize(m *parley.Message) int64 {
	return int64(unsafe.Sizeof(*m)) + int64(len(m.Body)+len(m.From)+len(m.Attributes))
}

// hold counts the page that the watcher has read from the mailbox.
func (w *watcher) hold(page int64) {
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
	w.events, w.one[0], w.bytes = nil, nil, 0
}

// offer queues an event, or reports that the queue has just overflowed.
func (w *watcher) offer(e *fsm.Event) bool {
	size := eventSize(e)
	w.mu.Lock()
	defer w.mu.Unlock()
	full := len(w.events) >= watchEvents || w.bytes+size > min(watchBytes, (hubBytes-w.hub.queued.Load())/4)
	switch {
	case w.missed:
		full = false // known already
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
	w.alert()
	return !full
}

// miss makes the watcher read the mailbox.
func (w *watcher) miss() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.drop()
	w.missed = true
	w.alert()
}

// end makes the watch end with err.
func (w *watcher) end(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.over = err
	w.alert()
}

// alert calls ready if the watcher waits. mu is held.
func (w *watcher) alert() {
	if w.waiting {
		w.waiting = false
		w.ready()
	}
}

// take returns the oldest event. If missed is true, the watcher must read the mailbox. If there is
// nothing to return, the next event calls ready. take returns one event at a time, because a client
// that does not read would keep the others in memory.
func (w *watcher) take() (e *fsm.Event, missed bool, over error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	missed, w.missed = w.missed, false
	if w.page > 0 { // the client has got all of it
		w.hub.queued.Add(-w.page)
		w.page = 0
	}
	if len(w.events) > 0 {
		e, w.events[0] = w.events[0], nil
		w.events = w.events[1:]
		w.bytes -= eventSize(e)
		w.hub.queued.Add(-eventSize(e))
	}
	if len(w.events) == 0 {
		w.events, w.one[0] = nil, nil // frees the memory of an idle watch
	}
	w.waiting = e == nil && !missed && w.over == nil
	return e, missed, w.over
}
