package sim

import (
	"errors"
	"testing"
)

// In each case n3 is off during a change. It returns when n4 cannot be elected without its vote.
func TestNodeThatMissedAChangeElectsALeader(t *testing.T) {
	for _, knowsLearner := range []bool{false, true} {
		withCluster(t, 3, LAN, func(t *testing.T, c *Cluster) {
			if !knowsLearner {
				c.Crash("n3", true)
			}
			if _, err := c.Add(); err != nil {
				t.Fatal(err)
			}
			if knowsLearner {
				if err := c.AwaitService(changesWithin, "n4", "n3"); err != nil {
					t.Fatal(err)
				}
				c.Crash("n3", true)
			}
			defer c.stopAtOnce("n2") // Close stops only members
			if err := errors.Join(c.AwaitVoter("n4"), c.Remove("n2", "n1")); err != nil {
				t.Fatal(err)
			}
			c.Crash("n2", true)
			c.Crash("n1", true)
			startNodes(t, c, "n3")
			if err := c.AwaitService(electsWithin, "n3", "n4"); err != nil {
				t.Errorf("n3 knows n4 as a learner: %v; %v", knowsLearner, err)
			}
		})
	}
}
