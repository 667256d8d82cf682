package client

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// staleNode answers every list of users with its own name.
type staleNode struct {
	parley.Service
	node *testNode
	asOf time.Time // zero if it reaches a majority
}

func (s staleNode) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	if _, ok := q.(parley.Status); ok {
		s.node.c.mu.Lock()
		defer s.node.c.mu.Unlock()
		return parley.Result{Nodes: s.node.c.nodeList()}, nil
	}
	reads := parley.StaleReadsOf(ctx)
	if reads == nil {
		return parley.Result{}, parley.Errorf(parley.CodeNoQuorum, "no leader")
	}
	reads.Record(s.asOf)
	return parley.Result{Names: []string{s.node.id}}, nil
}

func TestStaleReadChoosesTheBestNode(t *testing.T) {
	older, newer, majority := time.Unix(1000, 0), time.Unix(2000, 0), time.Time{}
	for name, test := range map[string]struct {
		asOf        [3]time.Time
		generations [3]uint64
		want        int
	}{
		"one with a majority":  {asOf: [3]time.Time{newer, older, majority}, want: 2},
		"the newest data":      {asOf: [3]time.Time{older, newer, older}, want: 1},
		"the later generation": {asOf: [3]time.Time{newer, newer, older}, generations: [3]uint64{0, 0, 5}, want: 2},
	} {
		t.Run(name, func(t *testing.T) {
			cl := newCluster(t, 3)
			cl.lead(-1)
			for i, n := range cl.nodes {
				n.svc, n.generation = staleNode{cl.fake, n, test.asOf[i]}, test.generations[i]
			}
			c := open(t, Config{Servers: cl.addrs(0)}) // it learns of the others from this one
			ctx, reads := parley.WithStale(testContext(t))
			r, err := parley.Ask(ctx, c, parley.Users{})
			if err != nil || r.Names[0] != cl.nodes[test.want].id || !reads.AsOf().Equal(test.asOf[test.want]) {
				t.Errorf("read from %v as of %v, %v; want %s", r.Names, reads.AsOf(), err, cl.nodes[test.want].id)
			}
		})
	}
}

func TestStaleReadsGoOnWhenTheirNodeDies(t *testing.T) {
	cl := newCluster(t, 2)
	cl.lead(-1)
	for i, n := range cl.nodes {
		n.svc = staleNode{cl.fake, n, time.Unix(int64(2000-i), 0)}
	}
	c := open(t, Config{Servers: cl.addrs()})
	for _, n := range cl.nodes {
		ctx, _ := parley.WithStale(testContext(t))
		if r, err := parley.Ask(ctx, c, parley.Users{}); err != nil || r.Names[0] != n.id {
			t.Fatalf("read from %v, %v; want %s", r.Names, err, n.id)
		}
		n.kill()
	}
}

// cutOffNode reaches a majority until it is cut off.
type cutOffNode struct {
	staleNode
	cutOff func() bool
}

func (s cutOffNode) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	if s.cutOff() {
		s.asOf = time.Unix(1000, 0)
	}
	return s.staleNode.Get(ctx, q)
}

func TestStaleReadLeavesANodeThatHasLostItsMajority(t *testing.T) {
	cl := newCluster(t, 2)
	cl.lead(-1)
	var withMajority atomic.Pointer[testNode]
	for _, n := range cl.nodes {
		n.svc = cutOffNode{staleNode{Service: cl.fake, node: n}, func() bool { return withMajority.Load() != n }}
	}
	c := open(t, Config{Servers: cl.addrs()})
	for _, n := range cl.nodes {
		withMajority.Store(n)
		ctx, reads := parley.WithStale(testContext(t))
		if r, err := parley.Ask(ctx, c, parley.Users{}); err != nil || r.Names[0] != n.id || !reads.AsOf().IsZero() {
			t.Errorf("read from %v as of %v, %v; want %s", r.Names, reads.AsOf(), err, n.id)
		}
	}
}

// A node that has restarted alone cannot confirm that a ticket has expired, but it can check the password.
func TestUnconfirmedTicketFallsBackOnThePassword(t *testing.T) {
	cl := newCluster(t, 1)
	cl.lead(-1)
	node := cl.nodes[0]
	node.login = func(_ context.Context, who parley.Credentials) (parley.Service, parley.Identity, error) {
		if who.Password == "" {
			return nil, parley.Identity{}, parley.Errorf(parley.CodeNoQuorum, "no leader")
		}
		return staleNode{Service: cl.fake, node: node}, parley.Identity{User: "ann", Ticket: "ticket"}, nil
	}
	c := open(t, Config{Servers: cl.addrs(), Credentials: Static(parley.Credentials{User: "ann", Password: "right"})})
	for range 2 { // the first login gets the ticket
		if _, err := parley.Ask(testContext(t), c, parley.Status{}); err != nil {
			t.Fatal(err)
		}
	}
}

func TestUnconfirmedPasswordIsNotRetried(t *testing.T) {
	cl := newCluster(t, 1)
	cl.lead(-1)
	var logins atomic.Int64
	cl.nodes[0].login = func(context.Context, parley.Credentials) (parley.Service, parley.Identity, error) {
		logins.Add(1)
		return nil, parley.Identity{}, parley.Errorf(parley.CodeNoQuorum, "").WithReason(parley.ReasonCredentialsUnconfirmed)
	}
	c := open(t, Config{Servers: cl.addrs(), Credentials: Static(parley.Credentials{User: "ann", Password: "mistyped"})})
	ctx, _ := parley.WithStale(testContext(t))
	if _, err := c.Get(ctx, parley.Users{}); parley.ReasonOf(err) != parley.ReasonCredentialsUnconfirmed || logins.Load() != 1 {
		t.Errorf("%v, after %d logins", err, logins.Load())
	}
}
