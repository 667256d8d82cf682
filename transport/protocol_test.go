package transport_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/test/lab/testtls"
	"github.com/parley-chat/parley/transport"
)

// preface is what HTTP/2 clients send first, all of it.
const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// config has two protocols. Their handlers answer with the protocol's name, and whether
// they were given the connection itself. Then they echo.
func config(timeout time.Duration) transport.Config {
	protocol := func(name, first string) transport.Protocol {
		return transport.Protocol{Name: name, First: first, Handle: func(ctx context.Context, nc net.Conn) {
			how := " wrapped "
			if _, ok := nc.(*net.TCPConn); ok {
				how = " itself "
			}
			io.WriteString(nc, name+how)
			echo(ctx, nc)
		}}
	}
	return transport.Config{
		Protocols: []transport.Protocol{protocol("h2", "PRI * HTTP/2.0"), protocol("wire", "")}, HandshakeTimeout: timeout,
	}
}

// exchange writes pieces, waiting for each to be taken, and returns everything
// that comes back.
func exchange(t *testing.T, nc net.Conn, pieces ...string) string {
	t.Helper()
	for i, p := range pieces {
		if _, err := io.WriteString(nc, p); err != nil {
			t.Fatal(err)
		}
		if i < len(pieces)-1 {
			time.Sleep(2 * time.Millisecond) // so that they mostly come one by one; the outcome is the same
		}
	}
	if err := nc.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(nc)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

var firstBytes = []struct {
	name   string
	pieces []string
	who    string
}{
	{"preface", []string{preface + "rest"}, "h2"},
	{"preface byte by byte", strings.Split(preface+"rest", ""), "h2"},
	{"no more than it takes", []string{"PRI * HTTP/2.0"}, "h2"},
	{"classic", []string{"create\x00\x00\x00\x00\x00\x00\x00\x00\x00ann"}, "wire"},
	{"one byte", []string{"c"}, "wire"},
	{"NUL", []string{"\x00", "x"}, "wire"},
	{"a command that begins alike", []string{"P", "RI", "VMSG\x00\x00\x00\x00\x00\x00\x00\x00"}, "wire"},
	{"other HTTP", []string{"PRI * HTTP/", "3.0\r\n"}, "wire"},
}

func TestProtocol(t *testing.T) {
	r := serve(t, config(patience))
	for _, c := range firstBytes {
		t.Run(c.name, func(t *testing.T) {
			want := c.who + " itself " + strings.Join(c.pieces, "")
			if got := exchange(t, r.dial(), c.pieces...); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
	if err := r.ended(); err != nil {
		t.Error(err)
	}
}

// overTLS serves over TLS, and also returns the client configuration that trusts the server.
func overTLS(t *testing.T, cfg transport.Config) (*running, *tls.Config) {
	t.Helper()
	server, client := testtls.Configs(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return start(t, transport.New(cfg), transport.NewTLSListener(ln, server)), client
}

// TestProtocolTLS: with TLS, the first bytes after the handshake tell the protocol.
func TestProtocolTLS(t *testing.T) {
	r, client := overTLS(t, config(patience))
	for _, c := range firstBytes {
		t.Run(c.name, func(t *testing.T) {
			want := c.who + " wrapped " + strings.Join(c.pieces, "")
			if got := exchange(t, tls.Client(r.dial(), client), c.pieces...); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
	if err := r.ended(); err != nil {
		t.Error(err)
	}
}

// TestFirstBytesTimeout: a client may be silent for any time, but must complete a prefix that it has begun.
func TestFirstBytesTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := transport.New(config(time.Second))
		for _, c := range []struct{ silence, pause time.Duration }{
			{24 * time.Hour, 0}, {time.Minute, 900 * time.Millisecond}, {0, 1100 * time.Millisecond},
		} {
			here, there := net.Pipe()
			done := make(chan struct{})
			go func() {
				defer close(done)
				s.Handle(t.Context(), there)
				there.Close()
			}()
			time.Sleep(c.silence)
			io.WriteString(here, "PR")
			time.Sleep(c.pause)
			got := make(chan string, 1)
			go func() {
				b := make([]byte, 64)
				n, _ := here.Read(b)
				got <- string(b[:n])
			}()
			io.WriteString(here, "IVMSG")
			want := "wire wrapped "
			if c.pause > time.Second {
				want = ""
			}
			if g := <-got; g != want {
				t.Errorf("after %v and %v: got %q, want %q", c.silence, c.pause, g, want)
			}
			here.Close()
			<-done
		}
	})
}

// TestFirstBytesTimeoutTCP is TestFirstBytesTimeout for TCP, where the server peeks at the prefix.
func TestFirstBytesTimeoutTCP(t *testing.T) {
	r := serve(t, config(20*time.Millisecond))
	silent, begun, gone := r.dial(), r.dial(), r.dial()
	io.WriteString(begun, "PRI * HT")
	io.WriteString(gone, "PRI")
	gone.(*net.TCPConn).CloseWrite()
	for name, nc := range map[string]net.Conn{"begun": begun, "gone": gone} {
		if b, err := io.ReadAll(nc); len(b) > 0 || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: got %q, %v, want the connection closed", name, b, err)
		}
	}
	if got := exchange(t, silent, "list"); got != "wire itself list" {
		t.Errorf("the silent one: got %q", got)
	}
	if err := r.ended(); err != nil {
		t.Error(err)
	}
}

// TestDrainBeforeFirstBytes: connections on which nothing has been said yet end at once.
func TestDrainBeforeFirstBytes(t *testing.T) {
	cfg := config(time.Hour)
	cfg.DrainTimeout = time.Hour
	r := serve(t, cfg)
	silent, begun, served := r.dial(), r.dial(), r.dial()
	io.WriteString(begun, "PRI")
	io.WriteString(served, "x")
	if _, err := io.ReadFull(served, make([]byte, len("wire itself x"))); err != nil {
		t.Fatal(err)
	}
	if err := r.ended(); err != nil {
		t.Error(err)
	}
	for name, nc := range map[string]net.Conn{"silent": silent, "begun": begun, "served": served} {
		if b, err := io.ReadAll(nc); len(b) > 0 || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: got %q, %v, want the connection closed", name, b, err)
		}
	}
}

// TestDrainAmidFirstBytes: the context ends while the prefix arrives, just before the server sets the
// deadline for the rest of it.
func TestDrainAmidFirstBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		here, there := net.Pipe()
		defer here.Close()
		begun := time.Now()
		go io.WriteString(here, "PRI")
		transport.New(config(time.Hour)).Handle(ctx, &ending{Conn: there, end: cancel})
		if took := time.Since(begun); took != 0 {
			t.Errorf("it ended only after %v", took)
		}
	})
}

