package peer

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/wait"
)

// TestAttackersKeepNoNodeOut: attackers who connect and stay silent lose their own connections, not that
// of a node.
func TestAttackersKeepNoNodeOut(t *testing.T) {
	const most = 8
	n1, log := listen(t, "n1", func(c *Config) { c.MaxHandshakes, c.HandshakeTimeout = most, time.Hour })
	connect := func(from byte) net.Conn {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, from)}}
		c, err := d.Dial("tcp", n1.Addr().String())
		must(t, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	pending := func(n int) {
		t.Helper()
		eventually(t, fmt.Sprint(n, " handshakes"), func() bool {
			n1.mu.Lock()
			defer n1.mu.Unlock()
			return len(n1.handshakes) == n
		})
	}
	first := connect(2) // has only one
	pending(1)
	var greedy []net.Conn
	for i := range most - 1 {
		greedy = append(greedy, connect(3))
		pending(i + 2)
	}
	connect(4)
	drainUntilClosed(t, greedy[0])
	eventually(t, "a line about it", func() bool { return len(log.lines("limit 8 for all")) == 1 })
	n2, _ := listen(t, "n2")
	introduced(n1, n2)
	n1.Serve(Handler{})
	eventually(t, "the node is connected", func() bool { return n2.Peer("n1").Err() == nil })
	must(t, first.SetReadDeadline(time.Now().Add(10*time.Millisecond)))
	if _, err := first.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the address with one connection has lost it: %v", err)
	}
}

// connFrom is a connection with any remote address.
type connFrom struct {
	net.Conn
	addr string
}

func (c connFrom) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.addr))
}

// One host has a whole IPv6 /64, and must not push a node out by using each address once.
func TestIPv6PrefixIsOneAttacker(t *testing.T) {
	n1, _ := listen(t, "n1", func(c *Config) { c.MaxHandshakes, c.HandshakeTimeout = 4, time.Hour })
	connect := func(from string) net.Conn {
		c, _ := net.Pipe()
		raw := connFrom{c, from}
		n1.startHandshake(raw)
		return raw
	}
	node := connect("192.0.2.1:1")
	for i := range 8 {
		connect(fmt.Sprintf("[2001:db8::%x]:1", i))
	}
	n1.mu.Lock()
	defer n1.mu.Unlock()
	if n1.handshakes[0].raw != node {
		t.Error("the node has lost its connection")
	}
}

// A node that is still starting must not cause warnings.
func TestForwardingWaitsForServe(t *testing.T) {
	t.Parallel()
	const limit = time.Second
	eventually(t, "a try in which no handshake is late", func() bool {
		n1, _ := listen(t, "n1")
		n2, log := listen(t, "n2", func(c *Config) { c.HandshakeTimeout = limit })
		began := time.Now()
		n1.SetAddr("n2", n2.Addr().String())
		_, err := n1.Peer("n2").Call(t.Context(), "m", nil)
		eventually(t, "a line at debug level", func() bool { return len(log.lines("still starting")) > 0 })
		n2.Serve(fake())
		connected(t, n1, "n2")
		refused, warnings := err != nil && strings.Contains(err.Error(), "still starting"), log.lines("level=WARN")
		if refused && len(warnings) == 0 {
			return true
		}
		if time.Since(began) < limit {
			t.Fatalf("Call: %v, want that the node is still starting; logged %q, want no warning", err, warnings)
		}
		return false
	})
}

// TestGenerations wants both nodes to hear of the other one's generation, whoever connects, and also
// if the connection was made before Serve.
func TestGenerations(t *testing.T) {
	n1, _ := listen(t, "n1")
	n2, _ := listen(t, "n2")
	heard := make(chan string, 64)
	handler := func(name string, generation uint64) Handler {
		h := fake()
		h.Generation = func() uint64 { return generation }
		h.CheckGeneration = func(node string, generation uint64) error {
			heard <- fmt.Sprint(name, " hears ", generation, " from ", node)
			return nil
		}
		return h
	}
	await := func(want string) {
		t.Helper()
		for wait.For(t, want, heard) != want {
		}
	}
	n2.Serve(handler("n2", 7))
	n1.SetAddr("n2", n2.Addr().String())
	connected(t, n1, "n2")
	n1.Serve(handler("n1", 5))
	await("n1 hears 7 from n2")
	n2.SetAddr("n1", n1.Addr().String())
	await("n2 hears 5 from n1")
}

func TestProbesAreNotLogged(t *testing.T) {
	n1, log := listen(t, "n1")
	c, err := net.Dial("tcp", n1.Addr().String())
	must(t, err)
	c.Close()
	eventually(t, "a line at debug level", func() bool { return len(log.lines("before the node had identified itself")) == 1 })
	if lines := log.lines("level=WARN"); len(lines) != 0 {
		t.Errorf("logged %q", lines)
	}
}

func TestPreface(t *testing.T) {
	want := preface{generation: 1 << 47, kind: kindForward, from: strings.Repeat("n", 63)}
	var buf bytes.Buffer
	must(t, want.write(&buf))
	whole := bytes.Clone(buf.Bytes())
	buf.WriteString("rest")
	if got, err := readPreface(&buf); got != want || err != nil {
		t.Errorf("%v, %v; want %v", got, err, want)
	}
	if buf.String() != "rest" {
		t.Errorf("%q is left, want what follows the preface", buf.String())
	}
	for i := range whole {
		if _, err := readPreface(bytes.NewReader(whole[:i])); err == nil {
			t.Errorf("%d bytes of %d were enough", i, len(whole))
		}
	}
	must(t, writeAnswer(&buf, 7, 1, errors.New(strings.Repeat("because ", 99))))
	buf.Next(len("rest"))
	if generation, err := readAnswer(&buf); generation != 7 || err == nil ||
		!strings.Contains(err.Error(), "because because") || buf.Len() != 0 {
		t.Errorf("verdict: %v, %d bytes left", err, buf.Len())
	}
}
