package transport_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/transport"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const patience = wait.Timeout

// running is a server on a loopback port.
type running struct {
	t      *testing.T
	server *transport.Server
	addr   string
	ln     net.Listener
	stop   context.CancelFunc
	done   chan error
}

func serve(t *testing.T, cfg transport.Config) *running {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Protocols == nil {
		cfg.Protocols = []transport.Protocol{{Handle: echo}}
	}
	return start(t, transport.New(cfg), ln)
}

func start(t *testing.T, s *transport.Server, ln net.Listener) *running {
	ctx, cancel := context.WithCancel(context.Background())
	r := &running{t: t, server: s, addr: ln.Addr().String(), ln: ln, stop: cancel, done: make(chan error, 1)}
	go func() { r.done <- s.Serve(ctx, ln) }()
	t.Cleanup(cancel)
	return r
}

// ended stops the server and returns what Serve returned.
func (r *running) ended() error {
	r.t.Helper()
	r.stop()
	select {
	case err := <-r.done:
		return err
	case <-time.After(patience):
		r.t.Fatal("Serve does not return")
		return nil
	}
}

func (r *running) dial() net.Conn {
	r.t.Helper()
	nc, err := net.Dial("tcp", r.addr)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { nc.Close() })
	nc.SetDeadline(time.Now().Add(patience))
	return nc
}

// echo is a handler that echoes until the client closes the connection or the server stops.
func echo(ctx context.Context, nc net.Conn) {
	stop := context.AfterFunc(ctx, func() { nc.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	io.Copy(nc, nc)
}

// answers reports whether an echo server still serves nc, and has not closed it.
func answers(nc net.Conn) bool {
	nc.Write([]byte("x"))
	_, err := nc.Read(make([]byte, 1))
	return err == nil
}

var eventually = wait.Until

func TestServeAndStop(t *testing.T) {
	r := serve(t, transport.Config{})
	a, b := r.dial(), r.dial()
	if !answers(a) || !answers(b) || !answers(a) {
		t.Fatal("not served")
	}
	if err := r.ended(); err != nil {
		t.Errorf("Serve: %v", err)
	}
	if _, err := a.Read(make([]byte, 1)); err == nil {
		t.Error("the connection is still open")
	}
	// Dialing the port would prove nothing: another program may have it by now.
	if _, err := r.ln.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the port is still open: %v", err)
	}
}

func TestMaxConns(t *testing.T) {
	reg := prometheus.NewRegistry()
	r := serve(t, transport.Config{MaxConns: 2, TrustedProxies: loopback, Metrics: reg}) // a proxy has no limit of its own
	a, b := r.dial(), r.dial()
	if !answers(a) || !answers(b) {
		t.Fatal("not served")
	}
	if answers(r.dial()) {
		t.Error("a third connection is served")
	}
	if !answers(a) {
		t.Error("the first connection suffers")
	}
	for name, want := range map[string]float64{
		"parley_connections_open": 2, "parley_connections_refused_total": 1, "parley_connections_accepted_total": 2,
	} {
		if got := metric(t, reg, name); got != want {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
	a.Close()
	eventually(t, "room for another one", func() bool { return answers(r.dial()) })
	if err := r.ended(); err != nil {
		t.Error(err)
	}
}

// TestConnsPerAddress: one address can have half of the connections, and many addresses together leave
// one to the next.
func TestConnsPerAddress(t *testing.T) {
	r := serve(t, transport.Config{MaxConns: 16})
	served := func(address byte) bool {
		from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, address)}}
		c, err := from.Dial("tcp", r.ln.Addr().String())
		if err != nil {
			t.Skip("no second address here: ", err)
		}
		t.Cleanup(func() { c.Close() })
		return answers(c)
	}
	for address := byte(1); address <= 8; address++ {
		n := 0
		for served(address) {
			n++
		}
		if n == 0 || address == 1 && n != 8 || address > 1 && n > 2 {
			t.Errorf("address %d has %d connections", address, n)
		}
	}
}

// metric returns the value of a gauge or counter.
func metric(t *testing.T, reg *prometheus.Registry, name string) float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			m := f.GetMetric()[0]
			return m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	t.Fatalf("no metric %s", name)
	return 0
}

