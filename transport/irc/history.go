package irc

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
)

// maxHistory is the maximum number of messages in an answer to CHATHISTORY.
const maxHistory = 256

// chathistory runs CHATHISTORY.
func (c *conn) chathistory(m *ircmsg.Message) error {
	sub := strings.ToUpper(m.Params[0])
	refuse := func(code string, words ...string) error {
		c.fail("CHATHISTORY", code, append([]string{sub}, words...)...)
		return nil
	}
	refs := map[string]int{"LATEST": 1, "BEFORE": 1, "AFTER": 1, "AROUND": 1, "BETWEEN": 2, "TARGETS": 2}[sub]
	if refs == 0 {
		return refuse("INVALID_PARAMS", "Unknown command")
	}
	params := m.Params[1:]
	target := ""
	if sub != "TARGETS" && len(params) > 0 {
		target, params = params[0], params[1:]
	}
	switch {
	case len(params) <= refs:
		return refuse("INVALID_PARAMS", "Insufficient parameters")
	case len(params) > refs+1:
		return refuse("INVALID_PARAMS", "Too many parameters")
	}
	limit, err := strconv.Atoi(params[refs])
	if err != nil || limit < 0 {
		return refuse("INVALID_PARAMS", params[refs], "Invalid limit")
	}
	if limit == 0 || limit > maxHistory {
		limit = maxHistory
	}
	if sub == "TARGETS" {
		from, to := parseTime(params[0]), parseTime(params[1])
		if from.IsZero() || to.IsZero() {
			return refuse("INVALID_PARAMS", "Invalid timestamp")
		}
		return c.historyTargets(from, to, limit)
	}
	h := history{c: c, target: target, byTime: !strings.HasPrefix(params[0], "msgid=")}
	var points []point
	for _, p := range params[:refs] {
		if p == "*" && sub == "LATEST" {
			points = append(points, point{})
			continue
		}
		at, code, err := h.parseReference(p)
		switch {
		case err != nil:
			return refuse(historyError(err), target, "Messages could not be retrieved: "+err.Error())
		case code != "":
			return refuse(code, target, p, "Invalid message reference")
		}
		points = append(points, at)
	}
	var spans [2]span
	switch sub {
	case "LATEST":
		spans[0], err = h.last(points[0].after, 0, limit)
	case "BEFORE":
		spans[0], err = h.last(0, points[0].before, limit)
	case "AFTER":
		spans[0], err = h.first(points[0].after, 0, limit)
	case "BETWEEN": // count from the first reference, which may be the later one
		if points[0].after <= points[1].after {
			spans[0], err = h.first(points[0].after, points[1].before, limit)
		} else {
			spans[0], err = h.last(points[1].after, points[0].before, limit)
		}
	case "AROUND":
		if spans[0], err = h.last(0, points[0].before, limit/2); err == nil {
			spans[1], err = h.first(points[0].before-1, 0, limit-min(spans[0].size(), limit/2))
		}
	}
	if err != nil {
		return refuse(historyError(err), target, "Messages could not be retrieved: "+err.Error())
	}
	end := c.beginBatch("chathistory", h.name())
	lines := func(m *parley.Message) iter.Seq[line] { return c.messageLines(m, deliveryHistory) }
	for i := range spans {
		if err = h.replySpan(&spans[i], lines); err != nil {
			break
		}
	}
	end()
	if err != nil { // for example during an election; the client has got only a part
		return refuse(historyError(err), target, "Some messages could not be retrieved: "+err.Error())
	}
	c.mail.historyRequested(target)
	return nil
}

// historyError returns the FAIL code for the error of a history query.
func historyError(err error) string {
	if parley.CodeOf(err).IsAnswer() {
		return "INVALID_TARGET"
	}
	return "MESSAGE_ERROR"
}

// beginBatch opens a batch around the following replies, if the client supports batches. The caller
// must call end after the last of them.
func (c *conn) beginBatch(params ...string) (end func()) {
	if !c.has(capBatch) {
		return func() {}
	}
	name, outer := newBatchID(), c.response.inner
	open := line{source: c.g.server, command: "BATCH", params: append([]string{"+" + name}, params...)}
	if c.response.batch == "" {
		open.label, c.response.label = c.response.label, ""
	}
	c.reply(open)
	c.response.inner = name
	return func() {
		c.response.inner = outer
		c.reply(line{source: c.g.server, command: "BATCH", params: []string{"-" + name}})
	}
}

