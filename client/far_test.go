package client

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// farConn is a connection on which the answer to each write takes a round trip.
type farConn struct {
	net.Conn
	roundTrip time.Duration
	closed    context.Context
	close     context.CancelFunc
}

func (c farConn) Write(b []byte) (int, error) {
	pause.For(c.closed, c.roundTrip)
	return c.Conn.Write(b)
}

func (c farConn) Close() error {
	c.close()
	return c.Conn.Close()
}

// dialAt returns a Dial for a client with these round trips to the nodes.
func (c *cluster) dialAt(roundTrips ...time.Duration) func(context.Context, string, string) (net.Conn, error) {
	byAddr := make(map[string]time.Duration)
	for i, n := range c.nodes {
		byAddr[n.addr] = roundTrips[i]
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if !pause.For(ctx, byAddr[addr]) {
			return nil, ctx.Err()
		}
		nc, err := c.dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		closed, cancel := context.WithCancel(context.Background())
		return farConn{nc, byAddr[addr], closed, cancel}, nil
	}
}

func TestClientStaysOnlyAtAFollowerThatIsMuchNearerThanTheLeader(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct {
		toLeader, toFollower, followerToLeader time.Duration
		want                                   string
	}{
		"beside the follower": {150 * ms, 1 * ms, 150 * ms, "n2"},
		"beside the leader":   {1 * ms, 150 * ms, 150 * ms, "n1"},
		"far from both":       {80 * ms, 80 * ms, 150 * ms, "n1"},
		"near nodes":          {10 * ms, 1 * ms, 10 * ms, "n1"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := newMemoryCluster(t, 2)
				cl.nodes[1].toLeader = tc.followerToLeader
				c := open(t, Config{Servers: cl.addrs(1), Dial: cl.dialAt(tc.toLeader, tc.toFollower)})
				must(t, c.Session(), parley.CreateUser{Name: "bob"})
				first, _ := c.Node()
				time.Sleep(time.Minute) // the client must not change its mind later
				if later, _ := c.Node(); first != tc.want || later != tc.want {
					t.Errorf("the client is on %s, and later on %s; want %s", first, later, tc.want)
				}
			})
		})
	}
}

func TestFarClientMovesToTheNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const far = 300 * time.Millisecond
		cl := newMemoryCluster(t, 3)
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dialAt(0, 2*far, 2*far)}) // as slow as with TLS
		must(t, c.Session(), parley.CreateUser{Name: "bob"})
		cl.lead(2)
		time.Sleep(3 * time.Second) // enough to connect to a far server
		if id, _ := c.Node(); id != "n3" {
			t.Errorf("the client is on %s", id)
		}
	})
}

func TestFarClientGetsTheStatusWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const far = 300 * time.Millisecond
		cl := newMemoryCluster(t, 3)
		cl.lead(-1)
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dialAt(far, far, far)})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if _, err := c.Get(ctx, parley.Status{}); err != nil {
			t.Error(err)
		}
	})
}
