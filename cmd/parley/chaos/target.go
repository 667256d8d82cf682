package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
)

// LocalTarget is a cluster on this machine.
type LocalTarget struct {
	*local.Cluster
	dir       string
	temporary bool // Close deletes the directory

	mu   sync.Mutex
	died []error // nodes that exited unexpectedly
}

var _ Target = (*LocalTarget)(nil)

// StartTarget starts a cluster and waits until it is ready.
func StartTarget(ctx context.Context, dir string, nodes int, irc bool) (_ *LocalTarget, err error) {
	t := &LocalTarget{dir: dir}
	if dir == "" {
		if t.dir, err = os.MkdirTemp("", "parley-chaos-"); err != nil {
			return nil, err
		}
		t.temporary = true
	}
	t.Cluster, err = local.Run(ctx, local.Config{Dir: t.dir, Nodes: nodes, IRC: irc, OnExit: t.exited})
	if err != nil {
		return nil, fmt.Errorf("%w (data and logs of the nodes are in %s)", err, t.dir)
	}
	return t, nil
}

// exited is called whenever a node's process exits. It records the unexpected exits.
func (t *LocalTarget) exited(e local.Exit) {
	if e.Wanted {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.died = append(t.died, fmt.Errorf("%s exited by itself (%v): %s", e.Node.Name, e.Err, e.Node.LastLog()))
}

// Deaths returns an error for each node that exited unexpectedly, or nil.
func (t *LocalTarget) Deaths() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return errors.Join(t.died...)
}

// Close stops the nodes. After a failure, it keeps their data and logs.
func (t *LocalTarget) Close(failed bool) error {
	err := t.Stop(context.Background())
	t.Cluster.Close()
	switch {
	case !t.temporary:
		return err
	case failed || err != nil:
		return errors.Join(err, fmt.Errorf("data and logs of the nodes are in %s", t.dir))
	}
	return os.RemoveAll(t.dir)
}

// Fail implements [Target].
func (t *LocalTarget) Fail(ctx context.Context, node string, fault Fault) error {
	n := t.Node(node)
	if n == nil {
		return errors.New("no such node")
	}
	switch fault {
	case Freeze:
		return n.Pause()
	case Term:
		return n.Stop(ctx)
	}
	n.Kill()
	return nil
}

// Repair implements [Target].
func (t *LocalTarget) Repair(_ context.Context, node string, fault Fault) error {
	if fault == Freeze {
		return t.Node(node).Resume()
	}
	return t.Node(node).Start()
}

// CommandTarget is a running cluster. Shell commands make its nodes fail and repair them.
type CommandTarget struct{ KillCmd, RepairCmd string }

// Fail implements [Target].
func (t CommandTarget) Fail(ctx context.Context, node string, fault Fault) error {
	return shell(ctx, t.KillCmd, node, fault)
}

// Repair implements [Target].
func (t CommandTarget) Repair(ctx context.Context, node string, fault Fault) error {
	if t.RepairCmd == "" {
		return nil
	}
	return shell(ctx, t.RepairCmd, node, fault)
}

// shell runs a command for a node and a fault, for two minutes at most.
func shell(ctx context.Context, command, node string, fault Fault) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", command, "parley-chaos", node, string(fault))
	cmd.Env = append(os.Environ(), "PARLEY_NODE="+node, "PARLEY_FAULT="+string(fault))
	cmd.WaitDelay = time.Second
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w: %s", command, err, strings.TrimSpace(out.String()))
	}
	return nil
}
