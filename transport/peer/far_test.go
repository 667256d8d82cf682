package peer

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/wait"
)

// A near proxy accepts at once, so TCP's handshake does not show that the node behind it is far away.
func TestFarNodeBehindANearProxyIsReached(t *testing.T) {
	const dialTimeout = 400 * time.Millisecond
	n1, _ := listen(t, "n1", func(cfg *Config) { cfg.DialTimeout = dialTimeout })
	n2, _ := listen(t, "n2")
	n2.Serve(fake())
	p := newProxy(t, n2.Addr())
	p.setDelay(dialTimeout * 5 / 4)
	n1.SetAddr("n2", p.addr())
	connected(t, n1, "n2")
}

// A far node has spare connections, so Raft's first request needs no handshake.
func TestFarNodeHasSpareConnections(t *testing.T) {
	n1, _ := listen(t, "n1")
	n2, _ := listen(t, "n2")
	line := newProxy(t, n2.Addr())
	n1.SetAddr("n2", line.addr())
	n2.Serve(fake())
	answerRaft(t, n2)
	p := n1.Peer("n2")
	eventually(t, "the spares are open", func() bool {
		p.SetFar(true)
		return len(p.spares) == spareConns
	})

	line.ln.Close() // no new connection succeeds
	if err := vote(n1, "n2"); err != nil {
		t.Errorf("Raft's request: %v", err)
	}
	line.cut()
	eventually(t, "the spares are dropped with the connection", func() bool { return len(p.spares) == 0 })
}

// The port of a far node may only seem silent, because the line is long or has lost a packet.
func TestSilentFarNodeHasNotCrashed(t *testing.T) {
	n1, _ := listen(t, "n1")
	n1.addrs.setFixed("n2", noHost)
	n1.Peer("n2").SetFar(true)
	n1.crashes.connectionLost("n2", true)
	none(t, n1)
}

// Interrupt fails forwarded commands, but keeps the connection, on which an administrator's call may be pending.
func TestInterruptKeepsTheConnection(t *testing.T) {
	n1, _ := listen(t, "n1")
	n2, _ := listen(t, "n2", soon)
	introduced(n1, n2)
	n2.Serve(Handler{Service: &recorder{}, Call: fake().Call})
	connected(t, n1, "n2")
	p := n1.Peer("n2")
	before, _ := p.current()

	outcome := start(p, "u") // which the recorder never answers
	p.Interrupt()
	if err := wait.For(t, "an outcome", outcome); parley.CodeOf(err) != parley.CodeInterrupted {
		t.Errorf("got %v, want %v", err, parley.CodeInterrupted)
	}
	if _, err := before.Call(t.Context(), "m", nil); err != nil {
		t.Errorf("a call on the same connection: %v", err)
	}
}

// A large Raft request may take any time while it makes progress, and fails when it stalls.
func TestRaftDeadlineFollowsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pieces, perPiece = 10, raftTimeout / 2
		here, there := net.Pipe()
		defer here.Close()
		go func() {
			follower := tls.Server(there, tlsOf("n2"))
			for range pieces {
				if _, err := io.CopyN(io.Discard, follower, progressBytes); err != nil {
					return
				}
				time.Sleep(perPiece)
			}
		}()
		c := &conn{Conn: tls.Client(here, tlsOf("n1")), kind: kindRaft}
		must(t, c.SetDeadline(time.Now().Add(raftTimeout)))
		written, err := c.Write(make([]byte, 2*pieces*progressBytes))
		if written < pieces*progressBytes || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("wrote %d of the %d bytes that the follower takes: %v", written, pieces*progressBytes, err)
		}
	})
}
