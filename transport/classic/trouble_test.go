package classic_test

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/transport/classic"
)

// TestNoAnswer: without a majority, commands are answered error in time.
func TestNoAnswer(t *testing.T) {
	t.Parallel()
	noQuorum := parley.Errorf(parley.CodeNoQuorum, "alone")
	for name, fault := range map[string]parleytest.Fault{
		"refused":   {Err: noQuorum},
		"no answer": {Err: noQuorum, Hold: make(chan struct{})},
		"for good":  {Err: parley.Errorf(parley.CodeUnsupported, "")},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, c := newPiped(t, classic.Config{CommandTimeout: 50 * time.Millisecond})
			w.run(parley.CreateUser{Name: "u"})
			if fault.Hold != nil {
				fault.Hold = make(chan struct{}) // virtual time stands still for a channel from outside
			}
			w.fake.OnStart(func(parley.Request) parleytest.Fault { return fault })
			w.fake.OnGet(func(parley.Query) error { return noQuorum })
			for _, f := range [][2]string{{"create", "v"}, {"delete", "u"}, {"send", "u,x"}, {"list", ""}, {"connect", "u"}} {
				c.say(f[0], f[1])
				if got := c.hear(); got != "error" {
					t.Errorf("%s: %s: %q", name, f[0], got)
				}
			}
			w.fake.OnStart(nil)
			w.fake.OnGet(nil)
			c.ask("send", "u,"+name, "ok") // as if nothing had been
			c.ask("connect", "u", "string "+name, "ok")
			c.nc.Close()
			w.eventually("the watch ends", func() bool { return w.fake.Watches() == 0 })
		})
	}
}

// TestConnectWithoutLeader: if the unread mail cannot be fetched, connect fails and no user is connected.
func TestConnectWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := newPiped(t, classic.Config{CommandTimeout: 50 * time.Millisecond})
		w.run(parley.CreateUser{Name: "u"})
		w.run(parley.Send{To: "u", Body: "x"})
		w.fake.OnWatch(func(string) error {
			w.fake.OnGet(func(parley.Query) error { return parley.Errorf(parley.CodeNoQuorum, "") })
			return parley.Errorf(parley.CodeNotLeader, "")
		})
		c.ask("connect", "u", "error")
		w.fake.OnWatch(nil)
		w.fake.OnGet(nil)
		c.silent()
		c.ask("connect", "u", "string x", "ok")
	})
}

// TestConnectAnswersOnce: connect gets a single answer if the watch catches up while a query of the
// mailbox is in flight, and that query then fails.
func TestConnectAnswersOnce(t *testing.T) {
	w := newWorld(t, classic.Config{})
	w.run(parley.CreateUser{Name: "u"})
	w.run(parley.Send{To: "u", Body: "x"})
	looked, watch, failing := make(chan struct{}), make(chan struct{}), make(chan struct{})
	n := 0
	w.fake.OnGet(func(parley.Query) error {
		if n++; n < 2 { // the first one belongs to the beginning of connect
			return nil
		}
		close(looked)
		<-failing
		return parley.Errorf(parley.CodeUnsupported, "")
	})
	w.fake.OnWatch(func(string) error { <-watch; return nil })
	c := w.dial()
	c.say("connect", "u")
	<-looked
	close(watch)
	c.expect("string x", "ok")
	w.fake.OnGet(nil)
	close(failing)
	c.silent()
	w.run(parley.Send{To: "u", Body: "y"})
	c.expect("string y")
}

// TestLeaderChanges: classic clients do not notice.
func TestLeaderChanges(t *testing.T) {
	t.Parallel()
	w := newWorld(t, classic.Config{})
	w.run(parley.CreateUser{Name: "u"})
	reader, sender := w.dial(), w.dial()
	reader.ask("connect", "u", "ok")
	codes := []parley.Code{
		parley.CodeNotLeader, parley.CodeInterrupted, parley.CodeNoQuorum, parley.CodeShuttingDown, parley.CodeOverloaded,
	}
	for i, code := range codes {
		err := parley.Errorf(code, "")
		var mu sync.Mutex
		left := 5
		w.fake.OnStart(func(r parley.Request) parleytest.Fault {
			mu.Lock()
			defer mu.Unlock()
			if left--; left < 0 {
				return parleytest.Fault{}
			}
			return parleytest.Fault{Err: err, Applied: r.Seq != 0 && !code.NotApplied()}
		})
		w.fake.OnWatch(func(string) error {
			mu.Lock()
			defer mu.Unlock()
			if left > 0 {
				return err
			}
			return nil
		})
		w.fake.EndWatches(err)
		sender.ask("send", fmt.Sprintf("u,%d", i), "ok")
		reader.expect(fmt.Sprintf("string %d", i))
	}
	w.allRead("u")
	reader.silent()
}

// TestResumesWithoutAcks: neither the answer to connect nor the place at which an
// interrupted watch goes on depends on acknowledgements.
func TestResumesWithoutAcks(t *testing.T) {
	t.Parallel()
	w := newWorld(t, classic.Config{})
	w.run(parley.CreateUser{Name: "u"})
	for i := range 3 {
		w.run(parley.Send{To: "u", Body: fmt.Sprint(i)})
	}
	w.fake.OnStart(func(r parley.Request) parleytest.Fault {
		if _, ok := r.Command.(parley.Ack); ok {
			return parleytest.Fault{Err: parley.Errorf(parley.CodeNoQuorum, "")}
		}
		return parleytest.Fault{}
	})
	c := w.dial()
	c.ask("connect", "u", "string 0", "string 1", "string 2", "ok")
	for i := 3; i < 10; i++ {
		w.fake.EndWatches(parley.Errorf(parley.CodeNotLeader, ""))
		w.run(parley.Send{To: "u", Body: fmt.Sprint(i)})
		c.expect(fmt.Sprintf("string %d", i))
	}
	c.silent()
	if got := w.unread("u"); len(got) != 10 {
		t.Errorf("unread: %q", got)
	}
	w.fake.OnStart(nil) // or the connection would wait for its last acknowledgement
}

