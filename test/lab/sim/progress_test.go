package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// A connected majority commits while two faults last: some nodes are slow or lose packets, and one has crashed or
// is cut off. TestSim demands progress only after all of its faults are repaired.
func TestProgress(t *testing.T) {
	t.Parallel()
	first, n := chooseSeeds()
	for s := first; s < first+uint64(n); s++ {
		t.Run(fmt.Sprint("seed=", s), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(s, 4))
			lines, err := chooseTopology(rng, *topology)
			if err != nil {
				t.Fatal(err)
			}
			withLeader(t, 3+2*rng.IntN(2), lines, func(t *testing.T, c *Cluster) { checkProgress(t, c, rng) })
		})
	}
}

// checkProgress draws two faults, and demands that each node of the majority commits while they last.
func checkProgress(t *testing.T, c *Cluster, rng *rand.Rand) {
	var write time.Duration
	if rng.IntN(2) == 0 {
		write = time.Duration(rng.Int64N(int64(4 * time.Second)))
		for _, i := range rng.Perm(len(c.names))[rng.IntN(len(c.names)):] {
			t.Logf("%s stores a vote in %v", c.names[i], write)
			defer c.SlowVotes(c.names[i], write)()
		}
	} else {
		fault := Fault{Kind: []string{"slow", "loss"}[rng.IntN(2)], Seed: rng.Uint64()}
		t.Logf("the network has the fault %q", fault.Kind)
		in := injector{c: c}
		defer in.inject(fault)()
	}
	time.Sleep(time.Duration(rng.Int64N(int64(2 * time.Second)))) // the second fault comes at a random virtual time

	lost := c.names[rng.IntN(len(c.names))]
	if leader := c.leader(); rng.IntN(3) > 0 && leader != "" {
		lost = leader
	}
	if rng.IntN(2) == 0 {
		t.Logf("%s crashes", lost)
		c.Crash(lost, rng.IntN(2) == 0)
	} else {
		t.Logf("%s is cut off", lost)
		defer isolate(c, lost)()
	}
	for _, name := range without(c.names, lost) {
		wantCommit(t, c, name, electionBound(write))
	}
}
