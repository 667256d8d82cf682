package match

import (
	"regexp"
	"regexp/syntax"
	"strings"
	"testing"
	"unicode"

	"github.com/parley-chat/parley/internal/name"
)

// TestKeyPrefix checks that the prefix derived from a pattern is shared by the folded form of every
// matching name, even if a combining mark follows that merges with the lower-case letter before it.
func TestKeyPrefix(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ pattern, prefix string }{
		{"^bench-12", "bench-12"}, {"^Bench", "bench"}, {"^BencH", "benc"}, {"^(ab)c", "abc"}, {"^aé", "a"},
		{"(?i)^user-1", "user-1"}, {"(?i)^user", "use"}, {`\Aab$`, "ab"}, {"^ab*", "a"}, {"^a*", ""}, {"^a|^b", ""}, {"abc", ""},
		{"^", ""}, {"", ""}, {"(?m)^ab", ""}, {"^^ab", ""},
	} {
		re, err := syntax.Parse(c.pattern, syntax.Perl)
		if err != nil {
			t.Fatal(err)
		}
		if p := keyPrefix(re); p != c.prefix {
			t.Errorf("%s: prefix %q, want %q", c.pattern, p, c.prefix)
		}
	}
	var after []rune
	latinGreekFullwidth := &unicode.RangeTable{
		R16: []unicode.Range16{{0x80, 0x24f, 1}, {0x370, 0x3ff, 1}, {0xff00, 0xffef, 1}},
	}
	for _, table := range []*unicode.RangeTable{unicode.Mn, unicode.Mc, unicode.Lm, unicode.Sk, latinGreekFullwidth} {
		for _, r16 := range table.R16 {
			for r := rune(r16.Lo); r <= rune(r16.Hi); r += rune(r16.Stride) {
				after = append(after, r)
			}
		}
	}
	names := 0
	for c := rune('!'); c <= '~'; c++ {
		for _, r := range after {
			n, err := name.User(string([]rune{'q', c, r}))
			if err != nil || !strings.HasPrefix(n.DisplayName, string([]rune{'q', c})) {
				continue // not a valid name, or normalization has changed its beginning
			}
			names++
			for _, flags := range []syntax.Flags{syntax.Perl, syntax.Perl | syntax.FoldCase} {
				re, err := syntax.Parse("^q"+regexp.QuoteMeta(string(c)), flags)
				if err != nil {
					t.Fatal(err)
				}
				if p := keyPrefix(re); p == "" || !strings.HasPrefix(n.Key, p) {
					t.Fatalf("%v: the key of %q is %q, which does not begin with %q", re, n.DisplayName, n.Key, p)
				}
			}
		}
	}
	if names < 10_000 {
		t.Errorf("only %d names", names)
	}
	for _, s := range []string{"ſx", "\u212Ax"} { // these non-ASCII letters match (?i)^s and (?i)^k
		if n, err := name.User(s); err == nil && n.DisplayName == s {
			t.Errorf("%q is a name, its key is %q", s, n.Key)
		}
	}
}

// A short pattern that compiles to too many instructions is refused, and the error names the limit.
func TestPatternProgramIsLimited(t *testing.T) {
	for text, ok := range map[string]bool{"(.*)(.*)(.*)z?$": true, "[a-z]{1,100}": true, "(?:[a-z][0-9]x){300,1000}": false} {
		_, err := Compile(text)
		if (err == nil) != ok || !ok && !strings.Contains(err.Error(), "limit 2000") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
