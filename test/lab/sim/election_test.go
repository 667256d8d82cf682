package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// wantCommit fails the test unless a message that is sent at the named node is committed within the limit.
func wantCommit(t *testing.T, c *Cluster, name string, limit time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	begun := time.Now()
	committed := func() bool {
		r, err := parley.NewSession(c.node(name)).Do(ctx, parley.Send{To: "ann", Body: "hello"})
		return err == nil && r.Code == parley.CodeOK
	}
	if !within(limit, committed) {
		t.Fatalf("%s commits nothing within %v", name, limit)
	}
	t.Logf("%s commits after %v", name, time.Since(begun))
}

// electionBound is how soon a majority must commit again if its disks take up to write for a term or a vote.
// It is generous, because Raft's timers are random, and votes may be split several times.
func electionBound(write time.Duration) time.Duration { return time.Minute + 120*write }

func TestSlowDisksElectALeader(t *testing.T) {
	t.Parallel()
	for _, write := range []time.Duration{400 * ms, 4900 * ms} {
		for _, slow := range [][]string{{"n2"}, {"n3"}, {"n2", "n3"}} {
			t.Run(fmt.Sprint(write, slow), func(t *testing.T) {
				withLeader(t, 3, LAN, func(t *testing.T, c *Cluster) {
					for _, name := range slow {
						defer c.SlowVotes(name, write)()
					}
					c.Crash("n1", true)
					wantCommit(t, c, "n2", electionBound(write))
				})
			})
		}
	}
}

func TestElectionTimeoutShrinksAgain(t *testing.T) {
	t.Parallel()
	withLeader(t, 3, LAN, func(t *testing.T, c *Cluster) {
		const write = 3 * time.Second
		defer c.SlowVotes("n2", write)()
		defer c.SlowVotes("n3", write)()
		c.Crash("n1", true)
		wantCommit(t, c, "n2", electionBound(write))
		time.Sleep(time.Second) // until both have adapted their timeouts

		// The last node has nobody to ask about the silence, so only Raft's timeout makes it give up its leader.
		c.Crash(awaitLeader(t, c), false)
		last := c.node(c.running()[0])
		noticed := func() bool {
			leader, _ := last.Leadership()
			return leader.ID == ""
		}
		if !within(2*time.Second, noticed) {
			t.Error("the follower still waits for its dead leader after 2 s")
		}
	})
}
