// Package name validates the names of users and rooms, decides when two names are the same, and
// finds mentions in a text. Nothing else in this module compares names case-insensitively.
//
// The rules follow RFC 8265 (class IdentifierClass of RFC 8264) and Unicode TR 39. Their tables
// change with the version of Go, so nodes could disagree. Names are therefore checked before they
// enter the log. The result of applying an entry must not depend on whether a name is valid.
package name

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/secure/bidirule"
	"golang.org/x/text/secure/precis"
	"golang.org/x/text/unicode/bidi"
	"golang.org/x/text/unicode/norm"
)

// Max is the maximum length of a name in bytes. It applies to the input, the display name and the key.
const Max = 64

// Reasons why a name is refused.
var (
	ErrEmpty    = errors.New("the name is empty")
	ErrLong     = errors.New("the name is too long: limit 64 bytes")
	ErrComma    = errors.New("the name has a comma")
	ErrChars    = errors.New("the name has a character that is not allowed: use letters, digits and ASCII punctuation, but no spaces or emoji")
	ErrScripts  = errors.New("a word of the name mixes letters of different scripts, such as Latin and Cyrillic: use one of them")
	ErrIsRoom   = errors.New("a name that begins with # is the name of a room")
	ErrUser     = errors.New("the name of a user has none of # ! @ : $ * ? and begins with none of the signs & + % ~ - . that IRC uses")
	ErrRoom     = errors.New("the name of a room begins with #, and has no * or ?")
	ErrReserved = errors.New("the name stands for several users: choose another one")
)

// Name is a valid name.
type Name struct {
	// Key is the case-folded form: two names are the same if their keys are equal. It is itself a
	// valid name.
	Key string
	// DisplayName is the name as its owner typed it, after Unicode normalization.
	DisplayName string
}

// Parse checks the name of a room, which begins with #, or of a user.
func Parse(s string) (Name, error) {
	if IsRoom(s) {
		return Room(s)
	}
	return User(s)
}

// User checks the name of a user.
func User(s string) (Name, error) {
	n, err := check(s)
	switch {
	case err != nil:
		return Name{}, err
	case IsRoom(n.Key):
		return Name{}, ErrIsRoom
	case strings.ContainsAny(n.Key, "#!@:$*?") || strings.ContainsRune("&+%~-.", rune(n.Key[0])): // IRC gives them a meaning
		return Name{}, ErrUser
	case reserved(n.Key):
		return Name{}, ErrReserved
	}
	return n, nil
}

// NewUser checks the name of a user who is being created. Unlike [User], it also refuses "channel"
// and "everyone". Users who had these names before they were reserved can still log in.
func NewUser(s string) (Name, error) {
	n, err := User(s)
	if err == nil && meansEverybody(n.Key) {
		return Name{}, ErrReserved
	}
	return n, err
}

// Room checks the name of a room. What follows the # has the rules of [User], but can also have
// punctuation.
func Room(s string) (Name, error) {
	rest, ok := strings.CutPrefix(s, "#")
	if !ok || rest == "" {
		return Name{}, ErrRoom
	}
	n, err := check(rest)
	switch {
	case err != nil:
		return Name{}, err
	case strings.ContainsAny(n.Key, "*?"):
		return Name{}, ErrRoom
	case max(len(rest), len(n.Key), len(n.DisplayName)) >= Max:
		return Name{}, ErrLong
	}
	return Name{Key: "#" + n.Key, DisplayName: "#" + n.DisplayName}, nil
}

// IsRoom reports whether a valid name is the name of a room.
func IsRoom(s string) bool { return strings.HasPrefix(s, "#") }

// Key returns the case-folded key of a user's or room's name. An invalid name is returned unchanged,
// so that it can never match a valid one.
func Key(s string) string {
	if n, err := Parse(s); err == nil {
		return n.Key
	}
	return s
}

// Same reports whether two names mean the same user or room.
func Same(a, b string) bool { return a == b || Key(a) == Key(b) }

// reserved reports whether a key mentions all members of a room, and so cannot name a user.
func reserved(key string) bool { return key == "all" || key == "here" }

// meansEverybody reports whether a key after an @ mentions all members of a room.
func meansEverybody(key string) bool { return reserved(key) || key == "channel" || key == "everyone" }

// check applies the rules that the names of users and rooms have in common.
func check(s string) (n Name, err error) {
	switch {
	case s == "":
		return Name{}, ErrEmpty
	case len(s) > Max:
		return Name{}, ErrLong
	case isASCII(s):
		n = Name{Key: strings.ToLower(s), DisplayName: s}
	default:
		if n, err = checked.get(s); err != nil {
			return Name{}, err
		}
	}
	switch {
	case len(n.DisplayName) > Max || len(n.Key) > Max:
		return Name{}, ErrLong
	case strings.Contains(n.Key, ","): // also if it was a full-width comma
		return Name{}, ErrComma
	case strings.ContainsFunc(n.Key, func(r rune) bool { return r <= ' ' || r == 0x7f }):
		return Name{}, ErrChars
	}
	return n, nil
}

