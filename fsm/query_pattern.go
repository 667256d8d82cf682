package fsm

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode"
	"unicode/utf8"
)

// The maximum size of a pattern. Matching can look at each instruction of the compiled
// pattern for each byte of each name.
const (
	maxPattern      = 1 << 10 // bytes
	maxInstructions = 2000    // instructions
)

// pattern selects names.
type pattern struct {
	re     *regexp.Regexp // nil: all names match
	prefix string         // the folded forms of all names that match begin with it
}

func newPattern(text string) (p pattern, err error) {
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
	if prog, err := syntax.Compile(re.Simplify()); err != nil {
		return p, err
	} else if len(prog.Inst) > maxInstructions {
		return p, fmt.Errorf("the pattern compiles to %d instructions: limit %d", len(prog.Inst), maxInstructions)
	}
	p.prefix = keyPrefix(re)
	return p, nil
}

// match returns whether a shown name matches.
func (p *pattern) match(displayName []byte) bool { return p.re == nil || p.re.Match(displayName) }

// keyPrefix returns the prefix of the folded names that can match, "" if it is not known.
// So a list of "^ann" reads only a part of the names.
//
// Patterns match shown names, but the checkpoint is sorted by folded names. Only ASCII
// folds in a simple way. A capital letter at the end does not count, because an accent may
// follow. The lower-case letter and the accent can be one character (J and a caron).
func keyPrefix(re *syntax.Regexp) string {
	var prefix []rune
	var last rune // the last letter, in upper case if that may match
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
			if last = r; sub.Flags&syntax.FoldCase != 0 {
				last = unicode.ToUpper(r)
			}
			prefix = append(prefix, r)
		}
	}
	return foldPrefix(prefix, last)
}

// foldPrefix turns a prefix of shown names into one of folded names. last is its last letter.
func foldPrefix(prefix []rune, last rune) string {
	if unicode.IsUpper(last) {
		prefix = prefix[:len(prefix)-1]
	}
	return strings.ToLower(string(prefix))
}

// flattenConcat returns the expressions that must match one after the other. It opens groups.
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
