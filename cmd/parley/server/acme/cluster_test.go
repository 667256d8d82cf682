package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/test/lab/pebble"
)

const domain = "chat.test"

// testCluster is a [Cluster] with a real state machine, and a clock that the test can advance. Its
// nodes are only listeners that answer challenges. Tests call the steps of a Manager themselves.
type testCluster struct {
	*fsm.FSM
	t      *testing.T
	cfg    Config
	pebble *pebble.Authority
	orders atomic.Int32 // requests for a new order
	ahead  time.Duration

	subnet string // of the nodes' addresses, such as "127.1.2."
	nodes  map[string]*testNode
}

type testNode struct {
	*Responder
	ip       string
	listener net.Listener
}

// All nodes listen on the same port, so clusters that run at the same time need different subnets.
var (
	firstSubnet = rand.Uint32N(1 << 16)
	clusters    atomic.Uint32
)

// newCluster returns a cluster without nodes and without an authority.
func newCluster(t *testing.T) *testCluster {
	state, err := fsm.Open(fsm.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { state.Close() })
	c := &testCluster{FSM: state, t: t, nodes: make(map[string]*testNode)}
	n := firstSubnet + clusters.Add(1)
	c.subnet = fmt.Sprintf("127.%d.%d.", 1+n/256%254, n%256)
	c.cfg = Config{Cluster: c, Domain: domain, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)), ChallengePort: "14443"}
	return c
}

// newClusterWithPebble returns a cluster of n1, to which the domain points, with an authority.
func newClusterWithPebble(t *testing.T) *testCluster {
	t.Parallel()
	c := newCluster(t)
	port, _ := strconv.Atoi(c.cfg.ChallengePort)
	c.pebble = pebble.Start(t, pebble.Options{TLSPort: port})
	c.intercept(func(*http.Request) {})
	c.cfg.Directory, c.cfg.TLS = c.pebble.Directory, &tls.Config{RootCAs: c.pebble.Roots}
	c.cfg.Resolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", c.pebble.DNS)
	}}
	c.pebble.AddA(domain, c.joinWithDNS("n1").ip)
	return c
}

func (c *testCluster) intercept(f func(*http.Request)) {
	c.pebble.Intercept(func(r *http.Request) {
		if r.URL.Path == pebble.PathNewOrder {
			c.orders.Add(1)
		}
		f(r)
	})
}

// join starts a node, which may have run before.
func (c *testCluster) join(name string) *testNode {
	n := &testNode{Responder: NewResponder(), ip: c.subnet + name[1:]}
	var err error
	n.listener, err = tls.Listen("tcp", n.ip+":"+c.cfg.ChallengePort, &tls.Config{GetConfigForClient: n.ConfigForClient})
	if err != nil {
		c.t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := n.listener.Accept(); err == nil; conn, err = n.listener.Accept() {
			conn.(*tls.Conn).HandshakeContext(c.t.Context())
			conn.Close()
		}
	})
	c.t.Cleanup(func() { n.listener.Close(); serving.Wait() })
	c.nodes[name] = n
	c.must(func(b *fsm.Batch) {
		b.AddSetNode(parley.Node{ID: name, Client: name + "." + domain + ":443", MaxVersion: 1})
	})
	return n
}

func (c *testCluster) joinWithDNS(name string) *testNode {
	n := c.join(name)
	c.pebble.AddA(name+"."+domain, n.ip)
	return n
}

func (c *testCluster) kill(name string) {
	c.nodes[name].listener.Close()
	delete(c.nodes, name)
}

// recoverAlone does to the state what 'parley recover' does on n1.
func (c *testCluster) recoverAlone() {
	if err := c.BeginGeneration(raft.Server{ID: "key", Address: "n1"}, c.Now(), false); err != nil {
		c.t.Fatal(err)
	}
}

// replaceSecrets does what the leader does after a recovery or a removal.
func (c *testCluster) replaceSecrets() {
	c.must(func(b *fsm.Batch) { b.AddReplaceSecrets(c.SecretsExposedAt(), "ticket key") })
}

func (c *testCluster) Now() time.Time { return time.Now().Add(c.ahead) }

func (c *testCluster) Propose(ctx context.Context, add func(*fsm.Batch)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	b := new(fsm.Batch)
	add(b)
	return c.Apply(&raft.Log{Index: c.Applied() + 1, Data: b.Encode(c.Now())}).(fsm.Results).At(0).Err()
}

func (c *testCluster) must(add func(*fsm.Batch)) {
	c.t.Helper()
	if err := c.Propose(c.t.Context(), add); err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) Present(_ context.Context, challenges []Challenge) map[string]string {
	ids := make(map[string]string)
	for name, n := range c.nodes {
		if err := n.Add(challenges); err != nil {
			c.t.Error(err)
		}
		ids[name] = n.ID
	}
	return ids
}

func (c *testCluster) AwaitServed(context.Context, uint64) {}

// settle runs a new leader for more steps than any change needs, and checks how many orders it places.
func (c *testCluster) settle(wantOrders int) {
	c.t.Helper()
	m := NewManager(c.cfg)
	c.orders.Store(0)
	for range 5 {
		if err := m.step(c.t.Context()); err != nil {
			c.t.Fatal(err)
		}
	}
	if got := int(c.orders.Load()); got != wantOrders {
		c.t.Fatalf("%d orders, want %d; warnings: %q", got, wantOrders, Warnings(c.cfg))
	}
}

// wantCertificate returns the current certificate, which must be trusted, and for the domain and
// exactly these nodes.
func (c *testCluster) wantCertificate(nodes ...string) *x509.Certificate {
	c.t.Helper()
	current := c.Certificates().Current
	pair, err := tls.X509KeyPair(current.Chain, current.Key)
	if err != nil {
		c.t.Fatalf("%v; warnings: %q", err, Warnings(c.cfg))
	}
	intermediates := x509.NewCertPool()
	intermediates.AppendCertsFromPEM(current.Chain)
	if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: c.pebble.Roots, Intermediates: intermediates}); err != nil {
		c.t.Fatal(err)
	}
	want := []string{domain}
	for _, n := range nodes {
		want = append(want, n+"."+domain)
	}
	if got := slices.Sorted(slices.Values(pair.Leaf.DNSNames)); !slices.Equal(got, want) {
		c.t.Fatalf("the certificate is for %v, want %v", got, want)
	}
	return pair.Leaf
}

// wantWarnings checks that there is one warning for each text, which contains it.
func (c *testCluster) wantWarnings(texts ...string) {
	c.t.Helper()
	if got := Warnings(c.cfg); !slices.EqualFunc(got, texts, strings.Contains) {
		c.t.Fatalf("warnings %q, want %q", got, texts)
	}
}
