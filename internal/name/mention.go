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

// Mention is a place in a text that may mention somebody. Only the members of the room decide whether
// it does.
type Mention struct {
	// Keys are the case-folded names that it could mean, longest first: "@Ann." is "ann." or "ann".
	// There is at least one. A word for everybody, such as "@here", has the key "all". "@channel"
	// and "@everyone" have their own key before that, because an older user can have such a name.
	Keys []string
	// Typed is the name as it was typed, without the @ and final punctuation: "Ann". It need not be a
	// valid name.
	Typed string
	// Explicit is true for "@ann": the writer means a person, even if nobody has this name. It is false
	// for "ann:" and "@types/node", which are ordinary text unless a member has exactly this name.
	Explicit bool
}

// Mentions yields the possible mentions in a text, with repetitions: first each "@ann", and then each
// "ann:" or "ann," at the start of a line. Code, quotes, links, paths and email addresses have none.
// It takes linear time, and yields at most 128 mentions of each form.
//
// The web client finds the same mentions. Its tests read testdata/mentions.json, too.
func Mentions(text string) iter.Seq[Mention] {
	return func(yield func(Mention) bool) {
		hasAt := strings.Contains(text, "@") || strings.Contains(text, "＠")
		hasAddress := mayAddress(text)
		if !hasAt && !hasAddress || isLog(text) {
			return
		}
		if hasAt && !yieldAfterAt(text, yield) {
			return
		}
		if hasAddress {
			yieldAddressed(text, yield)
		}
	}
}

// yieldAfterAt yields the mentions of the form "@ann". It returns false if yield does.
func yieldAfterAt(text string, yield func(Mention) bool) bool {
	tries := 0
	for run := range prose(text) {
		for word := range wordsAfterAt(run) {
			names := namePrefixes(word)
			tries += max(len(names), 1)
			if tries > maxTries {
				return true
			}
			keys := keysOf(names)
			if len(keys) == 0 {
				continue
			}
			typed := strings.TrimRightFunc(names[0], func(r rune) bool { return !isAlphanumeric(r) })
			if !yield(Mention{Keys: keys, Typed: typed, Explicit: typed != "" && !strings.Contains(typed, "/")}) {
				return false
			}
		}
	}
	return true
}

// yieldAddressed yields the mentions of the form "ann:".
func yieldAddressed(text string, yield func(Mention) bool) {
	tries := 0
	for run, beginsLine := range prose(text) {
		typed := addressee(run)
		if !beginsLine || typed == "" {
			continue
		}
		tries++
		if tries > maxTries {
			return
		}
		key := uncheckedKey(typed)
		if mayBeKey(key) && !meansEverybody(key) && !yield(Mention{Keys: []string{key}, Typed: typed}) {
			return
		}
	}
}

// keysOf returns the keys of the names that follow an @.
func keysOf(names []string) (keys []string) {
	for _, s := range names {
		key := uncheckedKey(s)
		if mayBeKey(key) && !reserved(key) {
			keys = append(keys, key)
		}
		if meansEverybody(key) {
			keys = append(keys, "all")
		}
	}
	return keys
}

// mayBeKey cheaply rules out some keys that no user has, among them all that would break a list of keys.
func mayBeKey(key string) bool {
	isForbidden := func(r rune) bool { return r <= ' ' || strings.ContainsRune(",@*", r) }
	return key != "" && len(key) <= Max && !strings.ContainsFunc(key, isForbidden)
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

// wordsAfterAt yields what follows each @ of a text, up to the next space or @. It skips email
// addresses and paths.
func wordsAfterAt(text string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for word := range strings.FieldsSeq(text) {
			before, rest, found := cutAt(word)
			if !found || isPath(before) {
				continue
			}
			for found {
				last, _ := utf8.DecodeLastRuneInString(before)
				if inWord(last) { // an email address
					break
				}
				before, rest, found = cutAt(rest)
				if !yield(before) {
					return
				}
			}
		}
	}
}

// cutAt cuts a word around its first @, or the full-width ＠ of Chinese and Japanese keyboards.
func cutAt(word string) (before, after string, found bool) {
	i := strings.IndexFunc(word, func(r rune) bool { return r == '@' || r == '＠' })
	if i < 0 {
		return word, "", false
	}
	_, size := utf8.DecodeRuneInString(word[i:])
	return word[:i], word[i+size:], true
}

// isPath reports whether the text before an @ is a path or an address, such as "a.example/" or
// "/home/". "cc/" is not.
func isPath(before string) bool {
	slashes := strings.Count(before, "/")
	return slashes > 1 || slashes == 1 && strings.Contains(before, ".")
}

// namePrefixes returns the prefixes of a word that could be a name, longest first. "ann's" has the
// prefix ann, but "ann-marie" and "ann/src" do not.
func namePrefixes(word string) (names []string) {
	word = word[:min(len(word), 2*Max)]
	if i := strings.IndexAny(word, ",:!?*"); i >= 0 {
		word = word[:i]
	}
	for end := min(len(word), Max); end > 0; end-- {
		next, _ := utf8.DecodeRuneInString(strings.TrimLeft(word[end:], "-_./"))
		if (end == len(word) || utf8.RuneStart(word[end])) && !inWord(next) {
			names = append(names, word[:end])
		}
	}
	return names
}

func isAlphanumeric(r rune) bool { return unicode.In(r, unicode.L, unicode.N, unicode.M) }

// isUnspaced reports whether r is of a script in which no space follows a name.
func isUnspaced(r rune) bool {
	return unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Hangul, unicode.Thai)
}

// inWord reports whether r continues a word.
func inWord(r rune) bool { return isAlphanumeric(r) && !isUnspaced(r) }

// mayAddress reports whether a text may have an addressee. It spares most texts the search for code
// and links.
func mayAddress(text string) bool {
	if !strings.Contains(text, ":") && !strings.Contains(text, ",") {
		return false
	}
	for line := range strings.Lines(text) {
		if word, _ := cutFirstWord(line); word != "" {
			return true
		}
	}
	return strings.Contains(text, fence) // a line also begins after a code block
}

// cutFirstWord cuts a line around the colon or comma that ends its first word. If there is none, or
// the word is too long for a name, it returns "".
func cutFirstWord(line string) (word, rest string) {
	i := strings.IndexAny(line[:min(len(line), Max+1)], ":, ")
	if i < 0 || line[i] == ' ' {
		return "", ""
	}
	return line[:i], line[i+1:]
}

// addressee returns whom a line addresses, as in "ann: look" but not in "root:x:0:0", or "".
func addressee(line string) string {
	word, rest := cutFirstWord(line)
	next, _ := utf8.DecodeRuneInString(rest)
	if rest != "" && !unicode.IsSpace(next) && !isUnspaced(next) {
		return ""
	}
	return word
}
