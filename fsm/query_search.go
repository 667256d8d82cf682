package fsm

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"
	"unicode"
	"unicode/utf8"

	"go.etcd.io/bbolt"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/disk"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/name"
)

const (
	searchTime = 100 * time.Millisecond // for one answer
	maxWords   = 16
	maxWord    = 256      // bytes
	stepBytes  = 32 << 10 // of messages in one step, which can hold the lock
	maxEdited  = 100      // of a mailbox, see markLaterEdits
)

// search is the work for one answer. It scans all mail from its end, in short steps, and has no index.
// The scan finds candidates, and the history decides about each. So rights, edits and redactions need no
// rules here. See ADR 96.
type search struct {
	parley.Search
	matcher
	boxes  map[parley.Incarnation]searchedMailbox
	edited map[uint64]bool // IDs of messages whose newest text may match
	before uint64          // an ID; the messages from there on are scanned
	floor  uint64          // an ID; older messages cannot match
	since  int64
	until  int64
	ahead  disk.ReadAhead

	// Of one step.
	bytes      int
	candidates []candidate
}

// searchedMailbox is a mailbox that the user can read.
type searchedMailbox struct {
	conversation    string // its folded name
	maybeEditedUpTo uint64 // up to this ID, each message may have an edit that matches
}

type candidate struct {
	id           parley.MessageID
	conversation string
}

