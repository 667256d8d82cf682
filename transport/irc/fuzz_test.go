package irc

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/fair"
)

// recordingConn is a connection that collects what is written.
type recordingConn struct {
	net.Conn
	mu   sync.Mutex
	text bytes.Buffer
}

func (p *recordingConn) RemoteAddr() net.Addr             { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }
func (p *recordingConn) SetReadDeadline(time.Time) error  { return nil }
func (p *recordingConn) SetWriteDeadline(time.Time) error { return nil }
func (p *recordingConn) Close() error                     { return nil }

func (p *recordingConn) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

// failing is a log destination that fails the test for every line.
type failing struct{ t *testing.T }

func (f failing) Write(b []byte) (int, error) {
	f.t.Errorf("%s", b)
	return len(b), nil
}

// FuzzCommands runs any lines. Nothing may panic, and every answer must be an IRC line.
func FuzzCommands(f *testing.F) {
	for _, lines := range []string{
		"JOIN #a,#b\nPRIVMSG #a :hi\nMODE #a +ib x\nWHO #a %tcuhn,1\nPART #a",
		"@label=x;+typing=active TAGMSG #a\n@label=y WHOIS fuzz\nCHATHISTORY LATEST #a * 10\nMARKREAD #a timestamp=2020-01-01T00:00:00Z",
		"BATCH +1 draft/multiline fuzz\n@batch=1 PRIVMSG fuzz :a\n@batch=1;draft/multiline-concat PRIVMSG fuzz :b\nBATCH -1",
		"JOIN #a\n@label=x PRIVMSG #a :\x01ACTION \x01\n@label=y;+draft/reply=0000000000000;+draft/react=: TAGMSG #a",
		"MONITOR + a,b\nLIST *,>1\nTOPIC #a :x\nKICK #a fuzz\nINVITE fuzz #a\nAWAY :x\nSETNAME :y\nREDACT #a 000000000000g x",
	} {
		f.Add(lines)
	}
	f.Fuzz(func(t *testing.T, lines string) {
		fake := parleytest.NewFake()
		defer fake.Close()
		if _, err := parley.Do(t.Context(), fake, parley.Request{Command: parley.CreateUser{Name: "fuzz"}}); err != nil {
			t.Fatal(err)
		}
		g := New(Config{
			Node: "n1", Service: func(string) parley.Service { return fake }, CommandTimeout: 100 * time.Millisecond,
			Login: func(context.Context, parley.Credentials) (parley.Service, parley.Identity, error) {
				return fake, parley.Identity{User: "fuzz"}, nil
			},
			Logger: slog.New(slog.NewTextHandler(failing{t}, &slog.HandlerOptions{Level: slog.LevelError})), // for panics of the watch
		})
		p := &recordingConn{}
		c := newConn(g, p)
		c.ctx, c.cancel = context.WithCancelCause(t.Context())
		all := "CAP REQ :batch labeled-response message-tags echo-message draft/multiline draft/chathistory\n" +
			"NICK fuzz\nUSER fuzz 0 * :Fuzz\nCAP END\n" + lines + "\nPING :the watch has shown the messages"
		for i, l := range strings.Split(all, "\n") {
			if i > 50 || c.handle(strings.TrimSuffix(l, "\r")) != nil {
				break
			}
		}
		g.apply(nil, clientClosed{c})
		c.mail.stop()
		c.out.close(t.Context())
		c.cancel(nil)
		p.mu.Lock()
		defer p.mu.Unlock()
		for l := range strings.SplitSeq(strings.TrimSuffix(p.text.String(), "\r\n"), "\r\n") {
			if _, err := ircmsg.ParseLineStrict(l, false, maxBody); err != nil {
				t.Errorf("%q: %v", l, err)
			}
		}
	})
}

// TestNodeDies: users of a dead node have time to connect to another one. Others see a QUIT only of
// those who do not.
func TestNodeDies(t *testing.T) { synctest.Test(t, testNodeDies) }

