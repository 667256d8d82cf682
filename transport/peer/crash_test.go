package peer

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/wait"
)

// idle waits until no check for a crash runs.
func idle(t testing.TB, n *Network) {
	t.Helper()
	eventually(t, "nobody was checked", func() bool {
		n.crashes.mu.Lock()
		defer n.crashes.mu.Unlock()
		for _, s := range n.crashes.checks {
			if s.running {
				return false
			}
		}
		return true
	})
}

// none fails the test if a crash was reported.
func none(t testing.TB, n *Network) {
	t.Helper()
	idle(t, n)
	select {
	case name := <-n.Crashed():
		t.Errorf("%s was told that %s crashed", n.cfg.Name, name)
	default:
	}
}

// suspected waits until n has checked a node at least once.
func suspected(t testing.TB, n *Network, node string) {
	t.Helper()
	eventually(t, node+" was checked", func() bool {
		n.crashes.mu.Lock()
		defer n.crashes.mu.Unlock()
		return n.crashes.checks[node] != nil
	})
}

func TestCrashIsReportedOnce(t *testing.T) {
	n1, _ := listen(t, "n1")
	n1.Serve(fake())
	n2, _ := listen(t, "n2")
	addr := n2.Addr()
	for round := range 3 {
		introduced(n1, n2)
		n2.Serve(fake())
		answerRaft(t, n2)
		connected(t, n1, "n2") // forwarding connections both ways, and one of Raft
		connected(t, n2, "n1")
		must(t, vote(n1, "n2"))
		none(t, n1)
		must(t, n2.Close()) // to the others it looks like the end of its process
		if name := wait.For(t, "the crash is told", n1.Crashed()); name != "n2" {
			t.Fatalf("round %d: told that %s crashed", round, name)
		}
		n1.raft.CloseStreams()
		none(t, n1)
		n2, _ = listen(t, "n2", at(addr))
	}
}

// A follower may have only connections that the leader has made.
func TestCrashSeenOnInboundConnectionOnly(t *testing.T) {
	n1, _ := listen(t, "n1")
	n2, _ := listen(t, "n2") // nobody calls Serve: it takes no forwarding connections
	answerRaft(t, n1)
	introduced(n1, n2)
	must(t, vote(n2, "n1"))
	if _, err := n1.Peer("n2").current(); err == nil {
		t.Fatal("n1 has a connection of its own to n2; this test looks at the wrong thing")
	}
	must(t, n2.Close())
	if name := wait.For(t, "the crash is told", n1.Crashed()); name != "n2" {
		t.Errorf("told that %s crashed", name)
	}
}

// A follower may have only the idle forwarding connection that it has made.
func TestCrashSeenOnIdleForwardingConnectionOnly(t *testing.T) {
	n1, _ := listen(t, "n1")
	n2, _ := listen(t, "n2")
	n2.Serve(fake())
	n1.SetAddr("n2", n2.Addr().String())
	connected(t, n1, "n2")
	must(t, n2.Close())
	if name := wait.For(t, "the crash is told", n1.Crashed()); name != "n2" {
		t.Errorf("told that %s crashed", name)
	}
}

func TestLostConnectionIsNoCrash(t *testing.T) {
	n1, _ := listen(t, "n1")
	n2, _ := listen(t, "n2")
	n2.Serve(fake())
	p := newProxy(t, n2.Addr())
	n1.SetAddr("n2", p.addr())
	for range 3 {
		connected(t, n1, "n2")
		p.cut()
		suspected(t, n1, "n2")
		none(t, n1)
	}
	must(t, n1.Close())
	suspected(t, n2, "n1") // whose address it does not know
	none(t, n2)
}

func TestOwnCloseIsNoCrash(t *testing.T) {
	n1, _ := listen(t, "n1")
	n2, _ := listen(t, "n2")
	n1.Serve(fake())
	n2.Serve(fake())
	answerRaft(t, n2)
	introduced(n1, n2)
	connected(t, n1, "n2")
	connected(t, n2, "n1")
	must(t, vote(n1, "n2"))
	must(t, n1.Close())
	must(t, n2.Close())
	none(t, n1)
}

// A node that is frozen, or whose host has vanished, has not crashed.
func TestSilenceIsNoCrash(t *testing.T) {
	n1, _ := listen(t, "n1", func(c *Config) { c.PingEvery, c.IdleTimeout = 20*time.Millisecond, 100*time.Millisecond })
	n2, _ := listen(t, "n2")
	n2.Serve(fake())
	p := newProxy(t, n2.Addr())
	n1.SetAddr("n2", p.addr())
	connected(t, n1, "n2")
	p.freeze()
	eventually(t, "the connection is given up", func() bool {
		_, err := n1.Peer("n2").current()
		return err != nil
	})
	none(t, n1)
	n1.crashes.mu.Lock()
	defer n1.crashes.mu.Unlock()
	if n1.crashes.checks["n2"] != nil {
		t.Error("a time-out was taken for the end of a connection")
	}
}