// TestDeletedWhileConnecting: the user is deleted between the query of the mailbox and the watch.
func TestDeletedWhileConnecting(t *testing.T) {
	w := newWorld(t, classic.Config{})
	w.run(parley.CreateUser{Name: "u"})
	w.run(parley.Send{To: "u", Body: "x"})
	w.fake.OnWatch(func(string) error {
		w.run(parley.DeleteUser{Name: "u"})
		return nil
	})
	c := w.dial()
	c.ask("connect", "u", "notok")
	c.silent()
}

// TestWatchRefused: if the watch is refused, the connection is closed rather than left without mail.
func TestWatchRefused(t *testing.T) {
	w := newWorld(t, classic.Config{})
	w.run(parley.CreateUser{Name: "u"})
	c := w.dial()
	c.ask("connect", "u", "ok")
	w.eventually("the watch is there", func() bool { return w.fake.Watches() == 1 }) // ok is said before
	w.fake.EndWatches(parley.Errorf(parley.CodeUnsupported, ""))
	c.gone()
}

// TestTwoConnections: both get live messages, the queue is drained once.
func TestTwoConnections(t *testing.T) {
	w := newWorld(t, classic.Config{})
	w.run(parley.CreateUser{Name: "u"})
	w.run(parley.Send{To: "u", Body: "queued"})
	a, b := w.dial(), w.dial()
	a.ask("connect", "u", "string queued", "ok")
	w.allRead("u")
	b.ask("connect", "u", "ok")
	w.eventually("both watch", func() bool { return w.fake.Watches() == 2 }) // ok is said before
	sender := w.dial()
	for i := range 50 {
		sender.ask("send", fmt.Sprintf("u,%d", i), "ok")
		a.expect(fmt.Sprintf("string %d", i))
		b.expect(fmt.Sprintf("string %d", i))
	}
	a.nc.Close()
	w.eventually("one watch is left", func() bool { return w.fake.Watches() == 1 })
	w.run(parley.Send{To: "u", Body: "last"})
	b.expect("string last")
	w.allRead("u")
}

// TestTLS: the protocol works with TLS, and mail is read there too. Each frame is a TLS
// record of its own, so that one read returns one frame.
func TestTLS(t *testing.T) {
	t.Parallel()
	s := httptest.NewTLSServer(nil) // for its certificate
	defer s.Close()
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln = tls.NewListener(ln, &tls.Config{Certificates: s.TLS.Certificates})
	w := serveOn(t, fake, ln, classic.Config{Service: parleytest.For(fake)})
	dial := func() net.Conn {
		cfg := s.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
		cfg.ServerName = "example.com"
		nc, err := tls.Dial("tcp", w.addr, cfg)
		if err != nil {
			t.Fatal(err)
		}
		return nc
	}
	c := w.client(dial())
	c.ask("create", "u", "ok")
	const n = 300
	for i := range n {
		w.run(parley.Send{To: "u", Body: fmt.Sprint(i)})
	}
	c.say("connect", "u")
	for i := range n {
		if got := c.recv(); got != fmt.Sprintf("string %d", i) {
			t.Fatalf("got %q, want message %d", got, i)
		}
	}
	c.expect("ok")
	w.allRead("u")
	w.run(parley.Send{To: "u", Body: "live"})
	c.expect("string live")
	w.allRead("u")

	begin := time.Now()
	plain := w.dial() // no handshake
	plain.gone()
	if d := time.Since(begin); d < time.Second {
		t.Errorf("closed after %v", d)
	}
	w.dial().write(header("list")) // not TLS: nothing to answer, nothing to crash
}

// logged has a value when the end of a connection has been logged.
type logged chan struct{}

func (l logged) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "connection ended") {
		l <- struct{}{}
	}
	return len(line), nil
}

// TestCommandsOfLostClients: when a client has gone, its last commands have only as much time as one.
func TestCommandsOfLostClients(t *testing.T) {
	ended := make(logged, 100)
	log := slog.New(slog.NewTextHandler(ended, &slog.HandlerOptions{Level: slog.LevelDebug}))
	w := newWorld(t, classic.Config{CommandTimeout: 50 * time.Millisecond, Logger: log})
	var started atomic.Int32
	w.fake.OnStart(func(parley.Request) parleytest.Fault {
		started.Add(1)
		return parleytest.Fault{Hold: make(chan struct{})} // no answer
	})
	const commands = 12 // the gateway reads them at once
	c := w.dial()
	c.write(strings.Repeat(padded("create", "u"), commands))
	c.nc.Close()
	select {
	case <-ended:
	case <-time.After(patience):
		t.Error("the connection does not end")
	}
	if n := started.Load(); n > commands/2 {
		t.Errorf("%d of %d commands were started", n, commands)
	}
}

// TestRefusalsAreRateLimited: a client that keeps sending forbidden commands is slowed down.
func TestRefusalsAreRateLimited(t *testing.T) {
	t.Parallel()
	w := newWorld(t, classic.Config{})
	policy := parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired}.AsChange()}
	if _, err := parley.Do(t.Context(), w.fake, parley.Request{Command: policy, As: &parley.Actor{Root: true}}); err != nil {
		t.Fatal(err)
	}
	c := w.dial()
	began := time.Now()
	for range 20 {
		c.ask("send", "u,hello", "notok")
	}
	if took := time.Since(began); took < 300*time.Millisecond {
		t.Errorf("20 refusals took %v", took)
	}
}
