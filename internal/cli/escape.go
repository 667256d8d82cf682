package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Escape makes foreign text safe to print on one line of a terminal. It escapes control
// characters, characters that hide or change the direction of text, and more than maxMarks marks
// on one letter.
func Escape(s string) string {
	if utf8.ValidString(s) && !strings.ContainsFunc(s, newUnsafeDetector()) {
		return s
	}
	unsafe := newUnsafeDetector()
	var b strings.Builder
	for i := 0; i < len(s); {
		r, n := utf8.DecodeRuneInString(s[i:])
		switch {
		case r == utf8.RuneError && n == 1:
			fmt.Fprintf(&b, `\x%02x`, s[i])
		case !unsafe(r):
			b.WriteRune(r)
		case r == '\n':
			b.WriteString(`\n`)
		case r == '\r':
			b.WriteString(`\r`)
		case r == '\t':
			b.WriteString(`\t`)
		case r < 0x80:
			fmt.Fprintf(&b, `\x%02x`, r)
		case r > 0xffff:
			fmt.Fprintf(&b, `\U%08x`, r)
		default:
			fmt.Fprintf(&b, `\u%04x`, r)
		}
		i += n
	}
	return b.String()
}

// EscapeKeepTabs is visible for a line of a log or a program, in which tabs stay.
func EscapeKeepTabs(line string) string {
	parts := strings.Split(line, "\t")
	for i := range parts {
		parts[i] = Escape(parts[i])
	}
	return strings.Join(parts, "\t")
}

// EscapeLines is visible for a text that may have several lines. All but the first are indented, so that
// none can pass for a message of somebody else.
func EscapeLines(text string) string {
	lines := strings.Split(strings.ReplaceAll(strings.TrimRight(text, "\r\n"), "\r\n", "\n"), "\n")
	for i := range lines {
		lines[i] = EscapeKeepTabs(lines[i])
	}
	return strings.Join(lines, "\n  | ")
}

// maxMarks is how many marks one letter can have. No language needs more, and thousands could stop a
// terminal.
const maxMarks = 10

// newUnsafeDetector returns a function that reports for each character of a text, in their order, whether
// it must not reach a terminal.
func newUnsafeDetector() func(rune) bool {
	marks := 0
	return func(r rune) bool {
		if marks++; !unicode.In(r, unicode.M, unicode.Other_Grapheme_Extend, unicode.Join_Control) && (r < 0x1f3fb || r > 0x1f3ff) { // skin colours
			marks = 0
		}
		return marks > maxMarks || IsUnsafe(r)
	}
}

// IsUnsafe reports whether a character must not reach a terminal. U+200C and U+200D are
// allowed, because scripts and emoji need them.
func IsUnsafe(r rune) bool {
	switch {
	case unicode.IsControl(r), unicode.Is(unicode.Zl, r), unicode.Is(unicode.Zp, r):
		return true
	case unicode.Is(unicode.Bidi_Control, r):
		return true
	case r == 0x200b, r == 0xfeff, r >= 0x2060 && r <= 0x206f, r >= 0xfff9 && r <= 0xfffb:
		return true
	case r == 0xe0001: // a tag; the other tags make flags
		return true
	}
	return false
}

// PrintJSON prints v as one line, with unsafe characters escaped.
func PrintJSON(w io.Writer, v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_, err = JSONWriter{w}.Write(append(raw, '\n'))
	return err
}

// JSONWriter writes JSON with unsafe characters escaped. Each Write must have whole
// lines.
type JSONWriter struct{ W io.Writer }

func (j JSONWriter) Write(raw []byte) (int, error) {
	var b strings.Builder
	unsafe := newUnsafeDetector()
	for _, r := range string(raw) {
		switch {
		case !unsafe(r) || r == '\n': // only between objects
			b.WriteRune(r)
		case r > 0xffff:
			hi, lo := surrogates(r)
			fmt.Fprintf(&b, `\u%04x\u%04x`, hi, lo)
		default:
			fmt.Fprintf(&b, `\u%04x`, r)
		}
	}
	if _, err := io.WriteString(j.W, b.String()); err != nil {
		return 0, err
	}
	return len(raw), nil
}

func surrogates(r rune) (hi, lo rune) {
	r -= 0x10000
	return 0xd800 + r>>10, 0xdc00 + r&0x3ff
}
