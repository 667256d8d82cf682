package sim

import (
	"context"
	"iter"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// Client is a client on another host. It uses one node at a time, and another one after an
// error. It does not retry commands, because parley.Session does.
type Client struct {
	port  *Port
	nodes []string

	mu  sync.Mutex
	rng *rand.Rand
	now string // the node that it uses
}

var _ parley.Service = (*Client)(nil)

// NewClient returns a client on a host of its own, beside the node that it uses first.
func NewClient(n *Net, host string, nodes []string, rng *rand.Rand) *Client {
	first := nodes[rng.IntN(len(nodes))]
	n.Colocate(host, first)
	return &Client{port: n.Listen(host, nil), nodes: nodes, rng: rng, now: first}
}

// Close closes the client's connections.
func (c *Client) Close() { c.port.Kill() }

func (c *Client) current() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

// changeNode chooses another node, unless the client has left this one already.
func (c *Client) changeNode(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.now == node {
		c.now = c.nodes[c.rng.IntN(len(c.nodes))]
	}
}

// Start implements parley.Service.
func (c *Client) Start(_ context.Context, r parley.Request, done func(parley.Result, error)) {
	node := c.current()
	conn, err := c.port.dial(node)
	if err != nil {
		c.changeNode(node)
		done(parley.Result{}, err)
		return
	}
	conn.start(r, false, func(r parley.Result, err error) {
		if err != nil {
			c.changeNode(node)
		}
		done(r, err)
	})
}

// queryTimeout is the timeout of a query to one node.
const queryTimeout = 2 * time.Second

// Get implements parley.Service.
func (c *Client) Get(ctx context.Context, q parley.Query) (r parley.Result, err error) {
	node := c.current()
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	conn, err := c.port.dial(node)
	if err == nil {
		r, err = ask(ctx, conn, func(ctx context.Context) (parley.Result, error) { return conn.target().Get(ctx, q) })
	}
	if err != nil {
		c.changeNode(node)
	}
	return r, err
}

// Watch implements parley.Service.
func (c *Client) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		node := c.current()
		conn, err := c.port.dial(node)
		if err != nil {
			c.changeNode(node)
			yield(parley.Message{}, err)
			return
		}
		for m, err := range conn.watch(ctx, user, after) {
			if err != nil {
				c.changeNode(node)
			}
			if !yield(m, err) {
				return
			}
		}
	}
}
