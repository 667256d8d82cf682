package fsm

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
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
