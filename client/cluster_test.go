package client

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/wire"
	"github.com/parley-chat/parley/wire/mux"
)

// timeout is how long a test waits for an event.
const timeout = wait.Timeout

// cluster has servers in this process. They share one fake, and know the same leader.
type cluster struct {
	t     testing.TB
	fake  *parleytest.Fake
	nodes []*testNode

	hold time.Duration // how long a hello waits for an election

	mu      sync.Mutex
	leader  int // index; -1: none
	changed chan struct{}
}

// testNode is one server.
type testNode struct {
	c          *cluster
	i          int
	id, addr   string
	advertised string
	svc        parley.Service // default: the fake
	login      parley.Login   // default: none
	generation uint64
	toLeader   time.Duration // the round trip that its redirects name

	mu     sync.Mutex
	ln     net.Listener
	conns  map[net.Conn]struct{}
	wg     sync.WaitGroup
	dead   bool
	hellos int
	tls    *tls.Config
	gate   *gate

	// Of a memory cluster.
	vanished bool
	dials    []time.Time
	blind    atomic.Bool // does not know who leads

	missing atomic.Int64 // for so many nanoseconds, it has known no leader
}

// newCluster starts n servers. The first leads.
func newCluster(t testing.TB, n int) *cluster {
	c := &cluster{t: t, fake: parleytest.NewFake(), changed: make(chan struct{})}
	t.Cleanup(c.fake.Close)
	for i := range n {
		node := c.newNode(i)
		node.listen(reserve(t))
		node.advertised = node.addr
		c.nodes = append(c.nodes, node)
		t.Cleanup(node.kill)
	}
	return c
}

// reserve returns an address whose port the kernel gives to no other listener, even while its node is dead.
// A connection to it stays open for that.
func reserve(t testing.TB) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	near, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close() })
	far, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { far.Close() })
	return ln.Addr().String()
}

func (c *cluster) newNode(i int) *testNode {
	return &testNode{c: c, i: i, id: fmt.Sprintf("n%d", i+1), conns: make(map[net.Conn]struct{}), svc: c.fake, gate: newGate()}
}

// addrs returns the addresses of some nodes, or of all.
func (c *cluster) addrs(nodes ...int) []string {
	var list []string
	for i, n := range c.nodes {
		if len(nodes) == 0 || slices.Contains(nodes, i) {
			list = append(list, n.addr)
		}
	}
	return list
}

// lead makes node i the leader; -1 means no leader.
func (c *cluster) lead(i int) {
	c.mu.Lock()
	c.leader = i
	close(c.changed)
	c.changed = make(chan struct{})
	c.mu.Unlock()
}

func (c *cluster) nodeList() []parley.Node {
	var ms []parley.Node
	for i, n := range c.nodes {
		m := parley.Node{ID: n.id, Client: n.advertised, Role: parley.RoleFollower, Reachable: true}
		if i == c.leader {
			m.Role = parley.RoleLeader
		}
		ms = append(ms, m)
	}
	return ms
}

func (n *testNode) leadership() (parley.Leader, <-chan struct{}) {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	if d := time.Duration(n.missing.Load()); d > 0 {
		return parley.Leader{Missing: d}, n.c.changed
	}
	if n.c.leader < 0 || n.blind.Load() {
		return parley.Leader{}, n.c.changed
	}
	l := n.c.nodes[n.c.leader]
	return parley.Leader{ID: l.id, Client: l.advertised, Self: l == n}, n.c.changed
}

func (n *testNode) listen(addr string) {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		n.c.t.Fatal(err)
	}
	n.mu.Lock()
	n.ln, n.addr, n.dead = ln, ln.Addr().String(), false
	n.mu.Unlock()
	n.wg.Go(func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			n.mu.Lock()
			if n.dead {
				n.mu.Unlock()
				nc.Close()
				return
			}
			n.conns[nc] = struct{}{}
			n.hellos++
			cfg := n.tls
			n.mu.Unlock()
			n.wg.Go(func() { n.serve(nc, cfg) })
		}
	})
}

// kill closes all sockets, like the end of a process.
func (n *testNode) kill() {
	n.mu.Lock()
	n.dead = true
	if n.ln != nil {
		n.ln.Close()
	}
	for nc := range n.conns {
		if tcp, ok := nc.(*net.TCPConn); ok {
			tcp.SetLinger(0)
		}
		nc.Close()
	}
	n.mu.Unlock()
	n.gate.open()
	n.wg.Wait()
}

// restart starts a killed node again at its address.
func (n *testNode) restart() {
	if n.ln != nil {
		n.listen(n.addr)
		return
	}
	n.mu.Lock() // of a memory cluster
	n.dead = false
	n.mu.Unlock()
}

