package sim

import (
	"context"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// withCluster runs a directed test in virtual time, on a cluster that has elected a leader. It shuts
// the cluster down afterwards, and prints the log of the nodes if the test has failed. The test must
// repair the cuts that it makes.
func withCluster(t *testing.T, nodes int, topology Topology, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	dir, err := os.MkdirTemp(place(), "parley-directed-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	synctest.Test(t, func(t *testing.T) {
		log := &trace{}
		c := NewCluster(1, dir, nodes, topology, slog.New(slog.NewTextHandler(log, nil)))
		defer func() {
			c.Close()
			c.net.KillAll()
			time.Sleep(drains)
			for _, problem := range c.Problems() {
				t.Error(problem)
			}
			if t.Failed() {
				t.Logf("the log of the nodes:\n%s", &log.b)
			}
		}()
		startNodes(t, c, c.names...)
		awaitLeader(t, c)
		test(t, c)
	})
}

func startNodes(t *testing.T, c *Cluster, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := c.Start(name); err != nil {
			t.Fatalf("%s does not start: %v", name, err)
		}
	}
}

// awaitLeader waits until a node leads, and returns its name.
func awaitLeader(t *testing.T, c *Cluster) (leader string) {
	t.Helper()
	elected := func() bool {
		leader = c.leader()
		return leader != ""
	}
	if !within(startsWithin, elected) {
		t.Fatalf("%v elect no leader within %v", c.running(), startsWithin)
	}
	return leader
}

// makeLeader transfers leadership to the named node.
func makeLeader(t *testing.T, c *Cluster, name string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	var err error
	leads := func() bool {
		err = c.node(name).HandOver(ctx, name)
		return c.leader() == name
	}
	if !within(timeout, leads) {
		t.Fatalf("%s does not become the leader: %v", name, err)
	}
}