// search answers a query in about this time.
func (f *FSM) search(q parley.Search, limit time.Duration) parley.Result {
	end := time.Now().Add(limit)
	s, r := f.newSearch(q)
	if r.Code != parley.CodeOK {
		return r
	}
	var others fair.Yielder
	for size := 0; s.before > s.floor; {
		others.Yield()
		if step := f.query(s.scanRecent, s.scanStored); step.Code != parley.CodeOK {
			return step
		}
		for _, c := range s.candidates {
			page := f.history(parley.History{Of: c.conversation, By: q.By, Before: c.id + 1, Limit: 1})
			if !page.Code.IsAnswer() {
				return page
			}
			if len(page.Messages) > 0 && page.Messages[0].ID == c.id && s.matches(page.Messages[0]) {
				m := page.Messages[0]
				if size += len(m.From) + len(m.Attributes) + len(m.Body); len(r.Messages) > 0 && size > pageBytes {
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

// continueAt returns an answer that says where the search goes on.
func continueAt(r parley.Result, before uint64) parley.Result {
	r.More, r.Last = true, parley.MessageID(before)
	return r
}

// newSearch returns a search and an answer without messages, or a refusal.
func (f *FSM) newSearch(q parley.Search) (*search, parley.Result) {
	if len(q.Words) > maxWords || len(q.From) > maxWord || slices.ContainsFunc(q.Words, func(w string) bool { return len(w) > maxWord }) {
		return nil, parley.Result{Code: parley.CodeBadPattern, Reason: parley.ReasonSearchTooLong,
			Detail: fmt.Sprintf("the search is too long: limit %d words of %d bytes", maxWords, maxWord)}
	}
	if q.Limit <= 0 || q.Limit > pageMessages {
		q.Limit = pageMessages
	}
	s := &search{
		Search: q, matcher: newMatcher(q), boxes: make(map[parley.Incarnation]searchedMailbox), edited: make(map[uint64]bool),
		floor: math.MaxUint64, since: stampOf(q.Since), until: stampOf(q.Until),
	}
	user, _, _ := foldName(q.By, parley.CodeNoSuchUser) // no user is named ""
	incarnation, conversations := f.conversationsOf(user)
	if incarnation == 0 {
		return nil, parley.Refusal(NoSuchUser(q.By))
	}
	if q.In != "" {
		if r := f.history(parley.History{Of: q.In, By: q.By, Limit: 1}); r.Code != parley.CodeOK {
			return nil, r
		}
		conversations = []string{name.Key(q.In)}
	}
	for _, c := range conversations {
		f.mu.RLock() // for one at a time, so that no command waits for all of them
		s.add(f.st, f.st.mailboxOf(user, c), c)
		f.mu.RUnlock()
	}
	return s, parley.Result{Incarnation: incarnation}
}

// conversationsOf returns the incarnation of a user, or 0, and the folded names of the user's rooms and talks.
func (f *FSM) conversationsOf(user string) (parley.Incarnation, []string) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	box := f.st.directory.get(user)
	if box == nil {
		return 0, nil
	}
	return box.incarnation, slices.Concat(f.st.joined[user], f.st.dmPeers[user])
}

// add adds a mailbox, which can be nil. The scan reaches only as far as the mailboxes have messages.
func (s *search) add(st *state, box *mailbox, conversation string) {
	if box == nil {
		return
	}
	n := st.directory.countUpTo(box, uint64(s.Before)-1) // 0 becomes the greatest position
	if n == 0 {
		return
	}
	first, last := st.directory.position(box, 0), st.directory.position(box, n-1)
	s.floor, s.before = min(s.floor, first&^copyMask), max(s.before, (last|copyMask)+1)
	s.boxes[box.incarnation] = searchedMailbox{conversation, s.markLaterEdits(st.editIndexes[box.incarnation], last)}
}

// markLaterEdits notes the messages up to a position that were edited after it. The scan will not see these
// edits. If there are too many, it returns the ID at which it has stopped.
func (s *search) markLaterEdits(l editIndex, last uint64) (unsure uint64) {
	most := len(s.edited) + maxEdited
	for _, v := range slices.Backward(l.byOriginal[:l.countEditsUpTo(last)]) {
		if v.pos > last {
			if s.edited[v.original] = true; len(s.edited) == most {
				return v.original
			}
		}
	}
	return 0
}

// scanRecent begins a step with the messages in memory.
func (s *search) scanRecent(st *state) {
	s.bytes, s.candidates = 0, s.candidates[:0]
	for _, d := range [...]*delta{st.active, st.older} {
		for pos, value := range d.mail.before(s.before) {
			if h, text, _ := openRecent(value); !s.scan(pos, &h, text) {
				return
			}
		}
		s.before = min(s.before, d.from)
	}
}

// scanStored ends a step with the messages in the checkpoint.
func (s *search) scanStored(tx *bbolt.Tx) (r parley.Result, err error) {
	if s.bytes >= stepBytes || s.before <= s.floor {
		return r, nil
	}
	c := tx.Bucket(bucketMail.name).Cursor()
	first := c.Prev
	if key, _ := c.Seek(mailKey(nil, s.before)); key == nil {
		first = c.Last
	}
	for key, value := first(); key != nil; key, value = c.Prev() {
		s.ahead.Before(value)
		h, text, ok := readHeader(value[4:]) // the history checks the checksums of candidates
		if !ok {
			return r, bucketMail.malformed(key)
		}
		if !s.scan(binary.BigEndian.Uint64(key), &h, text) {
			return r, nil
		}
	}
	s.before = 0
	return r, nil
}

// scan looks at the next older message. It returns false if the step ends before it. No step ends between
// the copies of a message.
func (s *search) scan(pos uint64, h *messageHeader, text []byte) bool {
	id := pos &^ copyMask
	switch {
	case id < s.floor || h.time < s.since:
		s.before = 0
		return false
	case id != s.before && s.bytes >= stepBytes:
		return false
	}
	s.before, s.bytes = id, s.bytes+maxHeaderLen+len(text)
	box, readable := s.boxes[h.box]
	body := int(h.senderLen) + int(h.attrLen)
	switch {
	case !readable || !s.hasSender(text[:body]):
	case h.editOf != 0:
		if s.hasWords(text[body:]) {
			s.edited[h.editOf] = true
		}
	case s.until != 0 && h.time >= s.until:
	case id <= box.maybeEditedUpTo || s.edited[id] || s.hasWords(text[body:]) || h.attrLen > 0 && s.fileHasWord(text[h.senderLen:body]):
		s.candidates = append(s.candidates, candidate{parley.MessageID(id), box.conversation})
	}
	return true
}

// matches decides about a candidate, as the history shows it.
func (s *search) matches(m parley.Message) bool {
	switch m.Attributes.Kind() {
	case parley.KindReaction, parley.KindConfirm, parley.KindRedaction, parley.KindRedacted:
		return false
	}
	ofHook := isRoom(m.From) && bytes.Equal(s.fold([]byte(m.Attributes.Get(parley.AttrName))), s.sender)
	return (s.From == "" || ofHook || name.Same(m.From, s.From)) && s.hasWords([]byte(m.Body+"\n"+m.Attributes.Get(parley.AttrFileName)))
}

// matcher finds words in texts, without regard to case. It sees millions of texts in a second, so it
// allocates nothing.
type matcher struct {
	words  [][]byte // folded
	sender []byte   // folded
	buf    []byte
}

func newMatcher(q parley.Search) (m matcher) {
	for _, w := range q.Words {
		m.words = append(m.words, bytes.Clone(m.fold([]byte(w))))
	}
	if n, err := name.Parse(q.From); err == nil {
		q.From = n.DisplayName
	}
	m.sender = bytes.Clone(m.fold([]byte(q.From)))
	return m
}

// hasSender returns whether the sender's name is somewhere in a text.
func (m *matcher) hasSender(text []byte) bool {
	return len(m.sender) == 0 || bytes.Contains(m.fold(text), m.sender)
}

func (m *matcher) hasWords(text []byte) bool {
	text = m.fold(text)
	for _, w := range m.words {
		if !bytes.Contains(text, w) {
			return false
		}
	}
	return true
}

// fileHasWord returns whether attributes name a file with one of the words. The body or an edit can have the others.
func (m *matcher) fileHasWord(attributes []byte) bool {
	_, rest, ok := bytes.Cut(attributes, []byte("\n"+parley.AttrFileName+"="))
	if !ok {
		return false
	}
	file, _, _ := bytes.Cut(rest, []byte("\n"))
	file = m.fold(file)
	return slices.ContainsFunc(m.words, func(w []byte) bool { return bytes.Contains(file, w) })
}

// fold returns a text in small letters. It is valid until the next call.
func (m *matcher) fold(text []byte) []byte {
	const each, high = 0x0101010101010101, 0x8080808080808080
	out := m.buf[:0]
	for len(text) > 0 {
		if len(text) >= 8 {
			if x := binary.LittleEndian.Uint64(text); x&high == 0 { // eight characters of ASCII
				capitals := (x + each*(0x80-'A')) &^ (x + each*(0x7f-'Z')) & high
				out, text = binary.LittleEndian.AppendUint64(out, x|capitals>>2), text[8:]
				continue
			}
		}
		r, n := utf8.DecodeRune(text)
		if int(r) < len(lowerCase) {
			r = lowerCase[r]
		} else {
			r = unicode.ToLower(r)
		}
		out, text = utf8.AppendRune(out, r), text[n:]
	}
	m.buf = out
	return out
}

// lowerCase has the small form of the characters with one or two bytes, such as Latin, Greek and Cyrillic ones.
var lowerCase = func() (all [0x800]rune) {
	for r := range all {
		all[r] = unicode.ToLower(unicode.ToUpper(rune(r))) // ς and σ have the same capital
	}
	return all
}()