// Crash reports must not block if nobody reads the channel of Network.Crashed.
func TestCrashesNeverBlock(t *testing.T) {
	n1, log := listen(t, "n1")
	const more = 10
	for i := range cap(n1.crashes.crashed) + more {
		name := fmt.Sprint("m", i)
		n1.addrs.setFixed(name, "127.0.0.1:1")
		n1.crashes.connectionLost(name, true)
		idle(t, n1)
	}
	if got := len(n1.Crashed()); got != cap(n1.crashes.crashed) {
		t.Errorf("%d names wait, want as many as fit", got)
	}
	if got := len(log.lines("queue of crash reports is full")); got != more {
		t.Errorf("%d names dropped, want %d", got, more)
	}
}

func TestProbe(t *testing.T) {
	probeWithin := func(addr string, limit time.Duration) portState {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		return probe(ctx, addr)
	}
	eventually(t, "a reset comes in time", func() bool {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		addr := ln.Addr().String()
		if probeWithin(addr, wait.Timeout) != portOpen { // nobody accepts, but the port is open
			t.Error("an open port does not count as open")
		}
		// A kernel that tears a process down may accept and then reset.
		done := make(chan struct{})
		go func() {
			defer close(done)
			for range 2 { // one is left over from above
				c, err := ln.Accept()
				if err != nil {
					return
				}
				c.(*net.TCPConn).SetLinger(0)
				c.Close()
			}
			ln.Close()
		}()
		began := time.Now()
		found := probeWithin(addr, wait.Timeout)
		late := found == portOpen && time.Since(began) >= 50*time.Millisecond // see stays
		if found != portClosed && !late {
			t.Error("a port that resets and then refuses does not count as refused")
		}
		<-done
		if probeWithin(addr, wait.Timeout) != portClosed {
			t.Error("a closed port does not count as refused")
		}
		return !late
	})
	if probeWithin(noHost, 3*time.Second) != portSilent {
		t.Error("a port of which nothing is known does not count as silent")
	}
}

// A host that stopped with its process does not answer. That is a crash only if the other
// end had closed a connection.
func TestClosedAndSilent(t *testing.T) {
	n1, _ := listen(t, "n1", func(c *Config) { c.ProbeTimeout = 100 * time.Millisecond })
	n1.addrs.setFixed("n2", noHost)
	n1.crashes.connectionLost("n2", false)
	none(t, n1)
	n1.crashes.connectionLost("n2", true)
	if name := wait.For(t, "the crash is told", n1.Crashed()); name != "n2" {
		t.Errorf("told that %s crashed", name)
	}
}

// After kill -9, a follower with one connection of each kind must notice the crash without a timeout.
func TestKilledProcess(t *testing.T) {
	if addr := os.Getenv("PARLEY_TEST_PEER"); addr != "" {
		runNode(addr)
		return
	}
	n1, _ := listen(t, "n1", patient)
	n1.Serve(fake())
	answerRaft(t, n1)
	for range 3 {
		cmd := exec.Command(os.Args[0], "-test.run=^TestKilledProcess$")
		cmd.Env = append(os.Environ(), "PARLEY_TEST_PEER="+n1.Addr().String())
		_, err := cmd.StdinPipe()
		must(t, err)
		out, err := cmd.StdoutPipe()
		must(t, err)
		must(t, cmd.Start())
		addr, err := bufio.NewReader(out).ReadString('\n')
		must(t, err)
		n1.SetAddr("n2", strings.TrimSpace(addr))
		connected(t, n1, "n2")
		none(t, n1)
		must(t, cmd.Process.Kill())
		wait.For(t, "the crash is told", n1.Crashed())
		_ = cmd.Wait() // killed
	}
}

// runNode runs node n2 in a process of its own, with all kinds of connections to the node at
// addr.
func runNode(addr string) {
	n, err := Listen(Config{
		Name: "n2", Listen: "127.0.0.1:0",
		Addrs: map[string]string{"n1": addr}, DialTimeout: wait.Timeout, IdleTimeout: wait.Timeout,
	})
	if err != nil {
		panic(err)
	}
	equip(n)
	n.Serve(fake())
	if err := vote(n, "n1"); err != nil {
		panic(err)
	}
	if _, err := n.Peer("n1").Call(context.Background(), "m", nil); err != nil {
		panic(err)
	}
	fmt.Println(n.Addr())

	io.Copy(io.Discard, os.Stdin) // until the test ends, should it not kill us
}

// TestFrozenSnapshot: while Raft reads a snapshot, it does not vote. So it must not wait for a frozen sender.
func TestFrozenSnapshot(t *testing.T) {
	n1, _ := listen(t, "n1")
	n2, _ := listen(t, "n2", func(c *Config) { c.IdleTimeout = 100 * time.Millisecond })
	introduced(n1, n2)
	sender, content := io.Pipe()
	defer content.Close()
	go n1.Transport().InstallSnapshot("id", "n2", &raft.InstallSnapshotRequest{Size: 1 << 30}, &raft.InstallSnapshotResponse{}, sender)
	go content.Write(make([]byte, 1<<20)) // and then nothing more
	rpc := <-n2.Transport().Consumer()
	if _, err := io.Copy(io.Discard, rpc.Reader); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("reading a snapshot that stops: %v", err)
	}
	rpc.Respond(&raft.InstallSnapshotResponse{}, nil)
}
