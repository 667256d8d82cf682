package framed_test

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/auth"
	"github.com/parley-chat/parley/transport/framed"
	"github.com/parley-chat/parley/wire"
	"github.com/parley-chat/parley/wire/mux"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// timeout is how long a test waits for what must happen.
const timeout = wait.Timeout

// world is a gateway on a loopback port in front of a fake cluster.
type world struct {
	*testing.T
	addr string
	stop func() // stops the gateway and waits for it
}

func newWorld(t *testing.T, cfg mux.ServerConfig) *world {
	t.Helper()
	if cfg.Service == nil {
		fake := parleytest.NewFake()
		t.Cleanup(fake.Close)
		cfg.Service = parleytest.For(fake)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var serving sync.WaitGroup
	serving.Go(func() {
		s := transport.New(transport.Config{Protocols: []transport.Protocol{framed.New("n1", cfg).Protocol()}})
		if err := s.Serve(ctx, ln); err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	w := &world{t, ln.Addr().String(), func() { cancel(); serving.Wait() }}
	t.Cleanup(w.stop)
	return w
}

func (w *world) dial() net.Conn {
	w.Helper()
	nc, err := net.Dial("tcp", w.addr)
	if err != nil {
		w.Fatal(err)
	}
	w.Cleanup(func() { nc.Close() })
	nc.SetDeadline(time.Now().Add(timeout))
	return nc
}

func (w *world) write(nc net.Conn, bytes string) {
	w.Helper()
	if _, err := io.WriteString(nc, bytes); err != nil {
		w.Fatalf("writing: %v", err)
	}
}

// hello opens the framed protocol and returns the answer.
func (w *world) hello(nc net.Conn, mode wire.Mode) (wire.Welcome, error) {
	w.Helper()
	w.write(nc, string(wire.AppendHello(nil, mode)))
	return wire.ReadWelcome(nc)
}

// gone waits until the gateway has closed the connection, and returns what it sent before.
func (w *world) gone(nc net.Conn) string {
	w.Helper()
	rest, err := io.ReadAll(nc)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		w.Fatal("the connection stays open")
	}
	return string(rest)
}

// connect makes a framed connection.
func (w *world) connect(mode wire.Mode, cfg mux.ConnConfig) *mux.Conn {
	w.Helper()
	nc := w.dial()
	welcome, err := w.hello(nc, mode)
	if err != nil {
		w.Fatalf("hello: %v", err)
	}
	if welcome.Node != "n1" || welcome.MaxFrame != wire.DefaultMaxFrame || welcome.Idle != 90*time.Second {
		w.Errorf("welcome: %+v", welcome)
	}
	nc.SetDeadline(time.Time{})
	conn := mux.NewConn(nc, bufio.NewReader(nc), cfg)
	w.Cleanup(func() { conn.Close() })
	return conn
}

// remote is the service at the other end of a framed connection.
type remote struct{ *mux.Conn }

func (r remote) Start(_ context.Context, req parley.Request, done func(parley.Result, error)) {
	r.Do(req, done)
}

func TestFramedConformance(t *testing.T) {
	parleytest.Run(t, func(t *testing.T) parley.Service {
		w := newWorld(t, mux.ServerConfig{})
		return remote{w.connect(wire.ModeLeader, mux.ConnConfig{})}
	})
}

// leadership is what a node knows about who leads.
type leadership struct {
	mu      sync.Mutex
	leader  parley.Leader
	changed chan struct{}
}

func (l *leadership) get() (parley.Leader, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leader, l.changed
}

func (l *leadership) set(leader parley.Leader) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leader = leader
	if l.changed != nil {
		close(l.changed)
	}
	l.changed = make(chan struct{})
}

func TestHello(t *testing.T) {
	t.Parallel()
	var l leadership
	w := newWorld(t, mux.ServerConfig{Leadership: l.get})

	l.set(parley.Leader{ID: "n2", Client: "host:3001"})
	c := w.dial()
	var redirect *wire.Redirect
	if _, err := w.hello(c, wire.ModeLeader); !errors.As(err, &redirect) || *redirect != (wire.Redirect{Node: "n2", Addr: "host:3001"}) {
		t.Errorf("on a follower: %v", err)
	}
	if rest := w.gone(c); rest != "" {
		t.Errorf("behind the redirect: %q", rest)
	}
	if welcome, err := w.hello(w.dial(), wire.ModeAny); err != nil || welcome.Node != "n1" {
		t.Errorf("on a follower, asking to be kept: %+v, %v", welcome, err)
	}

	l.set(parley.Leader{})
	c = w.dial()
	if _, err := w.hello(c, wire.ModeLeader); parley.CodeOf(err) != parley.CodeNoQuorum {
		t.Errorf("without a leader: %v", err)
	}
	w.gone(c)
	if _, err := w.hello(w.dial(), wire.ModeAny); err != nil {
		t.Errorf("without a leader, asking to be kept: %v", err)
	}

	l.set(parley.Leader{ID: "n1", Self: true})
	if _, err := w.hello(w.dial(), wire.ModeLeader); err != nil {
		t.Errorf("on the leader: %v", err)
	}
}

// halfCloser gives a pipe the CloseWrite method of a TCP connection.
type halfCloser struct{ net.Conn }

func (halfCloser) CloseWrite() error { return nil }

// TestRedirectIsRead checks that the gateway reads what a client has sent after its hello. Closing a TCP
// connection with unread input sends a reset, which can destroy the redirect. That does not happen on
// Linux's loopback interface, so the test uses a pipe, where a write fails unless all of it is read.
func TestRedirectIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l leadership
		l.set(parley.Leader{ID: "n2"})
		gateway := framed.New("n1", mux.ServerConfig{Leadership: l.get})
		client, server := net.Pipe()
		defer client.Close()
		go gateway.Protocol().Handle(t.Context(), halfCloser{server})

		written := make(chan error, 1)
		go func() {
			_, err := io.WriteString(client, string(wire.AppendHello(nil, wire.ModeLeader))+strings.Repeat("more", 100_000))
			written <- err
		}()
		var redirect *wire.Redirect
		if _, err := wire.ReadWelcome(client); !errors.As(err, &redirect) {
			t.Fatalf("got %v, want a redirect", err)
		}
		if err := <-written; err != nil {
			t.Errorf("the gateway closed the connection with unread input: %v", err)
		}
	})
}

