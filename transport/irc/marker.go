package irc

import (
	"slices"
	"strings"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// The cluster stores a read marker as a message ID, but IRC clients use a timestamp. Usually that is
// the time of the message. A later timestamp from a client is kept in the user's profile.
const (
	markersItem = "irc-read" // profile item with one line per conversation: its key, a space, and the marker
	maxMarkers  = 50         // lines in that item; the least recently set one is dropped
)

// markread runs MARKREAD: it shows or moves the read marker of a conversation.
func (c *conn) markread(m *ircmsg.Message) error {
	if len(m.Params) == 0 {
		c.fail("MARKREAD", "NEED_MORE_PARAMS", "Missing parameters")
		return nil
	}
	h := history{c: c, target: m.Params[0]}
	var t time.Time
	if len(m.Params) > 1 {
		if t = parseTime(m.Params[1]); t.IsZero() {
			c.fail("MARKREAD", "INVALID_PARAMS", h.target, "Invalid timestamp")
			return nil
		}
		if err := h.setClusterMarker(t); err != nil {
			c.fail("MARKREAD", "INTERNAL_ERROR", h.target, "The read timestamp could not be set: "+err.Error())
			return nil
		}
	}
	marker, err := h.currentMarker()
	if err != nil {
		c.fail("MARKREAD", "INTERNAL_ERROR", h.target, "The read timestamp could not be found: "+err.Error())
		return nil
	}
	if now := time.Now(); t.After(now) {
		t = now
	}
	if t.After(marker) {
		marker = t
		h.storeMarker(t)
	}
	moved := &markerMoved{c.nick, h.target, formatMarker(marker)}
	c.reply(moved.line(c.g))
	if !t.IsZero() {
		c.g.notifyMarker(moved, c)
		c.g.broadcast(peerEvent{Read: moved})
	}
	return nil
}

// isFromPerson reports whether a message proves that the user is reading its conversation. That is
// not so if a bot sends it under the user's name.
func (c *conn) isFromPerson(send parley.Send) bool {
	return !c.hasToken && !strings.Contains(c.userModes, "B") && send.Attributes.Kind() != parley.KindNotice
}

// markRate configures the token bucket for the read markers that follow a
// client's messages, so that a fast writer does not double the number of Raft commands. The longest
// delay, 5 s, is half the time after which an unread message notifies.
var markRate = fair.Rate{Burst: 1, Every: 5 * time.Second}

// markLater moves the user's read marker to a message that the user has just written, because most
// IRC clients do not know MARKREAD. It does not wait for the cluster.
func (m *mailWatcher) markLater(conversation string, id parley.MessageID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.marks == nil {
		m.marks = make(map[string]parley.Mark)
		delay := m.markLimit.Reserve(time.Now(), markRate)
		m.acks.Go(func() { m.storeMarks(delay) })
	}
	m.marks[fold(conversation)] = parley.Mark{User: m.c.nick, Conversation: conversation, UpTo: id}
}

// storeMarks stores the pending read markers after a delay, or as soon as the connection ends.
func (m *mailWatcher) storeMarks(delay time.Duration) {
	select {
	case <-time.After(delay):
	case <-m.c.ctx.Done():
	}
	m.mu.Lock()
	marks := m.marks
	m.marks = nil
	m.mu.Unlock()
	for _, mark := range marks {
		if m.report(mark) != nil {
			return // the cluster does not answer; at worst, the user gets a needless notification
		}
	}
}

// markerMoved tells a user's other clients, on any node, about a new read marker.
type markerMoved struct{ User, Conversation, Marker string }

func (m *markerMoved) line(g *Gateway) line {
	return line{source: g.server, command: "MARKREAD", params: []string{m.Conversation, m.Marker}}
}

// notifyMarker sends a new read marker to the user's clients on this node, except one.
func (g *Gateway) notifyMarker(m *markerMoved, except *conn) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for c := range g.clientsOf(m.User) {
		if c != except && c.has(capReadMarker) {
			c.send(m.line(g))
		}
	}
}

// setClusterMarker moves the cluster's read marker to the last message at or before t.
func (h *history) setClusterMarker(t time.Time) error {
	id, err := h.lastIDBefore(t.Add(time.Millisecond))
	if err != nil {
		return err
	}
	r, err := h.c.do(parley.Mark{User: h.c.nick, Conversation: h.target, UpTo: id})
	if err != nil {
		return err
	}
	return r.Err()
}

// currentMarker returns the conversation's read marker, or the zero time if there is none.
func (h *history) currentMarker() (time.Time, error) {
	var upTo parley.MessageID
	err := h.c.eachConversation(func(v parley.Conversation) bool {
		if fold(v.Name) != fold(h.target) {
			return true
		}
		upTo = v.ReadUpTo
		return false
	})
	if err != nil {
		return time.Time{}, err
	}
	return h.markerTime(upTo), nil
}

// markerTime converts the read marker upTo to a timestamp: the time of the last message up to that
// ID, or a later time that a client has set.
func (h *history) markerTime(upTo parley.MessageID) time.Time {
	t, _ := h.loadMarker()
	if upTo == 0 {
		return t
	}
	if r, err := h.page(upTo+1, 0, 1); err == nil && len(r.Messages) > 0 && r.Messages[0].Time.After(t) {
		return r.Messages[0].Time
	}
	return t
}

// loadMarker returns this conversation's timestamp from the user's profile, and the lines of the
// other conversations.
func (h *history) loadMarker() (t time.Time, others []string) {
	r, _ := h.c.get(parley.GetProfile{User: h.c.nick})
	if r.Profile == nil { // the caller falls back to the time of the message
		return t, nil
	}
	for l := range strings.Lines(r.Profile.Items[markersItem]) {
		if marker, found := strings.CutPrefix(l, fold(h.target)+" "); found {
			t = parseTime(strings.TrimSpace(marker))
		} else {
			others = append(others, l)
		}
	}
	return t, others
}

func (h *history) storeMarker(t time.Time) {
	_, others := h.loadMarker()
	lines := slices.Insert(others[:min(len(others), maxMarkers-1)], 0, fold(h.target)+" "+formatMarker(t)+"\n")
	set := parley.SetProfile{User: h.c.nick, Item: markersItem, Value: strings.Join(lines, "")}
	_, _ = h.c.do(set) // without it, the time of the message is used
}

func formatMarker(t time.Time) string {
	if t.IsZero() {
		return "*"
	}
	return "timestamp=" + formatTime(t)
}
