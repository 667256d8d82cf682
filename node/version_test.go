package node

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
)

func TestNextVersion(t *testing.T) {
	servers := []raft.Server{{ID: "1", Address: "n1"}, {ID: "2", Address: "n2"}, {ID: "3", Address: "n3", Suffrage: raft.Nonvoter}}
	says := func(name string, newest uint64, running time.Duration) identity {
		return identity{Node: parley.Node{ID: name, Server: name[1:], MaxVersion: newest, BinaryVersion: "v1"}, Uptime: running}
	}
	const hour = time.Hour
	for name, test := range map[string]struct {
		identities []identity
		running    time.Duration
		want       uint64
		why        string
	}{
		"all for an hour":            {[]identity{says("n1", 3, hour), says("n2", 3, hour), says("n3", 3, hour)}, hour, 3, ""},
		"nothing new":                {[]identity{says("n1", 1, 0), says("n2", 1, 0), says("n3", 1, 0)}, hour, 1, ""},
		"the newest that all can":    {[]identity{says("n1", 2, hour), says("n2", 3, hour), says("n3", 4, hour)}, hour, 2, ""},
		"one is new for a minute":    {[]identity{says("n1", 2, hour), says("n2", 2, time.Minute), says("n3", 2, hour)}, hour, 1, "n2 has run its binary for less than 1h"},
		"an administrator says so":   {[]identity{says("n1", 2, 0), says("n2", 2, 0), says("n3", 2, 0)}, 0, 2, ""},
		"a voter is old":             {[]identity{says("n1", 1, hour), says("n2", 2, hour), says("n3", 2, hour)}, 0, 1, "n1 runs an older version"},
		"the learner is old":         {[]identity{says("n1", 2, hour), says("n2", 2, hour), says("n3", 1, hour)}, 0, 1, "n3 runs an older version"},
		"the learner says nothing":   {[]identity{says("n1", 2, hour), says("n2", 2, hour)}, 0, 1, "n3 does not answer"},
		"a new server with its name": {[]identity{says("n1", 2, hour), says("n2", 2, hour), {Node: parley.Node{ID: "n3", Server: "4", MaxVersion: 2}, Uptime: hour}}, 0, 1, "n3 does not answer"},
	} {
		t.Run(name, func(t *testing.T) {
			identities := make(map[string]identity)
			for _, id := range test.identities {
				identities[id.ID] = id
			}
			got, err := nextVersion(1, servers, identities, test.running)
			if got != test.want || (err == nil) != (test.why == "") || err != nil && !strings.Contains(err.Error(), test.why) {
				t.Errorf("version %d, %v; want %d, %q", got, err, test.want, test.why)
			}
		})
	}
}

// A command that needs a newer version of the state is refused before it reaches the log. The error
// names a node with an older binary.
func TestNeedVersion(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	n := c.leader()
	must(t, n, parley.CreateUser{Name: "anna"})
	if err := n.requireVersion(fsm.Version + 1); err == nil || err.Code != parley.CodeUnsupported || !strings.Contains(err.Detail, "n1 runs an older version") {
		t.Error(err)
	}
}

// A binary that is too old for the cluster's state stops, and says what to do.
func TestTooOldBinaryStops(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	n := c.leader()
	_ = n.proposer.admin(t.Context(), func(b *fsm.Batch) { b.AddSetVersion(fsm.Version + 1) })
	<-n.Done()
	if err := n.Err(); !errors.Is(err, fsm.ErrVersion) || !strings.Contains(err.Error(), "install the binary that the other nodes run") || strings.Contains(err.Error(), "disk") {
		t.Error(err)
	}
	delete(c.nodes, "n1")
	_ = n.stop(deadline(t, patience)) // returns the same error
}
