package sim

import (
	"errors"
	"testing"
	"time"
)

// n3 has stored the key of n4, but is off while n4 gets its vote. It returns when n4 cannot be elected without it.
func TestNodeThatMissedAChangeElectsALeader(t *testing.T) {
	withCluster(t, 3, LAN, func(t *testing.T, c *Cluster) {
		makeLeader(t, c, "n1")
		if _, err := c.Add(); err != nil {
			t.Fatal(err)
		}
		if err := c.AwaitService(changesWithin, "n4", "n3"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(pollsWithin) // virtual time, in which the leader learns that n3 has the key
		c.Crash("n3", true)
		defer c.stopAtOnce("n2") // Close stops only members
		if err := errors.Join(c.AwaitVoter("n4"), c.Remove("n2", "n1")); err != nil {
			t.Fatal(err)
		}
		c.Crash("n2", true)
		c.Crash("n1", true)
		startNodes(t, c, "n3")
		if err := c.AwaitService(electsWithin, "n3", "n4"); err != nil {
			t.Error(err)
		}
	})
}