func TestPanicIsContained(t *testing.T) {
	var mu sync.Mutex
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(lockedWriter{&mu, &log}, nil))
	handle := func(ctx context.Context, nc net.Conn) {
		b := make([]byte, 1)
		nc.Read(b)
		if b[0] == '!' {
			panic("injected")
		}
		nc.Write(b)
	}
	r := serve(t, transport.Config{Protocols: []transport.Protocol{{Handle: handle}}, Logger: logger, MaxConns: 1})
	bad := r.dial()
	bad.Write([]byte("!"))
	if _, err := bad.Read(make([]byte, 1)); err == nil {
		t.Error("the connection survives")
	}
	eventually(t, "another connection is served", func() bool { return answers(r.dial()) })
	if err := r.ended(); err != nil {
		t.Error(err)
	}
	mu.Lock()
	defer mu.Unlock()
	if s := log.String(); !strings.Contains(s, "injected") || !strings.Contains(s, "transport_test.go") {
		t.Errorf("the log does not tell of it: %s", s)
	}
}

// A message that a gateway cannot show ends the watch, and not the process.
func TestPanicInWatchIsContained(t *testing.T) {
	fake := parleytest.NewFake()
	defer fake.Close()
	for _, c := range []parley.Command{parley.CreateUser{Name: "ann"}, parley.Send{To: "ann", Body: "!"}} {
		if r, err := parley.Do(t.Context(), fake, parley.Request{Command: c}); err != nil || r.Code != parley.CodeOK {
			t.Fatal(r, err)
		}
	}
	var log bytes.Buffer
	end := make(chan error, 1)
	watches := transport.Watches{Log: slog.New(slog.NewTextHandler(&log, nil))}
	watches.Subscribe(t.Context(), fake, "ann", 0, func(_ parley.Message, err error) bool {
		if err == nil {
			panic("injected")
		}
		end <- err
		return false
	}, nil)
	if err := <-end; parley.CodeOf(err).Retryable() {
		t.Errorf("the watch would come to the same message again: %v", err)
	}
	if !strings.Contains(log.String(), "injected") {
		t.Errorf("the log does not tell of it: %s", &log)
	}
}

type lockedWriter struct {
	mu *sync.Mutex
	w  io.Writer
}

func (l lockedWriter) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(b)
}

// TestDrain: handlers may finish what they do, but not for ever.
func TestDrain(t *testing.T) {
	t.Run("in peace", func(t *testing.T) {
		handle := func(ctx context.Context, nc net.Conn) {
			nc.Write([]byte("1"))
			<-ctx.Done()
			nc.Write([]byte("2"))
		}
		r := serve(t, transport.Config{Protocols: []transport.Protocol{{Handle: handle}}})
		nc := r.dial()
		nc.Read(make([]byte, 1))
		if err := r.ended(); err != nil {
			t.Error(err)
		}
		if rest, err := io.ReadAll(nc); err != nil || string(rest) != "2" {
			t.Errorf("read %q, %v", rest, err)
		}
	})
	t.Run("by force", func(t *testing.T) {
		handle := func(ctx context.Context, nc net.Conn) {
			nc.Write([]byte("1"))
			io.Copy(io.Discard, nc) // does not look at ctx
		}
		r := serve(t, transport.Config{Protocols: []transport.Protocol{{Handle: handle}}, DrainTimeout: 50 * time.Millisecond})
		r.dial().Read(make([]byte, 1))
		begin := time.Now()
		if err := r.ended(); err != nil {
			t.Error(err)
		}
		if d := time.Since(begin); d < 50*time.Millisecond || d > patience/2 {
			t.Errorf("took %v", d)
		}
	})
}

// flaky fails now and then, as accept does when descriptors run out.
type flaky struct {
	net.Listener
	mu   sync.Mutex
	errs []error
}

func (f *flaky) Accept() (net.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.errs) > 0 {
		err := f.errs[0]
		f.errs = f.errs[1:]
		return nil, err
	}
	return f.Listener.Accept()
}

func TestAcceptErrors(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	some := errors.New("too many open files")
	server := transport.New(transport.Config{Protocols: []transport.Protocol{{Handle: echo}}})
	r := start(t, server, &flaky{Listener: ln, errs: []error{some, some, some}})
	if !answers(r.dial()) {
		t.Error("not served after errors that pass")
	}
	ln.Close() // for good
	select {
	case err := <-r.done:
		if !errors.Is(err, net.ErrClosed) {
			t.Errorf("Serve: %v", err)
		}
	case <-time.After(patience):
		t.Error("Serve goes on without a listener")
	}
}
