package client

import (
	"context"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// callers use a client in all ways. The client must notice a silent server whatever they do.
var callers = []struct {
	name string
	call func(ctx context.Context, c *Client) // repeated
	// calls: somebody asks the server for something, so the client soon looks for another leader.
	calls bool
}{
	{"nobody", func(ctx context.Context, _ *Client) { <-ctx.Done() }, false},
	{"a watch", func(ctx context.Context, c *Client) {
		for range c.Watch(ctx, "bob", 0) {
		}
	}, false},
	{"a command", func(ctx context.Context, c *Client) { command(ctx, c, time.Hour) }, true},
	{"a query", func(ctx context.Context, c *Client) { query(ctx, c, time.Hour) }, true},
	{"short commands", func(ctx context.Context, c *Client) { command(ctx, c, 50*time.Millisecond) }, true},
	{"short queries", func(ctx context.Context, c *Client) { query(ctx, c, 50*time.Millisecond) }, true},
	{"short queries now and then", func(ctx context.Context, c *Client) {
		query(ctx, c, 50*time.Millisecond)
		time.Sleep(250 * time.Millisecond)
	}, true},
	{"queries of a second", func(ctx context.Context, c *Client) { query(ctx, c, time.Second) }, true},
}

func query(ctx context.Context, c *Client, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	c.Get(ctx, parley.Users{})        // it may fail
	time.Sleep(10 * time.Millisecond) // virtual time must go on
}

func command(ctx context.Context, c *Client, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	c.Session().Do(ctx, parley.Send{To: "bob", Body: "x"}) // it may fail
	time.Sleep(10 * time.Millisecond)
}

// withCallers tests a client of three servers with each of the callers, in virtual time. The first
// server leads. If hole is true, a router forgets the connection to it: what the client writes
// goes nowhere, and nobody says so.
func withCallers(t *testing.T, test func(t *testing.T, cl *cluster, c *Client, hole *atomic.Bool, calls bool)) {
	for _, who := range callers {
		t.Run(who.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := newMemoryCluster(t, 3)
				hole := new(atomic.Bool)
				first := true
				c := open(t, Config{Servers: cl.addrs(0), Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
					nc, err := cl.dial(ctx, network, addr)
					if err == nil && first {
						first, nc = false, forgotten{nc, hole}
					}
					return nc, err
				}})
				cl.fake.SetNodes(cl.nodeList())
				must(t, c.Session(), parley.CreateUser{Name: "bob"})
				ctx, cancel := context.WithCancel(t.Context())
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					for ctx.Err() == nil {
						who.call(ctx, c)
					}
				}()
				time.Sleep(10*time.Second + rand.N(2*time.Second)) // virtual time: anywhere between two pings
				test(t, cl, c, hole, who.calls)
				cancel()
				<-ended
			})
		})
	}
}

type forgotten struct {
	net.Conn
	hole *atomic.Bool
}

func (f forgotten) Write(b []byte) (int, error) {
	if f.hole.Load() {
		return len(b), nil
	}
	return f.Conn.Write(b)
}

func TestDeadConnection(t *testing.T) {
	withCallers(t, func(t *testing.T, cl *cluster, c *Client, hole *atomic.Bool, _ bool) {
		dead := c.current()
		hole.Store(true)
		began := time.Now()
		eventually(t, "a new connection", func() bool { l := c.current(); return l != nil && l != dead })
		if took := time.Since(began); took > 5100*time.Millisecond {
			t.Errorf("noticed after %v", took)
		}
	})
}

// The process of the leader hangs, and another node leads.
func TestSilentLeader(t *testing.T) {
	withCallers(t, func(t *testing.T, cl *cluster, c *Client, _ *atomic.Bool, calls bool) {
		silent := c.current()
		cl.nodes[0].gate.shut()
		cl.lead(1)
		if !calls { // only the pings can tell
			time.Sleep(5 * time.Second)
			synctest.Wait()
			if c.current() == silent {
				t.Error("not noticed in 5 s")
			}
		}
		began := time.Now()
		onNode(t, c, "n2")
		if took := time.Since(began); took > time.Second {
			t.Errorf("found the new leader after %v", took)
		}
	})
}

// late answers queries after a second.
type late struct{ parley.Service }

func (l late) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	time.Sleep(time.Second)
	return l.Service.Get(ctx, q)
}

// A late answer shows that the server is alive, also if nobody waits for it any more. The client
// must stop to look for another leader.
func TestLateAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 3)
		cl.nodes[0].svc = late{cl.fake}
		var ev events
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial, Events: ev.add})
		onNode(t, c, "n1")
		time.Sleep(time.Minute) // virtual time
		query(t.Context(), c, 100*time.Millisecond)
		time.Sleep(2 * time.Second)
		before, _ := cl.nodes[1].dialled(0)
		time.Sleep(time.Hour)
		if after, _ := cl.nodes[1].dialled(0); after != before {
			t.Errorf("dialled %d times after the answer", after-before)
		}
		if ev.count(Lost) > 0 {
			t.Error("the connection was closed")
		}
	})
}
