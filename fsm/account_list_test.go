package fsm

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// TestListing compares listings of users with a brute-force filter, for patterns with and without a
// literal prefix, whether the names are in memory or in the checkpoint.
func TestListing(t *testing.T) {
	f := start(t, Config{CheckpointEvery: time.Hour})
	l := newTestLog(t, f)
	rng := rand.New(rand.NewPCG(5, 6))
	displayName := make(map[string]string) // keyed by folded name
	for step := range 40 {
		for range rng.IntN(30) {
			name := fmt.Sprintf("%c%c-%d", "aAbJé"[rng.IntN(4)], "xYz"[rng.IntN(3)], rng.IntN(20))
			key := strings.ToLower(name)
			switch _, ok := displayName[key]; {
			case !ok:
				l.cmd(parley.CreateUser{Name: name})
				displayName[key] = name
			case rng.IntN(2) == 0:
				l.cmd(parley.DeleteUser{Name: name})
				delete(displayName, key)
			}
		}
		switch rng.IntN(4) {
		case 0:
			l.checkpoint()
		case 1: // step through a checkpoint by hand, and list at each stage
			if step%8 == 0 {
				checkListings(t, f, rng, displayName)
				f.checkpoints.Lock()
				g, db, err := f.rotate()
				if err != nil || g == nil {
					t.Fatal(g, err)
				}
				checkListings(t, f, rng, displayName)
				if err := db.Update(g.write); err != nil {
					t.Fatal(err)
				}
				checkListings(t, f, rng, displayName) // written, but not yet marked as stored
				f.mu.Lock()
				g.stored = true
				f.mu.Unlock()
				f.checkpoints.Unlock()
			}
		}
		checkListings(t, f, rng, displayName)
	}
}

func checkListings(t *testing.T, f *FSM, rng *rand.Rand, displayName map[string]string) {
	t.Helper()
	for _, pattern := range []string{
		"", "^a", "^A", "(?i)^aX", "^ax-1", "^J", "^(b)z", "x-1", "-1$", "^ax-1$",
		"(x|Y)-", "z-(1|2)+", "^b.*5", "nothing", "^nothing",
	} {
		after := ""
		if rng.IntN(2) == 0 {
			after = []string{"A", "ax-3", "bY", "jz-9", "zzz", "Ax-11"}[rng.IntN(6)]
		}
		re := regexp.MustCompile(pattern)
		var want []string
		for key, name := range displayName {
			if key > strings.ToLower(after) && re.MatchString(name) {
				want = append(want, name)
			}
		}
		slices.SortFunc(want, func(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) })
		q := parley.Users{Pattern: pattern, After: after, Limit: rng.IntN(20)}
		more := q.Limit > 0 && len(want) > q.Limit
		if more {
			want = want[:q.Limit]
		}
		if r := f.listUsers(q); !slices.Equal(r.Names, want) || r.More != more {
			t.Fatalf("%+v: %v, more %v; want %v, %v", q, r.Names, r.More, want, more)
		}
	}
}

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
		_, err := newPattern(text)
		if (err == nil) != ok || !ok && !strings.Contains(err.Error(), "limit 2000") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// TestSlowPattern checks that a client cannot keep the CPUs busy with a slow pattern.
func TestSlowPattern(t *testing.T) {
	t.Parallel()
	f := start(t, Config{})
	l := newTestLog(t, f)
	var create []parley.Request
	for i := range 16_000 { // matching all of these takes over 5 s, even on a fast machine
		name := fmt.Sprintf("%s%05d", strings.Repeat("ab", 29), i)
		create = append(create, parley.Request{Command: parley.CreateUser{Name: name}})
	}
	for entry := range slices.Chunk(create, MaxOps) {
		l.do(entry...)
	}
	if r := f.listUsers(parley.Users{Pattern: "(?:(?:a|b)?){400}z"}); r.Code != parley.CodeBadPattern {
		t.Errorf("%v", r.Code)
	}
}