// parseTime returns the time in "timestamp=…", or the zero time.
func parseTime(ref string) time.Time {
	text, ok := strings.CutPrefix(ref, "timestamp=")
	t, err := time.Parse(time.RFC3339Nano, text)
	if !ok || err != nil {
		return time.Time{}
	}
	return t
}

// history reads one conversation for a client: a room, or the direct messages with another user.
type history struct {
	c      *conn
	target string
	// byTime is set if the client may ask for the next page by timestamp. Timestamps have a
	// resolution of one millisecond, so a page must include all messages of its last millisecond,
	// even beyond its limit. Otherwise the client would skip some.
	byTime      bool
	displayName string // of the conversation; "" until a message has revealed it
}

func (h *history) page(before, after parley.MessageID, limit int) (parley.Result, error) {
	// A search can read hundreds of pages before it writes a line. Setting the deadline fails if the
	// node has closed the connection in the meantime, which ends the search.
	if err := h.c.nc.SetReadDeadline(time.Time{}); err != nil {
		return parley.Result{}, err
	}
	r, err := h.c.get(parley.History{Of: h.target, By: h.c.nick, Before: before, After: after, Limit: limit, AsSent: true})
	if err == nil {
		err = r.Err()
	}
	for _, m := range r.Messages {
		for _, name := range []string{m.To, m.From} {
			if h.displayName == "" && fold(name) == fold(h.target) {
				h.displayName = name
			}
		}
	}
	return r, err
}

// span is a range of messages in a conversation. It is read one page at a time, as the client
// consumes it, so that a client that does not read cannot pin megabytes of memory.
type span struct {
	page          []parley.Message // the first messages, if they have been read already
	after, before parley.MessageID // exclusive bounds of the other messages; before is 0 if unbounded
	remaining     int              // limit for the number of other messages
	lastMilli     time.Time        // messages of this millisecond are included beyond the limit; zero if unused
}

func (s *span) size() int { return len(s.page) + s.remaining }

// takePage returns the messages of page that belong to s, and counts them against its limit. page
// must be in the order of reading, which may be backwards.
func (h *history) takePage(s *span, page []parley.Message) []parley.Message {
	page = slices.DeleteFunc(page, func(m parley.Message) bool { return hiddenFromHistory(&m) })
	for i, m := range page {
		at := m.Time.Truncate(time.Millisecond)
		if s.remaining == 0 && (s.lastMilli.IsZero() || !at.Equal(s.lastMilli)) {
			s.lastMilli = time.Time{}
			return page[:i]
		}
		s.remaining = max(s.remaining-1, 0)
		if h.byTime {
			s.lastMilli = at
		}
	}
	return page
}

// nextLimit returns how many messages the next query should ask for, or 0 at the end of the span.
func (s *span) nextLimit() int {
	const lookahead = 16 // to find further messages of the last millisecond
	if s.remaining == 0 && !s.lastMilli.IsZero() {
		return lookahead
	}
	return min(s.remaining, maxHistory)
}

// last returns the span of the newest limit messages between two IDs, both exclusive. before is 0
// for no upper bound.
func (h *history) last(after, before parley.MessageID, limit int) (s span, err error) {
	s.before = before
	// One query may not be enough: pages are limited in bytes, and some messages are hidden.
	back := span{before: before, remaining: limit}
	for back.nextLimit() > 0 {
		r, err := h.page(back.before, 0, back.nextLimit())
		page := slices.DeleteFunc(r.Messages, func(m parley.Message) bool { return m.ID <= after })
		if err != nil || len(page) == 0 {
			return s, err
		}
		back.before = page[0].ID
		slices.Reverse(page)
		page = h.takePage(&back, page)
		slices.Reverse(page)
		if s.size() == 0 {
			s.page = page
		} else if len(page) > 0 {
			// Older messages must be sent first. Keep only the bounds, and read it all again later.
			s.after = page[0].ID - 1
			s.remaining = s.size() + len(page)
			s.page = nil
		}
	}
	return s, nil
}

// first is like last, but returns the oldest messages between the two IDs.
func (h *history) first(after, before parley.MessageID, limit int) (s span, err error) {
	s = span{after: after, before: before, remaining: limit}
	s.page, err = h.next(&s)
	return s, err
}

