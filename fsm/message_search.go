package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm/internal/checkpoint"
	"github.com/parley-chat/parley/fsm/internal/match"
	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/fold"
	"github.com/parley-chat/parley/internal/name"
)

const (
	searchTime = 100 * time.Millisecond // time budget for one page of search results
	maxWords   = 16                     // words in one search
	maxWord    = 256                    // bytes of one search word
	stepBytes  = 32 << 10               // bytes of messages scanned in one step
	maxEdited  = 100                    // edited messages of one mailbox that a search tracks individually

	// Prefetching costs more than a few lookups in a cached file, so it begins only when a page has taken this long.
	prefetchAfter = 20 * time.Millisecond
)

// search computes one page of full-text search results. It goes from the newest message to the oldest,
// in short steps. It scans the messages that the searchIndex does not cover yet, and then looks up those
// that the index cannot exclude. Both only yield candidates, and a history query then confirms each one.
// That query already handles access rights, edits and redactions. See ADR 96 and ADR 147.
type search struct {
	parley.Search
	words  match.Words
	from   senderFilter
	boxes  map[parley.Incarnation]searchedMailbox // the mailboxes to search, by incarnation
	edited map[uint64]bool                        // IDs of messages with an edit that may match
	before uint64                                 // the scan's cursor: only messages with a lower ID remain to be scanned
	floor  uint64                                 // ID of the oldest message in any searched mailbox
	since  int64                                  // Search.Since in Unix nanoseconds; 0 if unset
	until  int64                                  // Search.Until in Unix nanoseconds; 0 if unset
	plan   searchPlan
	began  time.Time
	ahead  disk.ReadAhead

	// The size scanned and the candidates found in the current step.
	bytes      int
	candidates []candidate

	// The messages that scanRecent has copied in the current step, and the buffer for their texts.
	recent []recentMessage
	texts  []byte
}

// recentMessage is a copy of a message in a delta.
type recentMessage struct {
	id     uint64
	header messageHeader
	text   []byte
}

// searchedMailbox is a room or a DM history that a search covers.
type searchedMailbox struct {
	conversation    string // folded name of the room or the peer
	maybeEditedUpTo uint64 // any message up to this ID may have a matching edit that the scan misses
}

// candidate is a message that may match a search, and still has to be confirmed.
type candidate struct {
	id           parley.MessageID
	conversation string
}

// search returns one page of search results. When the time limit is reached, it returns what it
// has found so far, and the position from which to continue.
func (f *FSM) search(q parley.Search, limit time.Duration) parley.Result {
	s, r := f.newSearch(q)
	if s == nil {
		return r
	}
	end := s.began.Add(limit)
	var others fair.Yielder
	for size := 0; s.before > s.floor; {
		others.Yield()
		if step := f.searchStep(s); step.Code != parley.CodeOK {
			return step
		}
		for _, c := range s.candidates {
			page := f.history(parley.History{Of: c.conversation, By: q.By, Before: c.id + 1, Limit: 1})
			if !page.Code.IsAnswer() {
				return page
			}
			if len(page.Messages) > 0 && page.Messages[0].ID == c.id && s.matches(page.Messages[0]) {
				m := page.Messages[0]
				size += len(m.From) + len(m.Attributes) + len(m.Body)
				if len(r.Messages) > 0 && size > pageBytes {
					return continueAt(r, uint64(c.id)+copyMask+1)
				}
				r.Messages = append(r.Messages, m)
			}
			if len(r.Messages) == s.Limit || !time.Now().Before(end) {
				return continueAt(r, uint64(c.id))
			}
		}
		if s.before > s.floor && !time.Now().Before(end) {
			return continueAt(r, s.before)
		}
	}
	return r
}

// searchStep moves the cursor of a search, and collects the candidates that it passes.
func (f *FSM) searchStep(s *search) parley.Result {
	s.bytes, s.candidates = 0, s.candidates[:0]
	if s.plan.isSlowerThanScan() {
		s.plan = searchPlan{}
	}
	if s.before > s.plan.end {
		return f.query(s.scanRecent, s.scanStored)
	}
	s.plan.extend(f, s.before)
	return f.query(func(*state) {}, s.readPlanned)
}

// continueAt marks a search result as incomplete. The next page has the messages before the given ID.
func continueAt(r parley.Result, before uint64) parley.Result {
	r.More, r.Last = true, parley.MessageID(before)
	return r
}

