// Package fold maps texts that look the same to the same bytes, so that a search can compare them.
//
// It starts from Unicode's NFKC_Casefold (UAX #44), which removes the differences of case, width and
// ligatures, and invisible characters. It also removes accents, and the differences between kinds of
// quotes, dashes and spaces. Marks that make another letter stay, as in й, が and कि.
//
// Unicode's tables change with the version of Go, so a folded text must not be stored, and applying
// a log entry must not depend on it. The web client has the same rules in lib/search.js, and its
// tests read testdata/texts.json, too.
package fold

import (
	"strings"
	"unicode"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"
)

// Punctuation maps all spaces, quotes and dashes, and full-width characters, to those of ASCII. It
// returns -1 for an invisible character, as [strings.Map] expects, and leaves the others unchanged.
func Punctuation(r rune) rune {
	switch {
	case unicode.IsSpace(r):
		return ' '
	case unicode.In(r, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point):
		return -1
	case unicode.Is(unicode.Dash, r):
		return '-'
	case strings.ContainsRune("‘’‚‛‹›′´ʹʻʼ׳", r):
		return '\''
	case strings.ContainsRune("“”„‟«»″ʺ״「」『』｢｣〝〞〟", r):
		return '"'
	case '！' <= r && r <= '～':
		return r - '！' + '!'
	}
	return r
}

// accents are the marks that people leave out when they search.
var accents = &unicode.RangeTable{R16: []unicode.Range16{
	{Lo: 0x0300, Hi: 0x036f, Stride: 1}, // Latin, Greek and Cyrillic
	{Lo: 0x0591, Hi: 0x05bd, Stride: 1}, // Hebrew cantillation and vowel points
	{Lo: 0x05bf, Hi: 0x05c1, Stride: 2},
	{Lo: 0x05c2, Hi: 0x05c7, Stride: 5},
	{Lo: 0x064b, Hi: 0x065f, Stride: 1}, // Arabic vowel signs and hamza
	{Lo: 0x0670, Hi: 0x0670, Stride: 1},
}}

// variants replaces the characters that Unicode does not decompose, by what people type for them.
var variants = strings.NewReplacer(
	"æ", "ae", "œ", "oe", "ø", "o", "đ", "d", "ð", "d", "ħ", "h", "ı", "i", "ł", "l",
	"\u2044", "/", // the fraction slash, as in ½
	"\u06cc", "\u064a", "\u06a9", "\u0643", // Persian yeh and kaf look like the Arabic ones
	"\u0640", "", // the tatweel only stretches an Arabic word
)

// foldRune returns the folded form of one character. It defines what [Append] does, and is much
// too slow for a search.
func foldRune(r rune) string {
	s := strings.Map(Punctuation, string(r))
	if isSpacingForm(r) {
		return s
	}
	// cases.Fold swaps the two cases of Cherokee, so it must see only one of them. See findings/.
	s = cases.Fold().String(strings.ToLower(norm.NFKC.String(s)))
	var folded strings.Builder
	for _, c := range norm.NFKC.String(s) {
		if keepsMarks(c) {
			folded.WriteRune(c)
		} else {
			folded.WriteString(strings.Map(dropAccent, norm.NFD.String(string(c))))
		}
	}
	return variants.Replace(strings.Map(Punctuation, folded.String()))
}

// isSpacingForm reports whether r is an accent or a Korean letter that stands alone, such as ¨ or ㅠ.
// NFKC would turn it into one that joins the character before it.
func isSpacingForm(r rune) bool {
	return unicode.Is(unicode.Sk, r) || 'ㄱ' <= r && r <= 'ㆎ'
}

// keepsMarks reports whether a lower-case character must not be decomposed, because its first part
// means something else: и is not й, か is not が, 하 is not 한, and = is not ≠. Russians write е for ё.
func keepsMarks(r rune) bool {
	return unicode.In(r, unicode.Cyrillic, unicode.Hiragana, unicode.Katakana, unicode.Hangul, unicode.Sm) &&
		!strings.ContainsRune("ёѐѝ", r)
}

// composingMarks are the characters that can be the second part of one that [keepsMarks].
var composingMarks = &unicode.RangeTable{R16: []unicode.Range16{
	{Lo: 0x0300, Hi: 0x036f, Stride: 1}, // accents
	{Lo: 0x1161, Hi: 0x11c2, Stride: 1}, // Korean vowels and final consonants
	{Lo: 0x3099, Hi: 0x309a, Stride: 1}, // Japanese voicing marks
	{Lo: 0xff9e, Hi: 0xff9f, Stride: 1}, // the same in half width
}}

func dropAccent(r rune) rune {
	if unicode.Is(accents, r) {
		return -1
	}
	return r
}
