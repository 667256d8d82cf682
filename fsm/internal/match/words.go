package match

import (
	"bytes"
	"slices"

	"github.com/parley-chat/parley/internal/fold"
)

// MarkupMarks are the characters that clients show as emphasis or code, and not as text.
const MarkupMarks = "*_~`"

// Words finds the words of a search in texts, as substrings of their folded forms. It processes
// millions of texts per second, so it reuses its buffers instead of allocating. It is not safe for
// concurrent use.
type Words struct {
	words            []*searchWord
	folded, unmarked []byte // buffers
}

// searchWord is a word or a phrase to search for.
type searchWord struct {
	folded []byte
	// ignored has the MarkupMarks that a phrase lacks. They do not count in a text, so that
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

// NewWords returns the filter for some words. One that contains a space is a phrase.
func NewWords(words []string) (m Words) {
	for _, word := range words {
		w := &searchWord{folded: fold.Append(nil, []byte(word))}
		if slices.Contains(w.folded, ' ') {
			w.ignored = slices.DeleteFunc([]byte(MarkupMarks), func(c byte) bool { return slices.Contains(w.folded, c) })
		}
		m.words = append(m.words, w)
	}
	return m
}

// AllIn reports whether a text contains all words.
func (m *Words) AllIn(text []byte) bool {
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

// AnyIn reports whether a text contains one of the words. For a file name, that makes a
// candidate, because the body or an edit can contain the others.
func (m *Words) AnyIn(text []byte) bool {
	if len(text) == 0 {
		return false
	}
	m.folded = fold.Append(m.folded[:0], text)
	return slices.ContainsFunc(m.words, func(w *searchWord) bool { return m.contains(m.folded, w) })
}

func (m *Words) contains(folded []byte, w *searchWord) bool {
	for _, mark := range w.ignored {
		if bytes.IndexByte(folded, mark) >= 0 {
			m.unmarked = slices.DeleteFunc(append(m.unmarked[:0], folded...), func(c byte) bool { return c == mark })
			folded = m.unmarked
		}
	}
	return w.isIn(folded)
}
