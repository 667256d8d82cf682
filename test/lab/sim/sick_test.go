package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// losePackets makes the links between some nodes and all others lose a fraction of their packets.
func losePackets(c *Cluster, fraction float64, names ...string) {
	for _, a := range names {
		for _, b := range without(c.names, a) {
			c.net.Lose(a, b, fraction)
			c.net.Lose(b, a, fraction)
		}
	}
}

// sickNodes returns the names of the running nodes that send their clients away.
func sickNodes(c *Cluster) []string {
	return slices.DeleteFunc(c.running(), func(name string) bool {
		view, _ := c.node(name).Leadership()
		return view.Sick == 0
	})
}

// chatFor sends four messages a second at a node, and calls check after each. It returns the time of the slowest.
func chatFor(t *testing.T, c *Cluster, name string, d time.Duration, check func()) (slowest time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * ms) {
		slowest = max(slowest, sendAt(t, c, name))
		check()
	}
	return slowest
}

func TestLossyNodeStepsAside(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{3, 5} {
		for _, sick := range []string{"n1", "n2"} { // the leader, and a follower
			t.Run(fmt.Sprint(sick, " of ", nodes), func(t *testing.T) {
				withLeader(t, nodes, LAN, func(t *testing.T, c *Cluster) {
					losePackets(c, 0.3, sick)
					chatFor(t, c, "n3", 20*time.Second, func() {})
					term := termOf(t, c, "n3")
					slowest := chatFor(t, c, "n3", 30*time.Second, func() {
						if got := sickNodes(c); !slices.Equal(got, []string{sick}) || leaderAt(c, "n3") == sick {
							t.Fatalf("%v step aside, and %s leads", got, leaderAt(c, "n3"))
						}
					})
					if elections := termOf(t, c, "n3") - term; elections > 0 || slowest > 100*ms {
						t.Errorf("%d further elections; the slowest message took %v", elections, slowest)
					}
				})
			})
		}
	}
}

// This leader's heartbeats are never so late that Raft would replace it. It does not find itself sick either,
// because the reads of its followers are as slow as its own.
func TestFollowersReplaceALeaderThatAnswersLate(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			withLeader(t, nodes, LAN, func(t *testing.T, c *Cluster) {
				for _, oneWay := range []time.Duration{78 * ms, 120 * ms} { // a sudden step would end its lease
					for _, follower := range c.names[1:] {
						c.net.SetDelay("n1", follower, oneWay)
					}
					time.Sleep(500 * ms)
				}
				if !within(10*time.Second, func() bool { return c.leader() != "" && c.leader() != "n1" }) {
					t.Error("n1 still leads")
				}
			})
		})
	}
}

// If all links lose packets, a heartbeat to each follower is sometimes lost at the same moment.
func TestLeaderWithLossyLinksOutlastsALostHeartbeatOnEach(t *testing.T) {
	t.Parallel()
	withLeader(t, 3, LAN, func(t *testing.T, c *Cluster) {
		delayHeartbeats := func(roundTrip time.Duration, followers ...string) {
			for _, follower := range followers {
				c.net.SetDelay("n1", follower, roundTrip/2)
			}
			time.Sleep(roundTrip)
			for _, follower := range followers {
				c.net.SetDelay("n1", follower, 0)
			}
			time.Sleep(5 * time.Second)
		}
		term := termOf(t, c, "n1")
		delayHeartbeats(200*ms, "n2")
		delayHeartbeats(200*ms, "n3")
		for range 3 {
			delayHeartbeats(240*ms, "n2", "n3")
		}
		if elections := termOf(t, c, "n1") - term; elections > 0 {
			t.Errorf("%d elections", elections)
		}
	})
}

func TestFarNodesAreNotSick(t *testing.T) {
	t.Parallel()
	for _, topology := range []Topology{World, OneFar} {
		t.Run(topology.Name, func(t *testing.T) {
			withLeader(t, 3, topology, func(t *testing.T, c *Cluster) {
				losePackets(c, 0.01, c.names...)
				term := termOf(t, c, "n1")
				chatFor(t, c, "n3", time.Minute, func() {
					if sick := sickNodes(c); len(sick) > 0 {
						t.Fatalf("%v step aside", sick)
					}
				})
				if elections := termOf(t, c, "n1") - term; elections > 0 {
					t.Errorf("%d elections", elections)
				}
			})
		})
	}
}