// next returns the next page of a span, or no messages at its end.
func (h *history) next(s *span) (page []parley.Message, err error) {
	page = s.page
	s.page = nil
	for len(page) == 0 && s.nextLimit() > 0 {
		r, err := h.page(s.before, max(s.after, 1), s.nextLimit()) // an after of 0 would select the newest
		if err != nil {
			return nil, err
		}
		if len(r.Messages) == 0 {
			*s = span{}
			break
		}
		s.after = r.Messages[len(r.Messages)-1].ID
		page = h.takePage(s, r.Messages)
	}
	return page, nil
}

// replySpan replies with the messages of a span. It reads the next page only when the client has
// consumed most of the previous one.
func (h *history) replySpan(s *span, lines func(*parley.Message) iter.Seq[line]) error {
	for {
		page, err := h.next(s)
		if err != nil || len(page) == 0 {
			return err
		}
		for i := range page {
			for l := range lines(&page[i]) {
				h.c.replyStreaming(l)
			}
			page[i] = parley.Message{}
		}
		h.c.flushResponse()
		if err := h.c.out.wait(h.c.ctx); err != nil {
			return err
		}
	}
}

// hiddenFromHistory reports whether CHATHISTORY omits a message.
func hiddenFromHistory(m *parley.Message) bool {
	switch m.Attributes.Kind() {
	case parley.KindReaction, parley.KindRedaction, parley.KindRedacted:
		return true
	case parley.KindEdit:
		return m.Body == "" // the edited message was redacted
	}
	return false
}

// name returns the display name of the conversation if it is known, or else the client's spelling.
func (h *history) name() string { return cmp.Or(h.displayName, h.target) }

// point is a point in a conversation: a message, or a time.
type point struct {
	before parley.MessageID // greater than the IDs of all messages before the point
	after  parley.MessageID // less than the IDs of all messages after the point
}

// parseReference resolves a "msgid=" or "timestamp=" reference. If it is invalid, code is the FAIL
// code.
func (h *history) parseReference(ref string) (p point, code string, err error) {
	kind, value, ok := strings.Cut(ref, "=")
	switch kind {
	case "msgid":
		id, err := parley.ParseMessageID(value)
		if err != nil || id == 0 {
			return p, "INVALID_PARAMS", nil
		}
		return point{id, id}, "", nil
	case "timestamp":
		t := parseTime(ref)
		if t.IsZero() {
			return p, "INVALID_PARAMS", nil
		}
		p.before, err = h.lastIDBefore(t)
		p.before++
		if err == nil {
			p.after, err = h.lastIDBefore(t.Add(time.Millisecond)) // clients know the times of messages in milliseconds
		}
		return p, "", err
	}
	if ok {
		return p, "INVALID_MSGREFTYPE", nil
	}
	return p, "INVALID_PARAMS", nil
}

// lastIDBefore returns the ID of the last message before t, or 0. It is a binary search over IDs,
// which increase with time.
func (h *history) lastIDBefore(t time.Time) (parley.MessageID, error) {
	r, err := h.page(0, 0, 1)
	if err != nil || len(r.Messages) == 0 {
		return 0, err
	}
	if newest := r.Messages[0]; newest.Time.Before(t) {
		return newest.ID, nil
	}
	low, high := parley.MessageID(0), r.Messages[0].ID // no message from high on is before t
	for high-low > 2 {
		middle := low + (high-low)/2
		r, err := h.page(high, middle, 1) // the first message between them
		if err != nil {
			return 0, err
		}
		if len(r.Messages) > 0 && r.Messages[0].Time.Before(t) {
			low = r.Messages[0].ID
		} else {
			high = middle + 1
		}
	}
	return low, nil
}

// historyTargets runs CHATHISTORY TARGETS: it lists the conversations whose latest message is between
// two times. The limit counts from the time from, which may be the later one.
func (c *conn) historyTargets(from, to time.Time, limit int) error {
	first, last := from, to
	if to.Before(from) {
		first, last = to, from
	}
	var found []parley.Conversation
	err := c.eachConversation(func(v parley.Conversation) bool {
		t := v.ActiveTime.Truncate(time.Millisecond)
		if t.After(first) && t.Before(last) {
			found = append(found, v)
		}
		return t.After(first) || t.IsZero()
	})
	if err != nil {
		c.fail("CHATHISTORY", "MESSAGE_ERROR", "TARGETS", "*", "Messages could not be retrieved: "+err.Error())
		return nil
	}
	if !to.Before(from) {
		slices.Reverse(found)
	}
	// As for history.byTime, a page does not end in the middle of a millisecond.
	for limit < len(found) && found[limit].ActiveTime.UnixMilli() == found[limit-1].ActiveTime.UnixMilli() {
		limit++
	}
	found = found[:min(len(found), limit)]
	if to.Before(from) {
		slices.Reverse(found) // the oldest comes first
	}
	end := c.beginBatch("draft/chathistory-targets")
	for _, v := range found {
		params := []string{"TARGETS", v.Name, formatTime(v.ActiveTime)}
		c.reply(line{source: c.g.server, command: "CHATHISTORY", params: params})
	}
	end()
	return nil
}

