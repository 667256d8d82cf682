package node

import (
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// The simulation has the other tests of stale reads, because it can kill a node.

func TestReplacedGenerationServesNoStaleReads(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	c.announced()
	if err := c.nodes["n1"].CheckGeneration("n2", 5); err == nil {
		t.Fatal("a later generation was accepted")
	}
	c.stopAll()
	ctx, _ := parley.WithStale(deadline(t, patience))
	if _, err := c.start("n1").Get(ctx, parley.Users{}); parley.ReasonOf(err) != parley.ReasonNodeRemoved {
		t.Error("the node that has met the later generation:", err)
	}
}

// A node that restarts alone lets tokens expire by its own clock, but never takes that for the cluster's
// time. If the clock was reset, the time still advances.
func TestOwnClockOnlyRefuses(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	clocks := clocks{"n1": {}, "n2": {}, "n3": {}}
	c := newCluster(t, 3, clocks.tune)
	c.announced()
	c.stopAll()
	clocks.set("n1", year)
	n := c.start("n1")
	stands := n.fsm.Now()
	if ahead := time.Until(n.ExpiryTime()); ahead < year/2 || !n.Now().Equal(stands) {
		t.Errorf("the time for expiry is %v ahead, and the cluster's time %v", ahead, n.Now().Sub(stands))
	}
	clocks.set("n1", -year)
	eventually(t, "the time for expiry advances", func() bool { return n.ExpiryTime().After(stands) })
}

// The clocks of a quiet cluster can go back, because no entry holds its time. A node that kept the later time
// would claim data that it does not have, and let all tokens expire at its next restart.
func TestContactFollowsClocksThatAreSetBack(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	c := newCluster(t, 1, nil)
	c.announced()
	n := c.leader()
	n.contact.upToDate.Store(time.Now().Add(year).Unix()) // as a probe does while the clocks are ahead
	n.storeContact(0)
	eventually(t, "the stored time is not in the future", func() bool {
		stored, err := n.store.Contact()
		return err == nil && time.Until(stored.UpToDate) < time.Minute
	})
	checkTime(t, "the time of the node's data", n.upToDate())
}
