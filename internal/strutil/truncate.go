// Package strutil has string functions that the standard library lacks.
package strutil

import "unicode/utf8"

// Truncate returns at most the first n bytes of s, without splitting a UTF-8 sequence. n must not be
// negative. Even if s is not valid UTF-8, the cut is at most [utf8.UTFMax] bytes before n.
//
// The state machine uses Truncate, so a change of its results needs a new version of the state.
func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	shortest := max(n-utf8.UTFMax, 0)
	for n > shortest && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}