// cache memoizes normalize for names that are not ASCII. Normalizing one takes 10 µs, and the IRC
// gateway compares names for each client that gets a message.
type cache struct {
	mu    sync.RWMutex
	names map[string]Name
}

const maxCache = 4096 // names

var checked = cache{names: make(map[string]Name)}

func (c *cache) get(s string) (Name, error) {
	c.mu.RLock()
	n, ok := c.names[s]
	c.mu.RUnlock()
	if ok {
		return n, nil
	}
	s = strings.Clone(s) // s may be a substring that would pin a large text in memory
	n, err := normalize(s)
	if err != nil {
		return Name{}, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.names) == maxCache {
		clear(c.names)
	}
	c.names[s] = n
	return n, nil
}

// normalize returns the key and the display name of a name that is not ASCII.
func normalize(s string) (n Name, err error) {
	if !utf8.ValidString(s) {
		return Name{}, ErrChars
	}
	n.DisplayName = toDisplayName(s)
	if n.Key, err = fold(n.DisplayName); err != nil {
		return Name{}, err
	}
	// RFC 8265 does not promise that folding is idempotent. Refuse names for which it is not, because
	// a name that the cluster lists must resolve to the same user again.
	if again, err := fold(n.Key); err != nil || again != n.Key || toDisplayName(n.DisplayName) != n.DisplayName {
		return Name{}, ErrChars
	}
	return n, nil
}

func isASCII(s string) bool {
	for i := range len(s) {
		if s[i] >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

// keyboardLetters are the Armenian, Thai and Lao letters that NFKC would decompose although they
// have keys of their own. People expect to see them in their display names.
const keyboardLetters = "\u0587\u0e33\u0eb3\u0edc\u0edd"

// apostrophes replaces the letters that phones type for an apostrophe.
var apostrophes = strings.NewReplacer("\u2019", "'", "\u2018", "'", "\u02bc", "'", "\u02bb", "'")

// toDisplayName normalizes a name to NFKC, except for the keyboardLetters.
func toDisplayName(s string) string {
	s = apostrophes.Replace(s)
	var b strings.Builder
	for s != "" {
		i := strings.IndexAny(s, keyboardLetters)
		if i < 0 {
			i = len(s)
		}
		b.WriteString(norm.NFKC.String(s[:i]))
		_, n := utf8.DecodeRuneInString(s[i:])
		b.WriteString(s[i : i+n])
		s = s[i+n:]
	}
	return b.String()
}

// lower is UsernameCaseMapped of RFC 8265 without the Bidi Rule, which refuses Latin names such as
// "José.".
var lower = precis.NewIdentifier(precis.LowerCase(), precis.Norm(norm.NFKC))

// ignored removes differences that readers cannot see, or that upper case does not preserve: the
// zero-width joiners, which precis allows only within words of some scripts, and the Greek final sigma.
var ignored = strings.NewReplacer("\u200c", "", "\u200d", "", "ς", "σ")

// fold returns the key of a display name.
func fold(displayName string) (key string, err error) {
	if key, err = lower.String(norm.NFKC.String(displayName)); err != nil {
		return "", ErrChars
	}
	key = ignored.Replace(key)
	words := strings.FieldsFunc(key, func(r rune) bool { return strings.ContainsRune("-_./", r) })
	switch {
	case hasRightToLeft(key) && !bidirule.ValidString(key):
		return "", ErrChars
	case slices.ContainsFunc(words, mixesScripts): // checked per word, so dev-серверы is fine
		return "", ErrScripts
	}
	return key, nil
}

// hasRightToLeft reports whether s has letters that are written from right to left.
func hasRightToLeft(s string) bool {
	return strings.ContainsFunc(s, func(r rune) bool {
		p, _ := bidi.LookupRune(r)
		return p.Class() == bidi.R || p.Class() == bidi.AL
	})
}

// mixtures are the sets of scripts that languages mix; see "Highly Restrictive" in Unicode TR 39.
var mixtures = [][]*unicode.RangeTable{
	{unicode.Latin, unicode.Han, unicode.Hiragana, unicode.Katakana},
	{unicode.Latin, unicode.Han, unicode.Bopomofo},
	{unicode.Latin, unicode.Han, unicode.Hangul},
}

// mixesScripts reports whether a word combines scripts that no language mixes, as homograph attacks do.
func mixesScripts(word string) bool {
	var letters []rune // without the characters that all scripts share
	for _, r := range word {
		if !unicode.In(r, unicode.Common, unicode.Inherited) {
			letters = append(letters, r)
		}
	}
	if len(letters) == 0 {
		return false
	}
	all := func(tables ...*unicode.RangeTable) bool {
		for _, r := range letters {
			if !unicode.In(r, tables...) {
				return false
			}
		}
		return true
	}
	for _, tables := range mixtures {
		if all(tables...) {
			return false
		}
	}
	for _, table := range unicode.Scripts {
		if unicode.Is(table, letters[0]) {
			return !all(table)
		}
	}
	return false // a letter that is newer than the tables: precis refuses it
}
