package strutil

import (
	"strings"
	"unicode"
)

// OneLine replaces each run of white space and control characters by a single space, and trims the text.
func OneLine(text string) string {
	words := strings.FieldsFunc(text, func(r rune) bool {
		return unicode.In(r, unicode.White_Space, unicode.Cc, unicode.Bidi_Control)
	})
	return strings.Join(words, " ")
}