// newSearch validates a query, and prepares its scan. It returns the search with an empty result,
// or nil with the final result.
func (f *FSM) newSearch(q parley.Search) (*search, parley.Result) {
	tooLong := func(word string) bool { return len(word) > maxWord }
	if len(q.Words) > maxWords || tooLong(q.From) || tooLong(q.In) || slices.ContainsFunc(q.Words, tooLong) {
		detail := fmt.Sprintf("the search is too long: limit %d words of %d bytes", maxWords, maxWord)
		return nil, parley.Result{Code: parley.CodeBadPattern, Reason: parley.ReasonSearchTooLong, Detail: detail}
	}
	if q.Limit <= 0 || q.Limit > pageMessages {
		q.Limit = pageMessages
	}
	s := &search{
		Search: q,
		words:  match.NewWords(q.Words),
		boxes:  make(map[parley.Incarnation]searchedMailbox),
		edited: make(map[uint64]bool),
		floor:  math.MaxUint64,
		since:  stampOf(q.Since),
		until:  stampOf(q.Until),
		plan:   newSearchPlan(f.searchIndex.Load(), q.Words),
		began:  time.Now(),
	}
	user, _, _ := foldName(q.By, parley.CodeNoSuchUser) // an invalid name folds to "", which no user has
	incarnation, conversations := f.conversationsOf(user)
	if incarnation == 0 {
		return nil, parley.Refusal(NoSuchUser(q.By))
	}
	if q.In != "" {
		conversations = conversationsMeant(q, conversations)
	}
	s.from = f.newSenderFilter(q.From, user)
	readable := 0
	for _, c := range conversations {
		f.mu.RLock()                                    // lock once per conversation, so that commands are not blocked for long
		if box := f.st.mailboxOf(user, c); box != nil { // nil if the user is only invited
			s.add(f.st, box, c)
			readable++
		}
		f.mu.RUnlock()
	}
	if q.In != "" && readable == 0 {
		return nil, f.explainNoConversation(q)
	}
	return s, parley.Result{Incarnation: incarnation}
}

// conversationsOf returns a user's incarnation, and the folded names of the user's rooms and DM
// peers. The incarnation is 0 if there is no such user.
func (f *FSM) conversationsOf(user string) (parley.Incarnation, []string) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	box := f.st.directory.get(user)
	if box == nil {
		return 0, nil
	}
	return box.incarnation, slices.Concat(f.st.joined[user], f.st.dmPeers[user])
}

// conversationsMeant returns those of a user's conversations that [parley.Search.In] stands for.
// Accents count only if one of them has exactly that name.
func conversationsMeant(q parley.Search, all []string) []string {
	names := []string{strings.TrimPrefix(q.In, "@")}
	if !strings.HasPrefix(q.In, "@") && !isRoom(q.In) {
		names = append(names, "#"+q.In)
	}
	var exact, similar []string
	for _, wanted := range names {
		key, folded := name.Key(wanted), fold.String(wanted)
		for _, c := range all {
			if c == key {
				exact = append(exact, c)
			} else if fold.String(c) == folded {
				similar = append(similar, c)
			}
		}
	}
	if len(exact) > 0 || q.ExactIn {
		return exact
	}
	return similar
}

// explainNoConversation returns the result of a search whose In is none of the user's conversations.
// That is a refusal as for a history, or no messages if the user has never written with that peer.
func (f *FSM) explainNoConversation(q parley.Search) parley.Result {
	in, isUser := strings.CutPrefix(q.In, "@")
	names, unknown := []string{in}, NoSuchUser(in)
	if !isUser && !isRoom(in) {
		names = []string{"#" + in, in}
		unknown = parley.Errorf(parley.CodeNoSuchUser, "no room or user is named %.80q", in)
	}
	for _, of := range names {
		r := f.history(parley.History{Of: of, By: q.By, Limit: 1})
		if r.Code == parley.CodeOK {
			return parley.Result{}
		}
		if r.Code != parley.CodeNoSuchUser {
			return r
		}
	}
	return parley.Refusal(unknown)
}