func (n *testNode) serve(raw net.Conn, cfg *tls.Config) {
	nc := raw
	if cfg != nil {
		nc = tls.Server(raw, cfg)
	}
	defer func() {
		nc.Close()
		n.mu.Lock()
		delete(n.conns, raw)
		n.mu.Unlock()
	}()
	gated := gatedConn{nc, n.gate}
	br := bufio.NewReader(gated)
	first := make([]byte, wire.ClassicFrame)
	if _, err := io.ReadFull(br, first); err != nil {
		return
	}
	hello, _ := wire.ParseClassic(first) // ParseHello refuses a frame that is none
	mode, refusal := wire.ParseHello(hello)
	if refusal != nil {
		gated.Write(wire.AppendHelloRefusal(nil, refusal))
		return
	}
	serve := mux.ServerConfig{Service: parleytest.For(n.svc), Login: n.login, Leadership: n.leadership}
	leader, changed := n.leadership()
	late := time.After(n.c.hold)
	if mode == wire.ModeLeader {
		for waiting := true; waiting && leader.ID == ""; {
			select {
			case <-changed:
				if leader, changed = n.leadership(); leader.ID != n.id {
					time.Sleep(rand.N(maxJitter)) // as the gateway does: redirects are not all sent at once
				}
			case <-late:
				waiting = false
			}
		}
	}
	switch {
	case mode == wire.ModeAny:
		serve.Leadership = func() (parley.Leader, <-chan struct{}) {
			leader, changed := n.leadership()
			return parley.Leader{Missing: leader.Missing}, changed
		}
	case leader.ID == "":
		gated.Write(wire.AppendHelloRefusal(nil, parley.Errorf(parley.CodeNoQuorum, "no leader")))
		return
	case !leader.Self:
		gated.Write(wire.AppendRedirect(nil, wire.Redirect{Node: leader.ID, Addr: leader.Client, RoundTrip: n.toLeader}))
		io.Copy(io.Discard, nc) // until the client closes
		return
	}
	gated.Write(wire.AppendWelcome(nil, wire.Welcome{Node: n.id, MaxFrame: wire.DefaultMaxFrame, Idle: 90 * time.Second, Generation: n.generation}))
	mux.Serve(context.Background(), gated, br, serve)
}

// gate delays all bytes while it is closed, like a stopped process whose kernel still
// accepts connections.
type gate struct {
	mu     sync.Mutex
	passes chan struct{} // closed while open
}

func newGate() *gate {
	g := &gate{passes: make(chan struct{})}
	close(g.passes)
	return g
}

func (g *gate) shut() {
	g.mu.Lock()
	g.passes = make(chan struct{})
	g.mu.Unlock()
}

func (g *gate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	select {
	case <-g.passes:
	default:
		close(g.passes)
	}
}

func (g *gate) wait() {
	g.mu.Lock()
	passes := g.passes
	g.mu.Unlock()
	<-passes
}

type gatedConn struct {
	net.Conn
	gate *gate
}

func (c gatedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.gate.wait()
	return n, err
}

func (c gatedConn) Write(b []byte) (int, error) {
	c.gate.wait()
	return c.Conn.Write(b)
}

// events records the events of a client.
type events struct {
	mu   sync.Mutex
	list []Event
}

func (e *events) add(ev Event) {
	e.mu.Lock()
	e.list = append(e.list, ev)
	e.mu.Unlock()
}

func (e *events) count(kind EventKind) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	n := 0
	for _, ev := range e.list {
		if ev.Kind == kind {
			n++
		}
	}
	return n
}

// open returns a client that is closed at the end of the test.
func open(t testing.TB, cfg Config) *Client {
	t.Helper()
	if cfg.Dial == nil { // real sockets, so real time: a busy machine must not look like a silent server
		cfg.DialTimeout, cfg.AnswerTimeout = cmp.Or(cfg.DialTimeout, timeout), cmp.Or(cfg.AnswerTimeout, timeout)
	}
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	t.Cleanup(cancel)
	return ctx
}

var eventually = wait.Until

func TestMain(m *testing.M) {
	wait.Overlap()
	m.Run()
}

// onNode waits until the client is connected to a node.
func onNode(t testing.TB, c *Client, id string) {
	t.Helper()
	eventually(t, "connected to "+id, func() bool { node, _ := c.Node(); return node == id })
}

// must runs a command in a session. It fails the test unless the answer is CodeOK.
func must(t testing.TB, s *parley.Session, cmd parley.Command) parley.Result {
	t.Helper()
	r, err := s.Do(testContext(t), cmd)
	if err != nil || r.Code != parley.CodeOK {
		t.Fatalf("%T: %v %v", cmd, r.Err(), err)
	}
	return r
}

// bodies returns the bodies of a user's unread messages.
func bodies(t testing.TB, svc parley.Service, user string) []string {
	t.Helper()
	var list []string
	for after := parley.MessageID(0); ; {
		r, err := svc.Get(testContext(t), parley.Inbox{User: user, After: after})
		if err != nil || r.Code != parley.CodeOK {
			t.Fatalf("inbox of %s: %v %v", user, r.Err(), err)
		}
		for _, m := range r.Messages {
			list = append(list, m.Body)
			after = m.ID
		}
		if !r.More {
			return list
		}
	}
}

// numbers returns "1" to "n".
func numbers(n int) []string {
	var list []string
	for i := 1; i <= n; i++ {
		list = append(list, fmt.Sprint(i))
	}
	return list
}
