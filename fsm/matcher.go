package fsm

import (
	"bytes"
	"encoding/binary"
	"slices"
	"unicode"
	"unicode/utf8"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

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
		if int(r) < len(smallLetters) {
			r = smallLetters[r]
		} else {
			r = unicode.ToLower(r)
		}
		out, text = utf8.AppendRune(out, r), text[n:]
	}
	m.buf = out
	return out
}

// smallLetters has the small form of the characters with one or two bytes, such as Latin, Greek and Cyrillic ones.
var smallLetters = func() (all [0x800]rune) {
	for r := range all {
		all[r] = unicode.ToLower(unicode.ToUpper(rune(r))) // ς and σ have the same capital
	}
	return all
}()
