package name

import (
	"iter"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// maxTries is how many names Calls checks for each of its two forms. The leader does this for all
// messages, so a text must not make it slow.
const maxTries = 128

// Mentions yields the places in a text that may call a user: "@ann" anywhere, and "ann:" or "ann," at the
// start of a line. Links and code call nobody. Each place is the keys of the names that it can mean, the
// longest first: "@ann." is "ann." or "ann". "@all" and "@here" have the key "all".
func Mentions(text string) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		if !strings.ContainsAny(text, "@:,") {
			return
		}
		text := withoutCode(withoutCode(text, "```"), "`")
		for _, form := range [...]iter.Seq[[]string]{afterAt(text), beforeColon(text)} {
			tries := 0
			for names := range form {
				if tries += max(len(names), 1); tries > maxTries {
					break
				}
				if keys := keysOf(names); len(keys) > 0 && !yield(keys) {
					return
				}
			}
		}
	}
}

func keysOf(names []string) (keys []string) {
	for _, s := range names {
		if key := uncheckedKey(s); reserved(key) {
			keys = append(keys, "all")
		} else if key != "" && len(key) <= Max && !strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r == ',' || r == '@' }) {
			keys = append(keys, key)
		}
	}
	return keys
}

// uncheckedKey returns the key of a name, if the name is valid. To check that takes much longer, and a
// short text can have a hundred names.
func uncheckedKey(s string) string {
	if isASCII(s) {
		return strings.ToLower(s)
	}
	s = strings.ReplaceAll(norm.NFKC.String(apostrophes.Replace(s)), "İ", "i\u0307") // ToLower would lose the dot
	return ignored.Replace(norm.NFKC.String(strings.ToLower(s)))
}

// withoutCode replaces what stands between two marks by a space.
func withoutCode(text, mark string) string {
	var b strings.Builder
	for {
		before, rest, _ := strings.Cut(text, mark)
		code, after, closed := strings.Cut(rest, mark)
		switch {
		case !closed:
			return b.String() + text
		case mark == "`" && strings.Contains(code, "\n"): // a single mark in a line is no code
			after = rest
		}
		b.WriteString(before)
		b.WriteByte(' ')
		text = after
	}
}

// afterAt yields for each @ the names that can follow it.
func afterAt(text string) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		for word := range strings.FieldsSeq(text) {
			word, _, _ = strings.Cut(word, "://")
			for named := false; strings.Contains(word, "@"); named = true {
				before, after, _ := strings.Cut(word, "@")
				last, _ := utf8.DecodeLastRuneInString(before)
				if inWord(last) || !named && strings.Contains(before, "/") { // a mail address or a path
					break
				}
				if word = after; !yield(beginnings(after)) {
					return
				}
			}
		}
	}
}

// beginnings returns the beginnings of a word that can be a name, the longest first. "ann-marie" does not
// begin with the name ann, but "ann's" does.
func beginnings(word string) (names []string) {
	word = word[:min(len(word), 2*Max)]
	if i := strings.IndexAny(word, "@,:!?*"); i >= 0 {
		word = word[:i]
	}
	for end := min(len(word), Max); end > 0; end-- {
		next, _ := utf8.DecodeRuneInString(strings.TrimLeft(word[end:], "-_."))
		if (end == len(word) || utf8.RuneStart(word[end])) && !inWord(next) {
			names = append(names, word[:end])
		}
	}
	return names
}

// inWord returns whether a letter continues a word. Some languages have no space after a name.
func inWord(r rune) bool {
	return unicode.In(r, unicode.L, unicode.N, unicode.M) && !unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Hangul, unicode.Thai)
}

// beforeColon yields the first word of each line that goes on with a colon or a comma.
func beforeColon(text string) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		for line := range strings.Lines(text) {
			i := strings.IndexAny(line, ":, ")
			if i <= 0 || i > Max || line[i] == ' ' || strings.HasPrefix(line[i:], "://") || reserved(strings.ToLower(line[:i])) {
				continue
			}
			if !yield([]string{line[:i]}) {
				return
			}
		}
	}
}
