package peer

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/trust"
	"github.com/parley-chat/parley/internal/wait"
)

func TestMain(m *testing.M) {
	wait.Overlap()
	goleak.VerifyTestMain(m)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var eventually = wait.Until

// keyOf returns the key of a node, which is the same in every process.
func keyOf(name string) trust.Key {
	seed := sha256.Sum256([]byte(name))
	return trust.Key{PrivateKey: ed25519.NewKeyFromSeed(seed[:])}
}

// listOf returns a list of nodes without addresses.
func listOf(index uint64, names ...string) trust.List {
	list := trust.List{Index: index}
	for _, name := range names {
		list.Nodes = append(list.Nodes, trust.Node{Name: name, Key: keyOf(name).ID()})
	}
	return list
}

// equip gives a network its key, and the list of n1, n2 and n3. Unlike SetNodes, it connects only to the nodes
// in Config.Addrs, so that no attempt without an address is under way when a test sets one.
func equip(n *Network) {
	n.SetKey(keyOf(n.cfg.Name))
	list := listOf(1, "n1", "n2", "n3")
	n.nodes.Store(&list)
	for name := range n.cfg.Addrs {
		if name != n.cfg.Name {
			n.Peer(name)
		}
	}
}

// tlsOf returns the TLS configuration of a process with the key of a name.
func tlsOf(name string) *tls.Config {
	n := &Network{}
	n.SetKey(keyOf(name))
	return n.tlsConfig()
}

// logs is where a network under test logs to.
type logs struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logs) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

// lines returns the lines that contain part.
func (l *logs) lines(part string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var found []string
	for line := range strings.Lines(l.buf.String()) {
		if strings.Contains(line, part) {
			found = append(found, line)
		}
	}
	return found
}

func (l *logs) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// listen opens the network of a node on a free port of this machine.
func listen(t testing.TB, name string, edit ...func(*Config)) (*Network, *logs) {
	t.Helper()
	log := &logs{}
	cfg := Config{Name: name, Listen: "127.0.0.1:0", Logger: log.logger()}
	cfg.DialTimeout, cfg.ProbeTimeout, cfg.IdleTimeout = wait.Timeout, wait.Timeout, wait.Timeout // a busy machine misses the defaults
	for _, e := range edit {
		e(&cfg)
	}
	n, err := Listen(cfg)
	must(t, err)
	equip(n)
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Errorf("%s: Close: %v", name, err)
		}
		if t.Failed() {
			t.Logf("%s logged:\n%s", name, log.buf.String())
		}
	})
	return n, log
}

// at makes a node listen at the address of a previous one.
func at(addr net.Addr) func(*Config) {
	return func(c *Config) { c.Listen = addr.String() }
}

// introduced tells the networks each other's addresses.
func introduced(ns ...*Network) {
	for _, a := range ns {
		for _, b := range ns {
			a.SetAddr(b.cfg.Name, b.Addr().String())
		}
	}
}

// fake is a handler over a fake cluster that answers each call with its caller and body.
func fake() Handler {
	return Handler{
		Service: parleytest.NewFake(),
		Call: func(_ context.Context, from, method string, body []byte) ([]byte, error) {
			if method == "fail" {
				return nil, parley.Errorf(parley.CodeOverloaded, "as asked")
			}
			return append([]byte(from+" "+method+" "), body...), nil
		},
	}
}

// connected waits until a has a forwarding connection to b.
func connected(t testing.TB, a *Network, b string) {
	t.Helper()
	eventually(t, a.cfg.Name+" is connected to "+b, func() bool {
		_, err := a.Peer(b).current()
		return err == nil
	})
}

// answerRaft answers every RPC that arrives at n until the test ends and
// returns how many came.
func answerRaft(t testing.TB, n *Network) (count func() int) {
	var mu sync.Mutex
	seen := 0
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case rpc := <-n.Transport().Consumer():
				mu.Lock()
				seen++
				mu.Unlock()
				rpc.Respond(&raft.RequestVoteResponse{Granted: true, Term: 7}, nil)
			case <-stop:
				return
			}
		}
	}()
	t.Cleanup(func() { close(stop); <-done })
	return func() int {
		mu.Lock()
		defer mu.Unlock()
		return seen
	}
}

// vote asks a node for its vote over Raft's transport.
func vote(n *Network, node string) error {
	var resp raft.RequestVoteResponse
	return n.Transport().RequestVote("id", raft.ServerAddress(node), &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: 3, Addr: []byte(n.cfg.Name)}, Term: 7,
	}, &resp)
}

// proxy is between a dialer and target, and records all bytes.
type proxy struct {
	ln     net.Listener
	target string
	wg     sync.WaitGroup

	mu     sync.Mutex
	bytes  bytes.Buffer
	open   []net.Conn
	frozen chan struct{} // closed while bytes pass
	delay  time.Duration // how long it takes to reach the target
}

func newProxy(t testing.TB, target net.Addr) *proxy {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	p := &proxy{ln: ln, target: target.String(), frozen: make(chan struct{})}
	close(p.frozen)
	p.wg.Go(p.run)
	t.Cleanup(func() {
		ln.Close()
		p.thaw()
		p.cut()
		p.wg.Wait()
	})
	return p
}

func (p *proxy) addr() string { return p.ln.Addr().String() }

func (p *proxy) run() {
	for {
		in, err := p.ln.Accept()
		if err != nil {
			return
		}
		p.wg.Go(func() { p.connect(in) })
	}
}

// connect joins an accepted connection with a new one to the target.
func (p *proxy) connect(in net.Conn) {
	p.mu.Lock()
	delay := p.delay
	p.open = append(p.open, in)
	p.mu.Unlock()
	time.Sleep(delay)
	out, err := net.Dial("tcp", p.target)
	if err != nil {
		in.Close()
		return
	}
	p.mu.Lock()
	p.open = append(p.open, out)
	p.mu.Unlock()
	p.wg.Go(func() { p.copy(out, in) })
	p.copy(in, out)
}

func (p *proxy) copy(dst, src net.Conn) {
	defer dst.Close()
	buf := make([]byte, 32<<10)
	for {
		k, err := src.Read(buf)
		p.mu.Lock()
		p.bytes.Write(buf[:k])
		frozen := p.frozen
		p.mu.Unlock()
		<-frozen
		if _, werr := dst.Write(buf[:k]); err != nil || werr != nil {
			return
		}
	}
}

// setDelay makes later connections wait before they reach the target.
func (p *proxy) setDelay(delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = delay
}

// freeze holds back all bytes until thaw.
func (p *proxy) freeze() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.frozen = make(chan struct{})
}

func (p *proxy) thaw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.frozen:
	default:
		close(p.frozen)
	}
}

// cut closes all connections.
func (p *proxy) cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.open {
		c.Close()
	}
	p.open = nil
}

func (p *proxy) passed() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	return bytes.Clone(p.bytes.Bytes())
}

// drainUntilClosed reads what the other end sends until it closes.
func drainUntilClosed(t testing.TB, c net.Conn) []byte {
	t.Helper()
	must(t, c.SetReadDeadline(time.Now().Add(wait.Timeout)))
	data, err := io.ReadAll(c)
	if ne, ok := err.(net.Error); ok && ne.Timeout() {
		t.Fatal("the connection was left open")
	}
	return data
}

// noHost is an address that cannot be resolved. Its empty label keeps the resolver from asking a name
// server, whose answer may be late or lost.
const noHost = "no..host:7000"
