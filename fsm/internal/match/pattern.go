// Package match has the two text filters of the state machine's queries: a [Pattern] selects names in a
// listing, and [Words] selects messages in a search.
package match

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits on a name pattern. They bound the cost of a listing, because matching can execute every
// instruction of the compiled regular expression for each byte of each name.
const (
	maxPattern      = 1 << 10 // bytes of the regular expression
	maxInstructions = 2000    // instructions of its compiled program
)

// Pattern is a regular expression that filters a listing of users or rooms by display name.
type Pattern struct {
	re     *regexp.Regexp // nil matches all names
	prefix string         // common prefix of the folded names that can match; may be ""
}

// Compile parses a regular expression in the syntax of package regexp. The empty one matches all names. It
// returns an error that names the limit if the text exceeds 1,024 bytes, or its program 2,000 instructions.
func Compile(text string) (p Pattern, err error) {
	if text == "" {
		return p, nil
	}
	if len(text) > maxPattern {
		return p, fmt.Errorf("the pattern has %d bytes: limit %d", len(text), maxPattern)
	}
	if p.re, err = regexp.Compile(text); err != nil {
		return p, err
	}
	re, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return p, err
	}
	prog, err := syntax.Compile(re.Simplify())
	if err != nil {
		return p, err
	}
	if len(prog.Inst) > maxInstructions {
		return p, fmt.Errorf("the pattern compiles to %d instructions: limit %d", len(prog.Inst), maxInstructions)
	}
	p.prefix = keyPrefix(re)
	return p, nil
}

// KeyPrefix returns a prefix that the folded forms of all matching names share. It may be "".
func (p *Pattern) KeyPrefix() string { return p.prefix }

// Match reports whether a display name matches the pattern.
func (p *Pattern) Match(displayName []byte) bool { return p.re == nil || p.re.Match(displayName) }

// keyPrefix returns a prefix that all folded names matching re share, or "" if none is known. It
// turns a listing for "^ann" into a range scan.
//
// Patterns match display names, but the checkpoint is sorted by folded names. Only ASCII folds
// predictably, so the prefix stops at the first other character. A final capital letter is left
// out, too: if a combining accent follows, folding can merge the two into one character, as with
// J and a caron.
func keyPrefix(re *syntax.Regexp) string {
	var prefix []rune
	var last rune // the prefix's last character, in upper case if the pattern can match that
	for i, sub := range flattenConcat(re) {
		if i == 0 {
			if sub.Op != syntax.OpBeginText {
				return ""
			}
			continue
		}
		if sub.Op != syntax.OpLiteral {
			break
		}
		for _, r := range sub.Rune {
			if r >= utf8.RuneSelf {
				return foldPrefix(prefix, last)
			}
			last = r
			if sub.Flags&syntax.FoldCase != 0 {
				last = unicode.ToUpper(r)
			}
			prefix = append(prefix, r)
		}
	}
	return foldPrefix(prefix, last)
}

// foldPrefix converts an ASCII prefix of display names to a prefix of folded names. It drops the
// last character if that is a capital letter, which could merge with a following accent.
func foldPrefix(prefix []rune, last rune) string {
	if unicode.IsUpper(last) {
		prefix = prefix[:len(prefix)-1]
	}
	return strings.ToLower(string(prefix))
}

// flattenConcat returns the sequence of subexpressions that re concatenates, looking through
// capture groups.
func flattenConcat(re *syntax.Regexp) []*syntax.Regexp {
	switch re.Op {
	case syntax.OpCapture:
		return flattenConcat(re.Sub[0])
	case syntax.OpConcat:
		var all []*syntax.Regexp
		for _, sub := range re.Sub {
			all = append(all, flattenConcat(sub)...)
		}
		return all
	}
	return []*syntax.Regexp{re}
}
