package netns_test

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/parley-chat/parley/test/lab/netns"
)

// connectOverWAN returns a WAN with the hosts a and b, and both ends of a connection between them.
func connectOverWAN(t *testing.T) (w *netns.WAN, a, b net.Conn) {
	t.Helper()
	w, err := netns.NewWAN("a", "b")
	if errors.Is(err, netns.ErrUnavailable) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := w.Close(); err != nil {
			t.Error(err)
		}
	})
	ln, err := w.Listen("b")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if a, err = w.Dial(t.Context(), "a", "tcp", ln.Addr().String()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	if b, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return w, a, b
}

func sendByte(t *testing.T, conn net.Conn) {
	t.Helper()
	if _, err := conn.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
}

func receiveByte(conn net.Conn, within time.Duration) error {
	conn.SetReadDeadline(time.Now().Add(within))
	_, err := io.ReadFull(conn, make([]byte, 1))
	return err
}

// A busy machine only adds to the delay, so the lower bound always holds.
func TestWANDelaysBothDirections(t *testing.T) {
	t.Parallel()
	w, a, b := connectOverWAN(t)
	const oneWay = 50 * time.Millisecond
	w.SetLine("a", "b", netns.Line{RoundTrip: 2 * oneWay})
	for _, ends := range [][2]net.Conn{{a, b}, {b, a}} {
		began := time.Now()
		sendByte(t, ends[0])
		if err := receiveByte(ends[1], patience); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < oneWay {
			t.Errorf("a byte from %v took %v, want at least %v", ends[0].LocalAddr(), took, oneWay)
		}
	}
	if sent := w.Sent("a"); sent.Packets == 0 || sent.Bytes == 0 || sent.Lost != 0 {
		t.Errorf("a has sent %+v", sent)
	}
}

func TestIsolatedHostIsSilentUntilReconnected(t *testing.T) {
	t.Parallel()
	w, a, b := connectOverWAN(t)
	w.Isolate("b")
	sendByte(t, a)
	sendByte(t, b)
	for _, conn := range []net.Conn{a, b} {
		if err := receiveByte(conn, 100*time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("%v: got %v, want silence", conn.LocalAddr(), err)
		}
	}
	w.Reconnect("b")
	for _, conn := range []net.Conn{a, b} {
		if err := receiveByte(conn, patience); err != nil {
			t.Error(err)
		}
	}
}

func TestResetReachesTheOtherEnd(t *testing.T) {
	t.Parallel()
	w, _, b := connectOverWAN(t)
	connections, err := w.Reset("a", "b")
	if err != nil {
		t.Fatal(err)
	}
	if connections == 0 {
		t.Skip("this kernel cannot abort connections")
	}
	if err := receiveByte(b, patience); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}
