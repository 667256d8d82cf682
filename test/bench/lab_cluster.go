package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
)

// labCluster is a cluster of a system with its clients, whatever network it runs in.
type labCluster struct {
	*local.Cluster
	farSystem
	dir     string
	clients []farClient // one for each initial node, which uses only that node
	opened  []farClient // all that close must close
}

// openClient connects a client that knows these nodes. It is closed with the cluster.
func (c *labCluster) openClient(dial dialFunc, nodes ...*local.Node) (farClient, error) {
	cl, err := c.connect(dial, nodes...)
	if err != nil {
		return nil, fmt.Errorf("connecting to %s: %w", nodes[0].Name, err)
	}
	c.opened = append(c.opened, cl)
	return cl, nil
}

// awaitLeader waits until one of the nodes leads in the highest term that they know.
func (c *labCluster) awaitLeader(ctx context.Context, nodes []int) (leader int, term uint64, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("none within a minute"))
	defer cancel()
	err = retry(ctx, "looking for the leader", func(ctx context.Context) error {
		leader, term = -1, 0
		for _, i := range nodes {
			state, err := c.clients[i].state(ctx)
			if err != nil {
				return err
			}
			if state.Term > term {
				leader, term = -1, state.Term
			}
			if state.Leads && state.Term == term {
				leader = i
			}
		}
		if leader < 0 {
			return errors.New("no node leads")
		}
		return nil
	})
	return leader, term, err
}

// close stops the clients and nodes, and deletes their data. If logDir is set, it first copies the
// nodes' logs there, under names that begin with label.
func (c *labCluster) close(logDir, label string) error {
	for _, cl := range c.opened {
		cl.close()
	}
	c.Close()
	var errs []error
	if logDir != "" {
		errs = append(errs, os.MkdirAll(logDir, 0o755))
		prefix := strings.NewReplacer(", ", "-", " ", "-", "/", "_").Replace(label)
		for _, node := range c.Nodes() {
			if log, err := os.ReadFile(node.Log); err == nil { // n4 may have none
				errs = append(errs, os.WriteFile(filepath.Join(logDir, prefix+"-"+node.Name+".log"), log, 0o644))
			}
		}
	}
	return errors.Join(append(errs, os.RemoveAll(c.dir))...)
}

// attemptTimeout limits one attempt at a step that is not measured.
const attemptTimeout = 10 * time.Second

// retry calls f until it succeeds or ctx is done. what describes f in the error.
func retry(ctx context.Context, what string, f func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := f(attempt)
		cancel()
		if err == nil {
			return nil
		}
		if !pause.For(ctx, 100*time.Millisecond) {
			return fmt.Errorf("%s: %w: %w", what, context.Cause(ctx), err)
		}
	}
}
