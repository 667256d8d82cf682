package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/bench"
	"github.com/parley-chat/parley/cmd/parley/local"
)

// system is a system under comparison.
type system struct {
	id, name string
	binary   string   // executable of its servers; if empty, this binary runs them
	args     []string // further flags of its servers
	irc      bool     // its clients are IRC clients
	driver
}

// driver uses a cluster through the system's own client library.
type driver interface {
	// findLeader returns the name of the node that leads the replication of messages.
	findLeader(ctx context.Context, nodes []*local.Node) (string, error)
	// connect connects to one of the nodes, the first one if it is up. A client with a
	// window of 1 sends its next message after the previous one is acknowledged.
	connect(nodes []*local.Node, window int) (bench.Client, error)
}

// cluster is a running three-node cluster of a system.
type cluster struct {
	*local.Cluster
	system
	dir string
}

// supports reports whether the system can run a load. IRC systems run only the load "irc", etcd has
// no rooms, and only Parley has a web client.
func (s system) supports(l load) bool {
	return s.irc == (l.id == "irc") && (s.id != "etcd" || l.mode != bench.Room) && (s.id == "parley" || l.id != "web")
}

func (s system) start(ctx context.Context, dir string) (*cluster, error) {
	nodes, err := local.Run(ctx, local.Config{Binary: s.binary, Dir: dir, Args: s.args, IRC: s.irc && s.binary != ""})
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &cluster{nodes, s, dir}, nil
}

func (c *cluster) close() error {
	c.Close()
	return os.RemoveAll(c.dir)
}

// leader waits until a node leads.
func (c *cluster) leader(ctx context.Context) (*local.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		name, err := c.findLeader(ctx, c.Nodes())
		if n := c.Node(name); err == nil && n != nil {
			return n, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("no leader: %w", errors.Join(err, context.Cause(ctx)))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// dial returns a function that connects clients to the leader. If all is set, they also know the
// other nodes, and can fail over.
func (c *cluster) dial(ctx context.Context, window int, all bool) (bench.Dial, error) {
	leader, err := c.leader(ctx)
	if err != nil {
		return nil, err
	}
	nodes := []*local.Node{leader}
	for _, n := range c.Nodes() {
		if all && n != leader {
			nodes = append(nodes, n)
		}
	}
	return func(func(bool)) (bench.Client, error) { return c.connect(nodes, window) }, nil
}

// peerClient adapts the client of another system to bench.Client. Those systems need no users or
// sessions, so every command but Send succeeds without being sent.
type peerClient struct {
	// send sends a message and calls done once, when it is acknowledged or has failed.
	// It may block if the client has a window of 1.
	send    func(ctx context.Context, to, body string, done func(error))
	receive func(ctx context.Context, user string, yield func(body string) bool) error
	watch   func(ctx context.Context, user string, yield func(body string) bool) error // default: receive
	close   func()
}

var _ bench.Client = peerClient{}

// Start implements parley.Service.
func (c peerClient) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	cmd, ok := r.Command.(parley.Send)
	if !ok {
		done(parley.Result{}, nil)
		return
	}
	c.send(ctx, cmd.To, cmd.Body, func(err error) {
		if err != nil { // the session must not retry: the message may be stored
			err = parley.Errorf(parley.CodeOutcomeUnknown, "%v", err)
		}
		done(parley.Result{}, err)
	})
}

// Get implements parley.Service.
func (peerClient) Get(context.Context, parley.Query) (parley.Result, error) {
	return parley.Result{}, parley.Errorf(parley.CodeUnsupported, "not measured")
}

// Watch implements parley.Service.
func (c peerClient) Watch(ctx context.Context, user string, from parley.MessageID) iter.Seq2[parley.Message, error] {
	if c.watch != nil {
		c.receive = c.watch
	}
	return c.Receive(ctx, user, from)
}

// Receive implements bench.Client. It yields messages until ctx ends.
func (c peerClient) Receive(ctx context.Context, user string, _ parley.MessageID) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		stopped := false
		err := c.receive(ctx, user, func(body string) bool {
			stopped = !yield(parley.Message{Body: body}, nil)
			return !stopped
		})
		if !stopped {
			yield(parley.Message{}, errors.Join(err, ctx.Err()))
		}
	}
}

// LastError implements bench.Client.
func (peerClient) LastError() error { return nil }

// Close implements bench.Client.
func (c peerClient) Close() error {
	c.close()
	return nil
}
