package node

import (
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// clockTolerance is the clock skew from which a node warns. It is generous, because for a moment
// after a pause of its process, a node may believe that the other clocks are behind.
const clockTolerance = 10 * time.Second

// Now returns the cluster's time: the latest time that the clocks of a majority of the voters have
// reached, so that one wrong clock has no effect. It is never before the timestamp of an applied
// entry. The leader stamps new entries with it. See docs/adr/0070.
func (n *Node) Now() time.Time {
	now := n.fsm.Now()
	if t := n.majorityTime(); t.After(now) {
		return t
	}
	return now
}

// ExpiryTime returns the time by which tokens and tickets expire. It is Now, unless this node has not
// heard the clocks of a majority since it started, so that Now stands still at the last entry. Then it
// is this node's own clock, but at least the last known time plus the uptime, in case that clock was
// reset. One wrong clock can make it too late, so it is only for refusing, never for stamping or deleting.
func (n *Node) ExpiryTime() time.Time {
	if !n.majorityTime().IsZero() {
		return n.Now()
	}
	atLeast := n.startedAfter.Add(time.Since(n.started))
	return slices.MaxFunc([]time.Time{n.Now(), n.cfg.Clock(), atLeast}, time.Time.Compare)
}

func (n *Node) majorityTime() time.Time {
	var voters []raft.ServerID
	for _, s := range n.voters() {
		voters = append(voters, s.ID)
	}
	return n.link.MajorityTime(voters)
}

// clockDifference returns how far this node's clock is ahead of the cluster's time. It returns 0
// until the clocks of a majority are known.
func (n *Node) clockDifference() time.Duration {
	if n.majorityTime().IsZero() {
		return 0
	}
	return n.cfg.Clock().Sub(n.Now())
}

// clockWarning returns a warning if the clock of this node is wrong, or "".
func (n *Node) clockWarning() string {
	difference := n.clockDifference()
	if difference.Abs() < clockTolerance {
		return ""
	}
	now := n.Now()
	clock := now.Add(difference)
	return fmt.Sprintf("the clock of this node shows %s, but the cluster's time is %s: "+
		"set the clock, for example with NTP",
		clock.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime))
}
