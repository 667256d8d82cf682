package fsm

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fold"
	"github.com/parley-chat/parley/internal/name"
)

// markupMarks are the characters that clients show as emphasis or code, and not as text.
const markupMarks = "*_~`"

// matcher finds the words of a search in texts, as substrings of their folded forms. It processes
// millions of texts per second, so it reuses its buffers instead of allocating.
type matcher struct {
	words            []*searchWord
	folded, unmarked []byte // buffers
}

// searchWord is a word or a phrase to search for.
type searchWord struct {
	folded []byte
	// ignored has the markupMarks that a phrase lacks. They do not count in a text, so that
	// "disk full" is found in "*disk* full".
	ignored []byte
	anchor  int // index of the byte in folded that isIn looks for
}

// isIn is like [bytes.Contains]. That looks for a word's first byte, which half of all bytes in a
// Russian text equal. This one goes on to the word's next byte after each false hit, so that it
// mostly looks for a rare one.
func (w *searchWord) isIn(text []byte) bool {
	for !bytes.HasPrefix(text, w.folded) {
		if len(text) <= len(w.folded) {
			return false
		}
		skip := bytes.IndexByte(text[1+w.anchor:], w.folded[w.anchor])
		if skip < 0 {
			return false
		}
		text = text[1+skip:]
		w.anchor = (w.anchor + 1) % len(w.folded)
	}
	return true
}

func newMatcher(words []string) (m matcher) {
	for _, word := range words {
		w := &searchWord{folded: fold.Append(nil, []byte(word))}
		if slices.Contains(w.folded, ' ') {
			w.ignored = slices.DeleteFunc([]byte(markupMarks), func(c byte) bool { return slices.Contains(w.folded, c) })
		}
		m.words = append(m.words, w)
	}
	return m
}

// hasWords reports whether a text contains all words.
func (m *matcher) hasWords(text []byte) bool {
	if len(m.words) == 0 {
		return true
	}
	m.folded = fold.Append(m.folded[:0], text)
	for i, w := range m.words {
		if !m.contains(m.folded, w) {
			// Try this word first in the next text, so that many common words cost no more than one rare word.
			m.words[0], m.words[i] = w, m.words[0]
			return false
		}
	}
	return true
}

// hasAnyWord reports whether a text contains one of the words. For a file name, that makes a
// candidate, because the body or an edit can contain the others.
func (m *matcher) hasAnyWord(text []byte) bool {
	if len(text) == 0 {
		return false
	}
	m.folded = fold.Append(m.folded[:0], text)
	return slices.ContainsFunc(m.words, func(w *searchWord) bool { return m.contains(m.folded, w) })
}

func (m *matcher) contains(folded []byte, w *searchWord) bool {
	for _, mark := range w.ignored {
		if bytes.IndexByte(folded, mark) >= 0 {
			m.unmarked = slices.DeleteFunc(append(m.unmarked[:0], folded...), func(c byte) bool { return c == mark })
			folded = m.unmarked
		}
	}
	return w.isIn(folded)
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
