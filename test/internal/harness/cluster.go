package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
)

// SlowElectionFlags returns node flags with a long heartbeat timeout. With the default, a short
// wait for a processor on a busy machine would cause an election.
func SlowElectionFlags() []string { return []string{"--heartbeat-timeout", "3s"} }

// LongTimeoutFlags returns node flags for tests whose clients do not retry. The default command
// timeout is too short for a failover that needs a second election.
func LongTimeoutFlags() []string { return []string{"--command-timeout", wait.Timeout.String()} }

// StartCluster starts a cluster with SlowElectionFlags and args, and waits until it is ready. It is
// stopped when the test ends; a failed test prints the end of each node's log.
func StartCluster(t *testing.T, nodes int, args ...string) *local.Cluster {
	t.Helper()
	return StartClusterWith(t, local.Config{Nodes: nodes, Args: args})
}

// StartClusterWith is like StartCluster, but takes a configuration. It sets cfg.Binary and cfg.Dir.
func StartClusterWith(t *testing.T, cfg local.Config) *local.Cluster {
	t.Helper()
	c := NewCluster(t, cfg)
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	WaitReady(t, c)
	return c
}

// NewCluster is like StartClusterWith, but starts no node.
func NewCluster(t *testing.T, cfg local.Config) *local.Cluster {
	t.Helper()
	cfg.Binary, cfg.Dir, cfg.Args = Binary, t.TempDir(), append(SlowElectionFlags(), cfg.Args...)
	c, err := local.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Close()
		if t.Failed() {
			for _, n := range c.Nodes() {
				tail, _ := n.Tail(4 << 10)
				t.Logf("--- log of %s\n%s", n.Name, tail)
			}
		}
	})
	return c
}

// WaitReady waits until the cluster is ready, and fails the test after wait.Timeout.
func WaitReady(t *testing.T, c *local.Cluster) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	if err := c.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
}

// Leader waits until the cluster has a leader and returns its process.
func Leader(t *testing.T, c *local.Cluster) *local.Node {
	t.Helper()
	cl := NewClientWith(t, client.Config{Servers: c.Servers(), Dial: c.Dial})
	defer cl.Close()
	var found *local.Node
	Eventually(t, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		r, err := cl.Get(ctx, parley.Status{})
		if err != nil {
			return err
		}
		for _, m := range r.Nodes {
			if m.Role == parley.RoleLeader && m.Reachable {
				found = c.Node(m.ID)
				return nil
			}
		}
		return fmt.Errorf("no leader among %+v", r.Nodes)
	})
	return found
}

// OtherNodes returns all nodes of the cluster except the given one.
func OtherNodes(c *local.Cluster, but *local.Node) []*local.Node {
	var ns []*local.Node
	for _, n := range c.Nodes() {
		if n != but {
			ns = append(ns, n)
		}
	}
	return ns
}

// WaitVoters waits until the cluster has exactly n nodes, and all of them are reachable voters.
func WaitVoters(t *testing.T, servers []string, n int) {
	t.Helper()
	cl := NewClient(t, servers...)
	defer cl.Close()
	Eventually(t, func() error {
		r, err := cl.Get(t.Context(), parley.Status{})
		if err != nil {
			return err
		}
		voters := 0
		for _, m := range r.Nodes {
			if m.Reachable && (m.Role == parley.RoleLeader || m.Role == parley.RoleFollower) {
				voters++
			}
		}
		if voters != n || len(r.Nodes) != n {
			return fmt.Errorf("%d voters of %d members: %+v", voters, len(r.Nodes), r.Nodes)
		}
		return nil
	})
}

// SetNodeBinary makes the nodes run another binary than cfg.Binary. If that is the test binary,
// os.Args[0], the nodes accept the test-only flags of runNode.
func SetNodeBinary(cfg *local.Config, binary string) {
	wrap := cfg.Wrap
	cfg.Wrap = func(node string, argv []string) []string {
		argv[0] = binary
		if wrap != nil {
			argv = wrap(node, argv)
		}
		return argv
	}
}

// SaveDataDir kills a node and copies its data directory. putBack kills the node again and replaces
// its data with that copy.
func SaveDataDir(t *testing.T, n *local.Node) (putBack func()) {
	t.Helper()
	n.Kill()
	old := filepath.Join(t.TempDir(), "old")
	if err := errors.Join(os.Remove(AdminSocket(n)), os.CopyFS(old, os.DirFS(n.Data))); err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		n.Kill()
		if err := errors.Join(os.RemoveAll(n.Data), os.CopyFS(n.Data, os.DirFS(old))); err != nil {
			t.Fatal(err)
		}
	}
}

// ResidentMemory returns the resident set size of a process in bytes. Without /proc, it skips the test.
func ResidentMemory(t *testing.T, pid int) int {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		t.Skipf("memory of a process is read from /proc: %v", err)
	}
	var size, resident int
	if _, err := fmt.Sscan(string(b), &size, &resident); err != nil {
		t.Fatal(err)
	}
	return resident * os.Getpagesize()
}

// ProcessorTime returns the user and system time of a process, from proc_pid_stat(5), in steps of 10 ms.
func ProcessorTime(t *testing.T, pid int) time.Duration {
	t.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	fields := strings.Fields(string(stat))
	var user, system time.Duration
	if _, err := fmt.Sscan(fields[13]+" "+fields[14], &user, &system); err != nil {
		t.Fatal(err)
	}
	return (user + system) * 10 * time.Millisecond
}
