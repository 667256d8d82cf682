package node

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/wait"
)

// cluster is a test cluster whose nodes all run in this process.
type cluster struct {
	t     testing.TB
	f     *fabric
	dir   string
	names []string
	nodes map[string]*Node // the running nodes, by name
	tune  func(*Config)
}

const patience = wait.Timeout

const joinSecret = "the secret of the tests"

// calm is the heartbeat timeout in tests. It is long, so that a busy machine causes no elections.
const calm = 5 * time.Second

// hasty sets the default heartbeat timeout, for tests that need it to expire. Such tests must expect
// the leader to change at any time.
func hasty(cfg *Config) { cfg.HeartbeatTimeout = DefaultHeartbeatTimeout }

func TestMain(m *testing.M) {
	wait.Overlap()
	m.Run()
}

func newCluster(t testing.TB, size int, tune func(*Config)) *cluster {
	c := &cluster{t: t, f: newFabric(), dir: t.TempDir(), nodes: make(map[string]*Node), tune: tune}
	for i := range size {
		c.names = append(c.names, fmt.Sprintf("n%d", i+1))
	}
	t.Cleanup(c.stopAll)
	for _, name := range slices.Backward(c.names) { // start the first node last, so that it can bootstrap at once
		c.start(name)
	}
	return c
}

func (c *cluster) config(name string) Config {
	cfg := Config{
		Name: name, Dir: filepath.Join(c.dir, name), Members: c.names, Network: c.f.port(name),
		ClientAddr: name + ":3000", PeerAddr: name + ":7000", HeartbeatTimeout: calm, JoinSecret: joinSecret,
	}
	if os.Getenv("PARLEY_TEST_LOG") != "" {
		cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", name)
	}
	if c.tune != nil {
		c.tune(&cfg)
	}
	return cfg
}

func (c *cluster) start(name string, tune ...func(*Config)) *Node {
	c.t.Helper()
	cfg := c.config(name)
	for _, f := range tune {
		f(&cfg)
	}
	n, err := Open(context.Background(), cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.nodes[name] = n
	c.f.setNode(name, n)
	return n
}

// startAlone starts the only voter of a cluster, and returns when it leads. It waits for no heartbeat timeout.
func (c *cluster) startAlone(name string) *Node {
	c.t.Helper()
	c.start(name).campaign()
	return c.leader(name)
}

// forgetStalls resets the nodes' flush statistics, so that a busy machine causes no slow-disk warnings.
func (c *cluster) forgetStalls(names ...string) {
	for _, name := range names {
		c.nodes[name].flushes.setAverage(0)
	}
}

// stop shuts a node down gracefully.
func (c *cluster) stop(name string) {
	c.t.Helper()
	n := c.nodes[name]
	delete(c.nodes, name)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := n.Shutdown(ctx); err != nil {
		c.t.Errorf("stopping %s: %v", name, err)
	}
	c.f.setNode(name, nil)
	if err := n.Err(); err != nil {
		c.t.Errorf("%s failed: %v", name, err)
	}
}

// kill stops a node abruptly, without transferring leadership or telling the others.
func (c *cluster) kill(name string) {
	c.t.Helper()
	n := c.nodes[name]
	delete(c.nodes, name)
	c.f.setNode(name, nil)
	n.link.Refuse()
	// A leader would wait for its pending entries until its lease expires. A candidate fails them at once.
	defer time.AfterFunc(DefaultHeartbeatTimeout, func() {
		if n.raft.State() == raft.Leader {
			n.link.Inject(campaignNow(), nil)
		}
	}).Stop()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := n.stop(ctx); err != nil {
		c.t.Errorf("killing %s: %v", name, err)
	}
}

func (c *cluster) stopAll() {
	for name := range c.nodes {
		n := c.nodes[name]
		c.f.isolate(name, false)
		if n.Err() != nil {
			c.t.Logf("%s had failed: %v", name, n.Err())
		}
	}
	for _, name := range c.names {
		if c.nodes[name] != nil {
			c.kill(name)
		}
	}
}

// leader waits until the named nodes, by default all running ones, agree on a leader among them that
// is serving, and returns it.
func (c *cluster) leader(among ...string) *Node {
	c.t.Helper()
	if len(among) == 0 {
		for name := range c.nodes {
			among = append(among, name)
		}
	}
	var leader *Node
	eventually(c.t, "a leader", func() bool {
		leader = nil
		for _, name := range among {
			l, _ := c.nodes[name].Leadership()
			if c.nodes[l.ID] == nil || leader != nil && leader != c.nodes[l.ID] || l.Client == "" {
				return false
			}
			leader = c.nodes[l.ID]
		}
		return leader != nil && leader.leader.Load().Self && leader.Ready() == nil
	})
	return leader
}

// follower returns a running node that is not the leader.
func (c *cluster) follower() *Node {
	c.t.Helper()
	leader := c.leader()
	for _, name := range c.names {
		if n := c.nodes[name]; n != nil && n != leader {
			return n
		}
	}
	c.t.Fatal("no follower")
	return nil
}

func deadline(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

// must runs a command in a new session, and fails the test unless it succeeds.
func must(t testing.TB, s parley.Service, c parley.Command) parley.Result {
	t.Helper()
	r, err := parley.NewSession(s).Do(deadline(t, patience), c)
	if err != nil || r.Code != parley.CodeOK {
		t.Fatalf("%T: %v %v", c, r.Err(), err)
	}
	return r
}

// announced waits until every node's replicated node table lists all nodes.
func (c *cluster) announced() {
	c.t.Helper()
	eventually(c.t, "the table on all members", func() bool {
		for _, n := range c.all() {
			if len(n.fsm.Nodes()) != len(c.names) {
				return false
			}
		}
		return true
	})
}

// inbox returns all messages in a user's mailbox.
func inbox(t *testing.T, s parley.Service, user string) []parley.Message {
	t.Helper()
	var all []parley.Message
	q := parley.Inbox{User: user}
	ctx := deadline(t, patience)
	for {
		r, err := s.Get(ctx, q)
		if err != nil && parley.CodeOf(err).Retryable() && ctx.Err() == nil {
			time.Sleep(5 * time.Millisecond) // wait before the retry, because the leader may be changing
			continue
		}
		if err != nil || r.Code != parley.CodeOK {
			t.Fatalf("inbox of %s: %v %v", user, r.Err(), err)
		}
		all = append(all, r.Messages...)
		if !r.More {
			return all
		}
		q.After = r.Messages[len(r.Messages)-1].ID
	}
}

// rpcHeader returns the header that this node's Raft puts on its requests.
func (n *Node) rpcHeader() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.server), Addr: []byte(n.cfg.Name)}
}
