// Package test runs clusters of real processes and does to them what happens to
// machines. What it checks is what users were promised.
package test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/lab/wait"
	"github.com/parley-chat/parley/internal/local"
)

// program is the parley program under test.
var program string

func TestMain(m *testing.M) {
	if spec := os.Getenv(attackEnv); spec != "" {
		os.Exit(runAttack(spec))
	}
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		os.Exit(runNode(os.Args[2:]))
	}
	flag.Set("test.parallel", "12") // more than wait.Overlap, because four tests wait for a browser
	if flag.Parse(); isQuickSample() {
		commitsWithin, healsWithin = patience, patience // other programs may need this machine
	}
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "parley-test-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		program = filepath.Join(dir, "parley")
		build := exec.Command("go", "build", "-ldflags=-w", "-o", program, "../cmd/parley")
		build.Env = append(os.Environ(), "GOFLAGS=") // with the race detector, nodes are too slow for tests that measure time
		if out, err := build.CombinedOutput(); err != nil {
			fmt.Fprintf(os.Stderr, "go build: %v\n%s", err, out)
			return 1
		}
		// If all tests run, dozens of nodes share the processors. Their idle threads would cost a fifth of the time.
		if flag.Lookup("test.run").Value.String() == "" {
			os.Setenv("GOMAXPROCS", "1")
		}
		return m.Run()
	}())
}

// patience bounds everything that must happen sooner or later.
const patience = wait.Timeout

// calm are flags for nodes on a busy machine. With the default, a short wait for a processor costs an election.
func calm() []string { return []string{"--heartbeat-timeout", "3s"} }

// patient are flags for tests whose clients do not try again. A second election takes longer than the default.
func patient() []string { return []string{"--command-timeout", patience.String()} }

// startCluster starts a cluster that is stopped when the test ends.
func startCluster(t *testing.T, nodes int, args ...string) *local.Cluster {
	t.Helper()
	return startClusterOf(t, local.Config{Nodes: nodes, Args: args})
}

// startClusterOf is startCluster with more to say about it.
func startClusterOf(t *testing.T, cfg local.Config) *local.Cluster {
	t.Helper()
	cfg.Binary, cfg.Dir, cfg.Args = program, t.TempDir(), append(calm(), cfg.Args...)
	c, err := local.New(t.Context(), cfg)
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
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	waitReady(t, c)
	return c
}

func waitReady(t *testing.T, c *local.Cluster) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := c.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
}

// newClient returns a client that is closed when the test ends.
func newClient(t *testing.T, servers ...string) *client.Client {
	t.Helper()
	return newClientOf(t, client.Config{Servers: servers})
}

// newClientOf is newClient with more to say about it.
func newClientOf(t *testing.T, cfg client.Config) *client.Client {
	t.Helper()
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// must runs a command and fails the test unless it is answered with CodeOK.
func must(t *testing.T, s *parley.Session, c parley.Command) parley.Result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	r, err := s.Do(ctx, c)
	if err == nil {
		err = r.Err()
	}
	if err != nil {
		t.Fatalf("%#v: %v", c, err)
	}
	return r
}

// leader waits until the cluster has a leader and returns its process.
func leader(t *testing.T, c *local.Cluster) *local.Node {
	t.Helper()
	cl := newClientOf(t, client.Config{Servers: c.Servers(), Dial: c.Dial})
	defer cl.Close()
	var found *local.Node
	eventually(t, func() error {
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

// others returns the nodes of the cluster but one.
func others(c *local.Cluster, but *local.Node) []*local.Node {
	var ns []*local.Node
	for _, n := range c.Nodes() {
		if n != but {
			ns = append(ns, n)
		}
	}
	return ns
}

// eventually polls until f returns nil.
func eventually(t *testing.T, f func() error) { t.Helper(); eventuallyFor(t, patience, f) }

func eventuallyFor(t *testing.T, patience time.Duration, f func() error) {
	t.Helper()
	began := time.Now()
	for {
		err := f()
		if err == nil {
			return
		}
		if time.Since(began) > patience {
			t.Fatalf("still not after %v: %v", patience, err)
		}
		time.Sleep(20*time.Millisecond + min(time.Since(began)/4, 200*time.Millisecond)) // polls must not slow down what they wait for
	}
}

// parleyCmd runs the program to its end and returns its exit status and output.
func parleyCmd(t *testing.T, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	var out, errs strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	var exit *exec.ExitError
	switch {
	case err == nil:
	case errors.As(err, &exit):
		status = exit.ExitCode()
	default:
		t.Fatalf("parley %v: %v", args, err)
	}
	return status, out.String(), errs.String()
}