func TestHelloRefused(t *testing.T) {
	w := newWorld(t, mux.ServerConfig{})
	for args, want := range map[string]parley.Code{
		"":             parley.CodeBadRequest,
		"1":            parley.CodeBadRequest,
		"x,any":        parley.CodeBadRequest,
		"2,any":        parley.CodeUnsupported,
		"1,somewhere":  parley.CodeUnsupported,
		"1,any,please": parley.CodeUnsupported,
	} {
		c := w.dial()
		w.write(c, string(wire.AppendClassic(nil, "hello", args)))
		if _, err := wire.ReadWelcome(c); parley.CodeOf(err) != want {
			t.Errorf("hello %q: %v, want %v", args, err, want)
		}
		if rest := w.gone(c); rest != "" {
			t.Errorf("hello %q: then %q", args, rest)
		}
	}
}

// TestLeadershipMoves: a client that follows the leader is redirected to the new one. A client that asked
// to stay on its node is not.
func TestLeadershipMoves(t *testing.T) {
	var l leadership
	l.set(parley.Leader{ID: "n1", Self: true})
	w := newWorld(t, mux.ServerConfig{Leadership: l.get})
	told, kept := make(chan string, 1), make(chan string, 1)
	w.connect(wire.ModeLeader, mux.ConnConfig{OnRedirect: func(node, addr string) { told <- node + " " + addr }})
	other := w.connect(wire.ModeAny, mux.ConnConfig{OnRedirect: func(node, addr string) { kept <- node }})
	l.set(parley.Leader{ID: "n3", Client: "h:1"})
	select {
	case got := <-told:
		if got != "n3 h:1" {
			t.Errorf("told of %q", got)
		}
	case <-time.After(timeout):
		t.Fatal("not told")
	}
	if _, err := other.Get(t.Context(), parley.Status{}); err != nil {
		t.Error(err)
	}
	select {
	case got := <-kept:
		t.Errorf("sent to %q", got)
	default:
	}
}

