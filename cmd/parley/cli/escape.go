package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Escape makes untrusted text safe to print on one line of a terminal. It writes Go-style escapes
// for invalid UTF-8, for the characters that [IsUnsafe] reports, and for combining marks beyond the
// first maxMarks on a letter.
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

// EscapeKeepTabs is like [Escape] but preserves tabs, which pasted logs and source code contain.
func EscapeKeepTabs(line string) string {
	parts := strings.Split(line, "\t")
	for i := range parts {
		parts[i] = Escape(parts[i])
	}
	return strings.Join(parts, "\t")
}

// EscapeLines is like [EscapeKeepTabs] but preserves line breaks. It indents continuation lines, so
// that a sender cannot forge a line that looks like somebody else's message.
func EscapeLines(text string) string {
	lines := strings.Split(strings.ReplaceAll(strings.TrimRight(text, "\r\n"), "\r\n", "\n"), "\n")
	for i := range lines {
		lines[i] = EscapeKeepTabs(lines[i])
	}
	return strings.Join(lines, "\n  | ")
}

// maxMarks limits the combining marks on one letter. No language needs more, and thousands of them
// ("Zalgo text") can hang a terminal.
const maxMarks = 10

// newUnsafeDetector returns a function that reports whether a rune must be escaped. The function
// counts consecutive combining marks, so it must see the runes of one text in order.
func newUnsafeDetector() func(rune) bool {
	marks := 0
	return func(r rune) bool {
		if isCombining(r) {
			marks++
		} else {
			marks = 0
		}
		return marks > maxMarks || IsUnsafe(r)
	}
}

// isCombining reports whether r attaches to the character before it.
func isCombining(r rune) bool {
	isSkinTone := r >= 0x1f3fb && r <= 0x1f3ff
	return isSkinTone || unicode.In(r, unicode.M, unicode.Other_Grapheme_Extend, unicode.Join_Control)
}

// IsUnsafe reports whether r could control a terminal, hide text or change its direction. The
// zero-width joiner and non-joiner are allowed, because emoji and some writing systems need them.
func IsUnsafe(r rune) bool {
	switch {
	case unicode.IsControl(r), unicode.Is(unicode.Zl, r), unicode.Is(unicode.Zp, r):
		return true
	case unicode.Is(unicode.Bidi_Control, r):
		return true
	case r == 0x200b, r == 0xfeff, r >= 0x2060 && r <= 0x206f, r >= 0xfff9 && r <= 0xfffb: // invisible formatting
		return true
	case r == 0xe0001: // LANGUAGE TAG; the other tag characters are needed for flag emoji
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

// PrintJSONWith is [PrintJSON] for an object, to which it adds one field.
func PrintJSONWith(w io.Writer, object any, name string, value any) error {
	raw, err := json.Marshal(object)
	if err != nil {
		return err
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(raw, &fields); err != nil {
		return err
	}
	if fields[name], err = json.Marshal(value); err != nil {
		return err
	}
	return PrintJSON(w, fields)
}

// JSONWriter copies JSON to W, and replaces characters that are unsafe for terminals by \u escapes.
// Each Write must consist of whole lines.
type JSONWriter struct{ W io.Writer }

func (j JSONWriter) Write(raw []byte) (int, error) {
	var b strings.Builder
	unsafe := newUnsafeDetector()
	for _, r := range string(raw) {
		switch {
		case !unsafe(r) || r == '\n': // a raw newline can only separate objects
			b.WriteRune(r)
		case r > 0xffff:
			hi, lo := utf16.EncodeRune(r)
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
