package watch

import (
	"maps"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

const (
	// typingInterval is the least time between two events for one user and conversation.
	typingInterval = 2 * time.Second
	// maxQueuedTyping is how many typing events a watcher's queue holds. Further ones are dropped.
	maxQueuedTyping = 16
)

// typingLimiter is the rate limit for typing events. It remembers only the last two intervals.
type typingLimiter struct {
	mu     sync.Mutex
	last   map[typist]time.Time // when the last event was allowed
	pruned time.Time            // when expired entries were last deleted
}

type typist struct{ conversation, user string }

// allow reports whether an event may be sent now, and if so, counts it.
func (l *typingLimiter) allow(who typist, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	expired := func(_ typist, at time.Time) bool { return now.Sub(at) >= typingInterval }
	if !expired(who, l.last[who]) {
		return false
	}
	if now.Sub(l.pruned) >= typingInterval {
		maps.DeleteFunc(l.last, expired)
		l.pruned = now
	}
	l.last[who] = now
	return true
}

// Typing sends an [parley.EventTyping] to the other users of a conversation, unless that has happened
// within the last 2 seconds. The keys come from [fsm.FSM.Audience]. The caller has checked that the
// user may send there.
func (h *Hub) Typing(state *fsm.FSM, conversation, user string) {
	now := time.Now()
	if h.watching.Load() == 0 || !h.typing.allow(typist{conversation, user}, now) {
		return
	}
	mailboxes := fsm.MailboxesOf(conversation)
	seenAs := conversation
	if len(mailboxes) > 1 { // direct messages, which the other user knows by the name of the typist
		seenAs = user
	}
	names := state.DisplayNames([]string{seenAs, user})
	if len(names) < 2 { // one of them has just been deleted
		return
	}
	event := &parley.Event{Kind: parley.EventTyping, Conversation: names[0], By: names[1]}
	shared := &fsm.Event{Message: parley.Message{Time: now, Event: event}}
	h.mu.RLock()
	defer h.mu.RUnlock()
	for _, key := range mailboxes {
		for w := range h.boxes[key].all() {
			if w.wantsEvents && w.key != user {
				w.offerTyping(shared)
			}
		}
	}
}

// isTyping reports whether a queued event comes from [Hub.Typing].
func isTyping(e *fsm.Event) bool {
	return e.Message.Event != nil && e.Message.Event.Kind == parley.EventTyping
}

// offerTyping queues a typing event, or drops it. Such events do not count against the limits of the
// queue, so that they can never make it overflow.
func (w *watcher) offerTyping(e *fsm.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.missed && w.typing < maxQueuedTyping {
		w.events = append(w.events, e)
		w.typing++
		w.wake()
	}
}