// TestUnfinishedHello: a client that begins a hello must finish it.
func TestUnfinishedHello(t *testing.T) {
	t.Parallel()
	w := newWorld(t, mux.ServerConfig{IdleTimeout: 50 * time.Millisecond})
	c := w.dial()
	w.write(c, string(wire.AppendHello(nil, wire.ModeAny)[:1000]))
	if rest := w.gone(c); rest != "" {
		t.Errorf("answered %q", rest)
	}
}

// TestFramedGarbage: garbage, a length beyond the limit, silence and half a frame
// end the connection.
func TestFramedGarbage(t *testing.T) {
	t.Parallel()
	w := newWorld(t, mux.ServerConfig{IdleTimeout: time.Second})
	for name, bytes := range map[string]string{
		"4 GiB":   string(binary.BigEndian.AppendUint32(nil, 1<<32-1)) + "x",
		"garbage": strings.Repeat("\x00\x00\x00\x05garbage", 10),
		"silence": "",
		"partial": "\x00\x00",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &world{T: t, addr: w.addr}
			c := w.dial()
			if _, err := w.hello(c, wire.ModeAny); err != nil {
				t.Fatal(err)
			}
			w.write(c, bytes)
			w.gone(c)
		})
	}
}

func TestFramedDrain(t *testing.T) {
	w := newWorld(t, mux.ServerConfig{})
	conn := w.connect(wire.ModeAny, mux.ConnConfig{})
	w.stop()
	select {
	case <-conn.Done():
		if code := parley.CodeOf(conn.Err()); code != parley.CodeShuttingDown {
			t.Errorf("ended by %v", conn.Err())
		}
	case <-time.After(timeout):
		t.Error("the connection goes on")
	}
}

// TestFramedLogin: a login applies to the frames that follow it.
func TestFramedLogin(t *testing.T) {
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	auth := auth.New(auth.Config{Cluster: fake})
	for _, c := range []parley.Command{
		parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired}.AsChange()}, parley.CreateUser{Name: "ann", Password: "ann's password"},
	} {
		if r, err := parley.Do(t.Context(), auth.Root(), parley.Request{Command: c}); err != nil || r.Code != parley.CodeOK {
			t.Fatalf("%T: %+v, %v", c, r, err)
		}
	}
	w := newWorld(t, mux.ServerConfig{Service: auth.Anonymous, Login: auth.Login})
	conn := w.connect(wire.ModeAny, mux.ConnConfig{})
	code := func(r parley.Result, err error) parley.Code {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return r.Code
	}
	ctx, svc := t.Context(), remote{conn}
	inbox := func() parley.Code { return code(svc.Get(ctx, parley.Inbox{User: "ann"})) }
	if got := inbox(); got != parley.CodeUnauthenticated {
		t.Errorf("before: %v", got)
	}
	for name, c := range map[string]parley.Credentials{
		"wrong": {User: "ann", Password: "wrong"}, "unknown": {User: "bob", Password: "wrong"}, "none": {User: "ann"},
		"token": {Token: "parley_x"}, "nothing": {},
	} {
		if got := code(conn.Login(ctx, c)); got != parley.CodeUnauthenticated || inbox() != got {
			t.Errorf("%s: %v", name, got)
		}
	}
	r, err := conn.Login(ctx, parley.Credentials{User: "ann", Password: "ann's password"})
	if code(r, err) != parley.CodeOK || r.Incarnation == 0 {
		t.Errorf("%+v", r)
	}
	if got := inbox(); got != parley.CodeOK {
		t.Errorf("behind: %v", got)
	}
	forged := parley.Request{As: &parley.Actor{Root: true}, Command: parley.SetPolicy{}}
	if got := code(parley.Do(ctx, svc, forged)); got != parley.CodePermissionDenied {
		t.Errorf("in an administrator's name: %v", got)
	}
	stored := parley.Request{Command: parley.StorePassword{User: "ann", Verifier: "x"}}
	if got := code(parley.Do(ctx, svc, stored)); got != parley.CodePermissionDenied {
		t.Errorf("a member's command: %v", got)
	}
}

// TestFramedNoLogin: a gateway without logins refuses them.
func TestFramedNoLogin(t *testing.T) {
	w := newWorld(t, mux.ServerConfig{})
	conn := w.connect(wire.ModeAny, mux.ConnConfig{})
	if _, err := conn.Login(context.Background(), parley.Credentials{User: "ann"}); parley.CodeOf(err) != parley.CodeUnsupported {
		t.Error(err)
	}
}
