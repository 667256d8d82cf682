package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// A restarted node applies its log by itself, and Raft reads the same entries again when there is a leader.
// A checkpoint in between must not make the node delete them.
func TestNodeThatRestartedAloneKeepsTheLogThatRaftNeeds(t *testing.T) {
	withLeader(t, 3, LAN, func(t *testing.T, c *Cluster) {
		for range 50 { // more than the log may keep
			timeCommand(t, c, "n1", parley.Send{To: "ann", Body: strings.Repeat("x", 2000)})
		}
		for _, name := range c.names {
			c.Crash(name, true)
		}
		time.Sleep(time.Second) // until no message is in transit
		startNodes(t, c, "n1")
		if _, _, err := c.node("n1").Digest(); err != nil { // writes a checkpoint
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // the log is compacted every second
		startNodes(t, c, "n2", "n3")
		if err := c.AwaitService(electsWithin, c.names...); err != nil {
			t.Error(err)
		}
	})
}
