package e2e

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// sendHello does the handshake of the framed protocol with the raw bytes of docs/protocol.md. It
// returns the connection, and the command and arguments of the answer.
func sendHello(t *testing.T, addr, mode string) (net.Conn, string, []string) {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	frame := make([]byte, 1024)
	copy(frame, "hello")
	copy(frame[15:], "1,"+mode)
	if _, err := conn.Write(frame); err != nil {
		t.Fatal(err)
	}
	if err := conn.SetReadDeadline(time.Now().Add(wait.Timeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(conn, frame); err != nil {
		t.Fatal(err)
	}
	command := strings.TrimRight(string(frame[:15]), "\x00")
	return conn, command, strings.Split(strings.TrimRight(string(frame[15:]), "\x00"), ",")
}

// A follower sends framed clients to the leader, unless they ask to stay.
func TestFollowerRedirects(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	harness.Eventually(t, func() error {
		l := harness.Leader(t, c)
		err := checkRedirects(t, c, l)
		if now := harness.Leader(t, c); now != l {
			return fmt.Errorf("%s led, now %s does", l.Name, now.Name)
		}
		if err != nil {
			t.Error(err)
		}
		return nil
	})
}

// checkRedirects returns an error unless each follower redirects to the leader l, and each node
// accepts a client that asks for any node.
func checkRedirects(t *testing.T, c *local.Cluster, l *local.Node) error {
	for _, n := range c.Nodes() {
		_, command, args := sendHello(t, n.Client, "leader")
		if n == l {
			if command != "ok" || len(args) < 2 || args[1] != l.Name {
				return fmt.Errorf("leader %s answers %s %v", n.Name, command, args)
			}
		} else if command != "redirect" || len(args) < 3 || args[1] != l.Name || args[2] != l.Client {
			return fmt.Errorf("follower %s answers %s %v, want redirect to %s at %s", n.Name, command, args, l.Name, l.Client)
		}
		if _, command, args := sendHello(t, n.Client, "any"); command != "ok" || len(args) < 2 || args[1] != n.Name {
			return fmt.Errorf("%s, asked to stay, answers %s %v", n.Name, command, args)
		}
	}
	return nil
}

// One address is enough to find the leader and to follow it when it moves.
func TestOneAddressIsEnough(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	for range 2 {
		l := harness.Leader(t, c)
		f := harness.OtherNodes(c, l)[0]
		s := harness.NewClient(t, f.Client).Session()
		name := fmt.Sprintf("user%d", time.Now().UnixNano())
		harness.MustDo(t, s, parley.CreateUser{Name: name})
		l.Kill()
		harness.MustDo(t, s, parley.Send{To: name, Body: "still there"})
		if err := l.Start(); err != nil {
			t.Fatal(err)
		}
		harness.WaitReady(t, c)
	}
}

func TestNobodyReachable(t *testing.T) {
	t.Parallel()
	const addr = "127.0.0.1:1" // nobody listens there
	for _, args := range [][]string{{"list"}, {"create", "ann"}, {"send", "ann", "hello"}, {"status"}, {"listen", "ann"}} {
		status, stdout, stderr := harness.RunParley(t, append(args, "--servers", addr, "--timeout", "1s")...)
		if status != 3 || stdout != "" || !strings.Contains(stderr, addr) {
			t.Errorf("parley %v: status %d, stdout %q, stderr %q", args, status, stdout, stderr)
		}
	}
}

// An oversized frame or garbage costs a node little memory, and does not affect other clients.
func TestHostileConnections(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	n := c.Nodes()[0]
	before := harness.ResidentMemory(t, n.PID())

	closed := func(conn net.Conn) error {
		if err := conn.SetReadDeadline(time.Now().Add(wait.Timeout)); err != nil {
			return err
		}
		_, err := io.Copy(io.Discard, conn)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return fmt.Errorf("still open after %v", wait.Timeout)
		}
		return nil // closed or reset
	}
	t.Run("4 GiB frame", func(t *testing.T) {
		conn, command, _ := sendHello(t, n.Client, "any")
		if command != "ok" {
			t.Fatal(command)
		}
		if _, err := conn.Write(binary.BigEndian.AppendUint32(nil, 1<<32-1)); err != nil {
			t.Fatal(err)
		}
		if err := closed(conn); err != nil {
			t.Error(err)
		}
	})
	t.Run("garbage", func(t *testing.T) {
		for i := range 200 {
			conn, err := net.Dial("tcp", n.Client)
			if err != nil {
				t.Fatal(err)
			}
			w := bufio.NewWriter(conn)
			for j := range 64 << 10 {
				_ = w.WriteByte(byte(j*i*2654435761>>7) ^ byte(j)) // the node may close the connection early
			}
			_ = w.Flush()
			conn.Close()
		}
	})
	if after := harness.ResidentMemory(t, n.PID()); after > before+64<<20 {
		t.Errorf("memory grew from %d to %d bytes", before, after)
	}
	dialClassic(t, n).ask("ok", "create", "unharmed")
}
