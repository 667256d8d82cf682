package link

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestMajorityTime(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, test := range map[string]struct {
		voters []raft.ServerID
		self   time.Duration                   // how far this server's clock is ahead
		others map[raft.ServerID]time.Duration // how far the known clocks of other servers are ahead
		want   time.Duration
		none   bool // expect the zero time, because too few clocks are known
	}{
		"one voter":                  {[]raft.ServerID{"a"}, year, nil, year, false},
		"two voters, one ahead":      {[]raft.ServerID{"a", "b"}, year, map[raft.ServerID]time.Duration{"b": 0}, 0, false},
		"two voters, one behind":     {[]raft.ServerID{"a", "b"}, 0, map[raft.ServerID]time.Duration{"b": -year}, -year, false},
		"three voters, self ahead":   {[]raft.ServerID{"a", "b", "c"}, year, map[raft.ServerID]time.Duration{"b": 0, "c": -1}, 0, false},
		"three voters, self behind":  {[]raft.ServerID{"a", "b", "c"}, -year, map[raft.ServerID]time.Duration{"b": 1, "c": 0}, 0, false},
		"four voters, two ahead":     {[]raft.ServerID{"a", "b", "c", "d"}, year, map[raft.ServerID]time.Duration{"b": year, "c": 0, "d": -1}, 0, false},
		"five voters, two ahead":     {[]raft.ServerID{"a", "b", "c", "d", "e"}, year, map[raft.ServerID]time.Duration{"b": year, "c": 0, "d": -1, "e": -1}, 0, false},
		"learners do not count":      {[]raft.ServerID{"a"}, 0, map[raft.ServerID]time.Duration{"b": year, "c": year}, 0, false},
		"a learner asks":             {[]raft.ServerID{"b"}, year, map[raft.ServerID]time.Duration{"b": 0}, 0, false},
		"an unknown clock is behind": {[]raft.ServerID{"a", "b", "c"}, year, map[raft.ServerID]time.Duration{"b": 0}, 0, false},
		"too few clocks are known":   {[]raft.ServerID{"a", "b", "c"}, 0, nil, 0, true},
		"no cluster yet":             {nil, 0, nil, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newClocks("a", func() time.Time { return time.Now().Add(test.self) })
				time.Sleep(time.Minute)
				for id, ahead := range test.others {
					c.learn(appendClock(nil, id, time.Now().Add(ahead).UnixNano()))
				}
				time.Sleep(time.Hour) // the other servers stay silent meanwhile
				got := c.majority(test.voters)
				if want := time.Now().Add(test.want); test.none != got.IsZero() || !test.none && !got.Equal(want) {
					t.Errorf("%v, want %v (none: %v)", got, want, test.none)
				}
			})
		})
	}
}

// A jump of this node's clock does not change what the node knows of the others.
func TestOwnClockJumps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead time.Duration
		c := newClocks("a", func() time.Time { return time.Now().Add(ahead) })
		c.learn(appendClock(appendClock(nil, "b", time.Now().UnixNano()), "c", time.Now().UnixNano()))
		for _, ahead = range []time.Duration{1000 * time.Hour, -1000 * time.Hour} {
			time.Sleep(time.Second)
			if got := c.majority([]raft.ServerID{"a", "b", "c"}); !got.Equal(time.Now()) {
				t.Errorf("own clock %v ahead: %v, want %v", ahead, got, time.Now())
			}
		}
	})
}

// A candidate learns the clocks of those that answer it. A leader learns the clocks of its
// followers, and passes them on.
func TestClocksAreExchanged(t *testing.T) {
	p := newPair(t, ok)
	check := func(l *Transport, id raft.ServerID, want time.Duration) {
		t.Helper()
		l.clocks.mu.Lock()
		defer l.clocks.mu.Unlock()
		at, ok := l.clocks.others[id]
		if ahead := time.Duration(at - l.clocks.start.UnixNano()).Round(time.Hour); !ok || ahead != want {
			t.Errorf("%s knows the clock of %s as %v ahead (%v), want %v", l.cfg.Server, id, ahead, ok, want)
		}
	}
	p.b.clocks.wall = func() time.Time { return time.Now().Add(-5 * time.Hour) }
	if err := p.a.RequestVote("server-b", "b", &raft.RequestVoteRequest{RPCHeader: head()}, new(raft.RequestVoteResponse)); err != nil {
		t.Fatal(err)
	}
	check(p.a, "server-b", -5*time.Hour)
	p.b.clocks.wall = func() time.Time { return time.Now().Add(3 * time.Hour) }
	p.a.clocks.learn(appendClock(nil, "server-c", time.Now().Add(7*time.Hour).UnixNano()))
	if err := p.a.AppendEntries("server-b", "b", &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1}, new(raft.AppendEntriesResponse)); err != nil {
		t.Fatal(err)
	}
	check(p.a, "server-b", 3*time.Hour)
	check(p.b, "server-a", 0)
	check(p.b, "server-c", 7*time.Hour)
}