// eachConversation calls f with each conversation of the user, the latest one first, until f
// returns false.
func (c *conn) eachConversation(f func(parley.Conversation) bool) error {
	for q := (parley.Conversations{User: c.nick}); ; {
		r, err := c.get(q)
		if err == nil {
			err = r.Err()
		}
		if err != nil {
			return err
		}
		for _, v := range r.Conversations {
			q.Before = v.Active
			if !f(v) {
				return nil
			}
		}
		if !r.More || len(r.Conversations) == 0 {
			return nil
		}
	}
}

// redact runs REDACT, which deletes a message for all readers.
func (c *conn) redact(m *ircmsg.Message) error {
	target, id, reason := m.Params[0], m.Params[1], ""
	if len(m.Params) > 2 {
		reason = m.Params[2]
	}
	if _, err := (&history{c: c, target: target}).page(0, 0, 1); parley.CodeOf(err).IsAnswer() && err != nil {
		c.fail("REDACT", "INVALID_TARGET", target, "You cannot delete messages from "+target)
		return nil
	}
	if _, err := parley.ParseMessageID(id); err != nil {
		c.fail("REDACT", "UNKNOWN_MSGID", target, id, "This message does not exist")
		return nil
	}
	attributes := parley.MakeAttributes(map[string]string{parley.AttrKind: parley.KindRedaction, parley.AttrRe: id})
	switch r, err := c.do(parley.Send{From: c.nick, To: target, Body: reason, Attributes: attributes}); {
	case parley.CodeOf(err) == parley.CodeBadRequest:
		c.fail("REDACT", "UNKNOWN_MSGID", target, id, "This message does not exist")
	case err != nil:
		c.replyFailure("REDACT", r, err, target, id)
	case r.Code == parley.CodePermissionDenied:
		c.fail("REDACT", "REDACT_FORBIDDEN", target, id, r.Err().Error())
	case r.Code != parley.CodeOK:
		c.fail("REDACT", "INVALID_TARGET", target, r.Err().Error())
	}
	return nil // the client gets the REDACT line through its watch
}

// playback is the pseudo-user that clients with the capability znc.in/playback ask for history.
const playback = "*playback"

// play runs a playback request such as "PLAY #room,name* 1512345678.9 1512345999". It replies with
// the messages of these conversations between two Unix times.
func (c *conn) play(words []string) {
	if len(words) < 2 || !strings.EqualFold(words[0], "PLAY") {
		return
	}
	var times [2]time.Time
	for i, w := range words[2:min(len(words), 4)] {
		if seconds, err := strconv.ParseFloat(w, 64); err == nil && seconds > 0 && seconds < 1e11 {
			times[i] = time.UnixMicro(int64(seconds * 1e6))
		}
	}
	names := strings.Split(words[1], ",")
	if strings.ContainsAny(words[1], "*?") {
		var patterns []string
		for _, mask := range names {
			patterns = append(patterns, maskPattern(mask))
		}
		match := compileMatcher(strings.Join(patterns, "|"))
		names = nil
		_ = c.eachConversation(func(v parley.Conversation) bool { // then there is less to play
			switch {
			case !match(v.Name):
			case v.ActiveTime.After(times[0]):
				names = append(names, v.Name)
			default: // the client is up to date
				c.mail.historyRequested(v.Name)
			}
			return true
		})
	}
	for _, name := range names {
		h := history{c: c, target: name}
		after, err := h.lastIDBefore(times[0].Add(time.Microsecond))
		if err != nil {
			continue
		}
		err = h.replySpan(&span{after: after, remaining: math.MaxInt}, func(m *parley.Message) iter.Seq[line] {
			if c.wouldMisattribute(m) || !times[1].IsZero() && !m.Time.Before(times[1]) {
				return slices.Values([]line{})
			}
			return c.messageLines(m, deliveryReplay)
		})
		if err == nil {
			c.mail.historyRequested(name)
		}
	}
}