// add includes a mailbox in the search, and widens the scan's range to cover its messages.
func (s *search) add(st *state, box *mailbox, conversation string) {
	n := st.directory.countUpTo(box, uint64(s.Before)-1) // an unset Before wraps around to the greatest position
	if n == 0 {
		return
	}
	first, last := st.directory.position(box, 0), st.directory.position(box, n-1)
	s.floor = min(s.floor, first&^copyMask)
	s.before = max(s.before, (last|copyMask)+1)
	s.boxes[box.incarnation] = searchedMailbox{conversation, s.markLaterEdits(st.editIndexes[box.incarnation], last)}
	s.plan.add(st, box, n)
}

// markLaterEdits marks as candidates the messages up to position last that have an edit after it,
// because the scan may not see those edits. After maxEdited messages it gives up, and returns the
// ID up to which every message must be treated as a candidate. Otherwise it returns 0.
func (s *search) markLaterEdits(l editIndex, last uint64) (maybeEditedUpTo uint64) {
	most := len(s.edited) + maxEdited
	for _, v := range slices.Backward(l.byOriginal[:l.countEditsUpTo(last)]) {
		if v.pos > last {
			s.edited[v.original] = true
			if len(s.edited) == most {
				return v.original
			}
		}
	}
	return 0
}

// scanRecent begins a step of the search by copying messages from the two deltas. It runs under the
// state's lock, so it must not match them: a crafted text can take a tenth of a second.
func (s *search) scanRecent(st *state) {
	s.recent, s.texts = s.recent[:0], s.texts[:0]
	for _, d := range [...]*delta{st.active, st.older} {
		for pos, value := range d.mail.before(s.before) {
			h, text, _ := openRecent(value)
			if s.reachesPlan(pos) || !s.advance(pos, &h, len(text)) {
				return
			}
			s.texts = append(s.texts, text...)
			s.recent = append(s.recent, recentMessage{s.before, h, s.texts[len(s.texts)-len(text):]})
		}
		s.before = min(s.before, d.from)
	}
}

// scanStored examines what scanRecent has copied, and uses the rest of the step's budget to scan the
// checkpoint. It runs without the lock.
func (s *search) scanStored(tx *bbolt.Tx) (r parley.Result, err error) {
	for _, m := range s.recent {
		s.examine(m.id, &m.header, m.text)
	}
	if s.bytes >= stepBytes || s.before <= max(s.floor, s.plan.end) {
		return r, nil
	}
	c := checkpoint.Mail.Cursor(tx)
	first := c.Prev
	if key, _ := c.Seek(mailKey(nil, s.before)); key == nil {
		first = c.Last
	}
	for key, value := first(); key != nil; key, value = c.Prev() {
		s.ahead.Before(value)
		h, text, err := peekMessage(key, value)
		if err != nil {
			return r, err
		}
		if pos := binary.BigEndian.Uint64(key); s.reachesPlan(pos) || !s.advance(pos, &h, len(text)) {
			return r, nil
		}
		s.examine(s.before, &h, text)
	}
	s.before = 0
	return r, nil
}

// reachesPlan reports whether the scan has arrived at a message that the plan covers. If so, it moves the
// cursor to where the plan takes over.
func (s *search) reachesPlan(pos uint64) bool {
	if pos >= s.plan.end {
		return false
	}
	s.before = min(s.before, s.plan.end)
	return true
}

// readPlanned is a step that examines the next messages of the plan. It runs without the lock.
func (s *search) readPlanned(tx *bbolt.Tx) (r parley.Result, err error) {
	if len(s.plan.positions) == 0 {
		s.before = 0
	}
	mail, prefetch := checkpoint.Mail.Cursor(tx), time.Since(s.began) > prefetchAfter
	for ; len(s.plan.positions) > 0; s.plan.positions = s.plan.positions[1:] {
		pos := s.plan.positions[0]
		h, text, err := peekMessageAt(mail, pos)
		if err != nil {
			return r, err
		}
		if h.number == 0 { // dropped since it was planned
			s.before = pos &^ copyMask
			continue
		}
		if prefetch {
			s.ahead.Before(text)
		}
		if !s.advance(pos, &h, len(text)) {
			break
		}
		s.examine(s.before, &h, text)
	}
	return r, nil
}

// peekMessage is like openMessage, but skips the checksum, which would take a third of a scan's time.
// The history query verifies those of the candidates.
func peekMessage(key, value []byte) (h messageHeader, text []byte, err error) {
	h, text, ok := readHeader(value[checkpoint.ChecksumLen:])
	if !ok {
		err = checkpoint.Mail.Malformed(key)
	}
	return h, text, err
}

