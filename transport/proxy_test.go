package transport_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/parley-chat/parley/transport"
)

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

// header returns a header of the PROXY protocol for a client.
func header(t *testing.T, version byte, client string, extra ...proxyproto.TLV) string {
	t.Helper()
	var h *proxyproto.Header
	if client == "" {
		h = &proxyproto.Header{Version: version, Command: proxyproto.LOCAL}
	} else {
		from := net.TCPAddrFromAddrPort(netip.MustParseAddrPort(client))
		h = proxyproto.HeaderProxyFromAddrs(version, from, &net.TCPAddr{IP: from.IP, Port: 3000})
	}
	if err := h.SetTLVs(extra); err != nil {
		t.Fatal(err)
	}
	b, err := h.Format()
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// tellClient is a handler that replies with the client's address, and then with what the client sent.
func tellClient(_ context.Context, nc net.Conn) {
	s := transport.SourceOf(nc.RemoteAddr())
	_, raw := nc.(syscall.Conn)
	fmt.Fprintf(nc, "%s key=%q proxied=%v raw=%v ", s, s.QuotaKey(), s.Proxied(), raw)
	io.Copy(nc, nc)
}

func TestProxyProtocol(t *testing.T) {
	cfg := transport.Config{
		Protocols:      []transport.Protocol{{First: "PRI * HTTP/2.0", Handle: tellClient}, {Handle: tellClient}},
		TrustedProxies: loopback,
	}
	plain := serve(t, cfg)
	secure, client := overTLS(t, cfg)
	large := proxyproto.TLV{Type: 0xE0, Value: bytes.Repeat([]byte("x"), 4081)} // with the addresses, 4,096 bytes
	const ann = `192.0.2.1:99 key="192.0.2.1" proxied=true `
	for _, c := range []struct{ name, header, want string }{
		{"version 1", header(t, 1, "192.0.2.1:99"), ann},
		{"version 2", header(t, 2, "192.0.2.1:99"), ann},
		{"the largest header", header(t, 2, "192.0.2.1:99", large), ann},
		{"IPv6", header(t, 2, "[2001:db8::1]:99"), `[2001:db8::1]:99 key="2001:db8::/64" proxied=true `},
		{"IPv6 client of an IPv4 proxy", "PROXY TCP6 2001:db8::1 192.0.2.9 99 3000\r\n", `[2001:db8::1]:99 key="2001:db8::/64" proxied=true `},
		{"IPv4 client in a TCP6 header", "PROXY TCP6 192.0.2.1 2001:db8::9 99 3000\r\n", ann},
		{"health check", header(t, 2, ""), `key="" proxied=true `},
		{"unknown client", "PROXY UNKNOWN\r\n", `key="" proxied=true `},
		{"no header", "", `key="" proxied=true `},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, first := range []string{"x", "PROX!", preface} {
				if got := exchange(t, plain.dial(), c.header+first); !strings.Contains(got, c.want+"raw=true "+first) {
					t.Errorf("got %q", got)
				}
			}
			got := exchange(t, plain.dial(), append(strings.SplitN(c.header, "", 20), "x")...)
			if !strings.Contains(got, c.want+"raw=true x") {
				t.Errorf("byte by byte: got %q", got)
			}
			nc := secure.dial()
			io.WriteString(nc, c.header)
			if got := exchange(t, tls.Client(nc, client), "x"); !strings.Contains(got, c.want+"raw=false x") {
				t.Errorf("with TLS: got %q", got)
			}
		})
	}
	for _, wrong := range []string{
		"PROXY TCP4 nobody\r\n", "PROXY " + strings.Repeat("x", 200), string(proxyproto.SIGV2) + "\xff\xff\x00\x01x",
	} {
		if got, _ := io.ReadAll(say(plain.dial(), wrong)); len(got) > 0 {
			t.Errorf("%q: got %q, want the connection closed", wrong, got)
		}
	}
	cfg.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	forged := header(t, 1, "192.0.2.1:99") + "x"
	if got := exchange(t, serve(t, cfg).dial(), forged); !strings.HasPrefix(got, "127.0.0.1:") ||
		!strings.HasSuffix(got, "proxied=false raw=true "+forged) {
		t.Errorf("an untrusted client with a header: got %q", got)
	}
}

func TestInvalidProxyHeadersAreLoggedWithARateLimit(t *testing.T) {
	for _, c := range []struct{ header, want string }{
		{"PROXY TCP4 192.0.2.1 2001:db8::9 99 3000\r\n", "PROXY TCP4 192.0.2.1 2001:db8::9"},
		{string(proxyproto.SIGV2) + "\x21\x11\x10\x01", "it has 4113 bytes, and the limit is 4112"},
	} {
		var mu sync.Mutex
		var log bytes.Buffer
		logger := slog.New(slog.NewTextHandler(lockedWriter{&mu, &log}, &slog.HandlerOptions{Level: slog.LevelWarn}))
		r := serve(t, transport.Config{TrustedProxies: loopback, Logger: logger})
		for range 10 {
			if got, _ := io.ReadAll(say(r.dial(), c.header)); len(got) > 0 {
				t.Errorf("%q: got %q, want the connection closed", c.header, got)
			}
		}
		r.ended()
		if n := strings.Count(log.String(), c.want); n != 6 {
			t.Errorf("got %d warnings with %q, want 6:\n%s", n, c.want, &log)
		}
	}
}

func say(nc net.Conn, text string) net.Conn {
	io.WriteString(nc, text)
	return nc
}

// TestSilentProxy: a proxy that says nothing holds up no other connection, and the server can stop.
func TestSilentProxy(t *testing.T) {
	cfg := config(time.Hour)
	cfg.DrainTimeout, cfg.TrustedProxies = time.Hour, loopback
	r := serve(t, cfg)
	silent, begun := r.dial(), say(r.dial(), "PROXY TCP4")
	if got := exchange(t, r.dial(), "list"); !strings.HasSuffix(got, "list") {
		t.Errorf("got %q", got)
	}
	if err := r.ended(); err != nil {
		t.Error(err)
	}
	for _, nc := range []net.Conn{silent, begun} {
		if b, _ := io.ReadAll(nc); len(b) > 0 {
			t.Errorf("got %q", b)
		}
	}
}

// TestConnsBehindProxy: the clients of a proxy count against the quotas of their own addresses, and
// closing a connection releases its slot.
func TestConnsBehindProxy(t *testing.T) {
	var mu sync.Mutex
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(lockedWriter{&mu, &log}, nil))
	r := serve(t, transport.Config{MaxConns: 16, TrustedProxies: loopback, Logger: logger})
	for range 3 {
		var open []net.Conn
		served := func(client string) bool {
			nc := say(r.dial(), header(t, 1, client))
			open = append(open, nc)
			return answers(nc)
		}
		n := 0
		for served("192.0.2.1:99") {
			n++
		}
		if n < 8 || n > 9 { // the one that asks is counted for the proxy until its header is read
			t.Errorf("one client has %d connections", n)
		}
		if !served("192.0.2.2:99") {
			t.Error("another client has none")
		}
		for _, nc := range open {
			nc.Close()
		}
		eventually(t, "all connections are free again", func() bool { return r.server.Open() == 0 })
	}
	r.ended()
	if !strings.Contains(log.String(), "client=192.0.2.1:99") {
		t.Errorf("the log does not say who was refused: %s", &log)
	}
}