func testNodeDies(t *testing.T) {
	fake := parleytest.NewFake()
	defer fake.Close()
	for _, name := range []string{"reader", "fast", "slow"} {
		do := func(cmd parley.Command) {
			if r, err := parley.Do(t.Context(), fake, parley.Request{Command: cmd}); err != nil || r.Code != parley.CodeOK {
				t.Fatal(r, err)
			}
		}
		do(parley.CreateUser{Name: name})
		if name == "reader" {
			do(parley.CreateRoom{Name: "#a", By: name})
		} else {
			do(parley.SetRole{Room: "#a", By: name, Role: parley.RoomMember})
		}
	}
	g := New(Config{
		Node: "n1", Service: func(string) parley.Service { return fake },
		Login: func(context.Context, parley.Credentials) (parley.Service, parley.Identity, error) {
			return fake, parley.Identity{User: "reader"}, nil
		},
		Call: func(context.Context, string, []byte) ([]byte, error) { return nil, nil },
	})
	tell := func(node string, names ...string) {
		update := peerUpdate{Full: true}
		for _, name := range names {
			update.Events = append(update.Events, peerEvent{Online: &userOnline{profile: profile{Name: name}}})
		}
		body, err := json.Marshal(update)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := g.HandleCall(node, body); err != nil {
			t.Fatal(err)
		}
	}
	tell("n2", "fast", "slow")
	p := &recordingConn{}
	c := newConn(g, p)
	c.ctx, c.cancel = context.WithCancelCause(t.Context())
	for _, l := range []string{"NICK reader", "USER reader 0 * :Reader", "JOIN #a"} {
		if err := c.handle(l); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(reconnectGrace * 2 / 3)
	tell("n3", "fast")
	time.Sleep(reconnectGrace * 2 / 3)
	g.apply(nil, clientClosed{c})
	c.mail.stop()
	c.out.close(t.Context())
	p.mu.Lock()
	defer p.mu.Unlock()
	if text := p.text.String(); strings.Contains(text, ":fast!") || !strings.Contains(text, ":slow!@user/slow QUIT :Connection lost") {
		t.Error(text)
	}
}

// TestInput: lines are found wherever the network cuts them, and a long line does no harm to
// the next one.
func TestInput(t *testing.T) {
	long := strings.Repeat("x", maxInput)
	text := "a\r\n\nbcd\n" + long + "\n" + strings.Repeat("y", 3000) + "\r\ne\n"
	for _, size := range []int{1, 7, 1000, 1 << 20} {
		server, client := net.Pipe()
		go func() {
			defer client.Close()
			for b := []byte(text); len(b) > 0; {
				n, _ := client.Write(b[:min(size, len(b))])
				b = b[n:]
			}
		}()
		in := input{nc: server}
		for i, want := range []string{"a", "", "bcd", "long", strings.Repeat("y", 3000), "e"} {
			got, err := in.next()
			if err == errLongLine {
				got = "long"
			} else if err != nil {
				t.Fatal(err)
			}
			if got != want {
				t.Errorf("pieces of %d bytes: line %d is %.20q, want %.20q", size, i, got, want)
			}
		}
	}
}

// TestOutbox: a client that does not read gets backpressure on its own requests. Lines caused by others
// cannot be paused, so at the hard limit its connection is closed.
func TestOutbox(t *testing.T) {
	server, client := net.Pipe()
	defer client.Close()
	o := newOutbox(server, fair.Account{})
	o.add(make([]byte, softLimit))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if o.wait(ctx) == nil {
		t.Error("a full outbox does not wait")
	}
	read := make(chan error)
	go func() {
		_, err := client.Read(make([]byte, 1))
		read <- err
	}()
	if err := <-read; err != nil {
		t.Error(err)
	}
	for range hardLimit / softLimit {
		o.add(make([]byte, softLimit))
	}
	if _, err := client.Write([]byte("x")); err == nil {
		t.Error("the connection is still open")
	}
	if err := o.wait(t.Context()); err == nil {
		t.Error("an outbox without a connection takes more")
	}
}

// TestWrites: messages that are ready go out in one write, and their PING in another. The queued bytes are
// shared with other clients, so the outbox must not append to them in place.
func TestWrites(t *testing.T) {
	server, client := net.Pipe()
	defer client.Close()
	o, shared := newOutbox(server, fair.Account{}), []byte("one...")
	o.hold(shared[:3])
	o.hold([]byte("two"))
	o.addAlone([]byte("PING"))
	for _, want := range []string{"onetwo", "PING"} {
		b := make([]byte, 100)
		if n, err := client.Read(b); string(b[:n]) != want || string(shared) != "one..." {
			t.Fatalf("got %q, want %q; shared: %q; %v", b[:n], want, shared, err)
		}
	}
}