// peekMessageAt looks up a message for peekMessage. The header is zero if the checkpoint has no such message.
func peekMessageAt(mail *bbolt.Cursor, pos uint64) (h messageHeader, text []byte, err error) {
	var buf [8]byte
	wanted := mailKey(buf[:0], pos)
	if key, value := mail.Seek(wanted); bytes.Equal(key, wanted) {
		return peekMessage(key, value)
	}
	return messageHeader{}, nil, nil
}

// advance moves the cursor to the next older message, whose text has size bytes. It returns false if
// the step must end before this message. A step never ends between the copies of a direct message.
func (s *search) advance(pos uint64, h *messageHeader, size int) bool {
	id := pos &^ copyMask
	switch {
	case id < s.floor || h.time < s.since:
		s.before = 0
		return false
	case id != s.before && s.bytes >= stepBytes:
		return false
	}
	s.before, s.bytes = id, s.bytes+maxHeaderLen+size
	return true
}

// examine collects a message if it is a candidate. It must get the messages from newest to oldest.
func (s *search) examine(id uint64, h *messageHeader, text []byte) {
	box, readable := s.boxes[h.box]
	sender, attributes, body := text[:h.senderLen], text[h.senderLen:][:h.attrLen], text[h.senderLen:][h.attrLen:]
	switch {
	case !readable:
	case h.editOf != 0:
		if s.words.AllIn(body) {
			s.edited[h.editOf] = true
		}
	case s.until != 0 && h.time >= s.until, !s.from.accepts(sender, attributes):
	case id <= box.maybeEditedUpTo, s.edited[id], s.words.AllIn(body), s.words.AnyIn(attributeOf(attributes, parley.AttrFileName)):
		if isSearched(parley.Attributes(attributes)) {
			s.candidates = append(s.candidates, candidate{parley.MessageID(id), box.conversation})
		}
	}
}

// matches reports whether a candidate really matches the search, with its latest edit applied.
func (s *search) matches(m parley.Message) bool {
	const apart = "\x00" // no phrase reaches from the body into the file name
	return isSearched(m.Attributes) && s.words.AllIn([]byte(m.Body+apart+m.Attributes.Get(parley.AttrFileName)))
}

// isSearched reports whether a message is of a kind that a search finds.
func isSearched(attributes parley.Attributes) bool {
	switch attributes.Kind() {
	case parley.KindReaction, parley.KindConfirm, parley.KindRedaction, parley.KindRedacted:
		return false
	}
	return true
}

// senderFilter selects messages by [parley.Search.From]. Its zero value accepts all.
type senderFilter struct {
	folded []byte // the name to search for
	user   string // the display name of the user with exactly that name, if there is one
	buf    []byte
}

// newSenderFilter returns the filter for the name from, in a search of the user with the key reader.
// Accents count only if a user has exactly that name: "rene" finds René, unless there is also a Rene.
func (f *FSM) newSenderFilter(from, reader string) (s senderFilter) {
	if name.Same(from, "me") { // even if somebody has taken that name
		from = reader
	}
	from = strings.TrimPrefix(from, "@")
	f.mu.RLock()
	defer f.mu.RUnlock()
	if box := f.st.directory.get(name.Key(from)); box != nil {
		_, s.user = f.st.directory.names(box)
	}
	s.folded = fold.Append(nil, []byte(cmp.Or(s.user, from)))
	return s
}

// accepts reports whether a stored message is from the sender to search for.
func (s *senderFilter) accepts(sender, attributes []byte) bool {
	switch {
	case len(s.folded) == 0:
		return true
	case s.isNamed(sender):
		return s.user == "" || string(sender) == s.user || name.Same(string(sender), s.user)
	}
	// A webhook sends in the name of its room, and has its own name in an attribute.
	return bytes.HasPrefix(sender, []byte("#")) && s.isNamed(attributeOf(attributes, parley.AttrName))
}

func (s *senderFilter) isNamed(text []byte) bool {
	s.buf = fold.Append(s.buf[:0], text)
	return bytes.Equal(s.buf, s.folded)
}

// attributeOf is like [parley.Attributes.Get] for the bytes of a stored message, which it does not copy.
func attributeOf(attributes []byte, key string) []byte {
	for line := range bytes.Lines(attributes) {
		if k, value, _ := bytes.Cut(line, []byte("=")); string(k) == key {
			return bytes.TrimSuffix(value, []byte("\n"))
		}
	}
	return nil
}
