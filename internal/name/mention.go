package name

import (
	"iter"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// maxTries limits the candidate names that Mentions checks for each of the two forms of a mention.
// The leader scans every message, so no text may make this slow.
const maxTries = 128

// Mentions yields the possible mentions in a text: "@ann" anywhere, and "ann:" or "ann," at the start
// of a line. Links and code mention nobody. For each mention it yields the keys of the names that it
// could mean, longest first: "@ann." is "ann." or "ann". "@all" and "@here" have the key "all".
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

// uncheckedKey is like Key for a valid name, but skips validation. That is much slower, and even a
// short text can contain a hundred candidates.
func uncheckedKey(s string) string {
	if isASCII(s) {
		return strings.ToLower(s)
	}
	s = strings.ReplaceAll(norm.NFKC.String(apostrophes.Replace(s)), "İ", "i\u0307") // ToLower would lose the dot
	return ignored.Replace(norm.NFKC.String(strings.ToLower(s)))
}

// withoutCode replaces each code span that is delimited by mark with a space.
func withoutCode(text, mark string) string {
	var b strings.Builder
	for {
		before, rest, _ := strings.Cut(text, mark)
		code, after, closed := strings.Cut(rest, mark)
		switch {
		case !closed:
			return b.String() + text
		case mark == "`" && strings.Contains(code, "\n"): // inline code cannot span lines
			after = rest
		}
		b.WriteString(before)
		b.WriteByte(' ')
		text = after
	}
}

// afterAt yields, for each @, the candidate names that follow it.
func afterAt(text string) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		for word := range strings.FieldsSeq(text) {
			word, _, _ = strings.Cut(word, "://")
			for named := false; strings.Contains(word, "@"); named = true {
				before, after, _ := strings.Cut(word, "@")
				last, _ := utf8.DecodeLastRuneInString(before)
				if inWord(last) || !named && strings.Contains(before, "/") { // an email address or a path
					break
				}
				word = after
				if !yield(namePrefixes(after)) {
					return
				}
			}
		}
	}
}

// namePrefixes returns the prefixes of a word that could be a name, longest first. "ann's" has the
// prefix ann, but "ann-marie" does not.
func namePrefixes(word string) (names []string) {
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

// inWord reports whether r continues a word. Scripts in which no space follows a name never do.
func inWord(r rune) bool {
	return unicode.In(r, unicode.L, unicode.N, unicode.M) &&
		!unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Hangul, unicode.Thai)
}

// beforeColon yields the first word of each line if a colon or a comma follows it.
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