// ending is a connection that calls end during a read, and returns only when that has taken effect.
type ending struct {
	net.Conn
	end func()
}

func (e *ending) Read(b []byte) (int, error) {
	n, err := e.Conn.Read(b)
	e.end()
	synctest.Wait()
	return n, err
}

// FuzzProtocol: any bytes, however they are split, reach one handler intact.
func FuzzProtocol(f *testing.F) {
	for _, c := range firstBytes {
		f.Add([]byte(strings.Join(c.pieces, "")), uint8(len(c.pieces[0])))
	}
	f.Fuzz(func(t *testing.T, b []byte, piece uint8) {
		var got []byte
		who := ""
		read := func(name string) transport.Handler {
			return func(_ context.Context, nc net.Conn) {
				who = name
				got, _ = io.ReadAll(nc)
			}
		}
		const begin = "PRI * HTTP/2.0"
		s := transport.New(transport.Config{Protocols: []transport.Protocol{{First: begin, Handle: read("h2")}, {Handle: read("wire")}}})
		s.Handle(t.Context(), &pieces{rest: b, size: int(piece)%16 + 1})
		want := "wire"
		switch {
		case bytes.HasPrefix(b, []byte(begin)):
			want = "h2"
		case strings.HasPrefix(begin, string(b)):
			want = ""
		}
		if who != want || want != "" && !bytes.Equal(got, b) {
			t.Errorf("%q in pieces of %d: %q got %q, want %q", b, piece, who, got, want)
		}
	})
}

// pieces is a connection on which bytes come in pieces of a size.
type pieces struct {
	net.Conn
	mu   sync.Mutex
	rest []byte
	size int
}

func (p *pieces) Read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.rest) == 0 {
		return 0, io.EOF
	}
	n := copy(b, p.rest[:min(p.size, len(p.rest))])
	p.rest = p.rest[n:]
	return n, nil
}

func (p *pieces) RemoteAddr() net.Addr            { return &net.UnixAddr{} }
func (p *pieces) SetReadDeadline(time.Time) error { return nil }
