package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// classicClient speaks the classic protocol without using Parley's packages. A frame has 1,024
// bytes: 15 for the command, then the arguments joined by commas, padded with zeros.
type classicClient struct {
	t    *testing.T
	conn net.Conn
}

func dialClassic(t *testing.T, n *local.Node) *classicClient {
	t.Helper()
	conn, err := net.Dial("tcp", n.Client)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &classicClient{t, conn}
}

// send writes a frame, unpadded as the simplest clients do.
func (c *classicClient) send(command string, args ...string) {
	c.t.Helper()
	frame := append(make([]byte, 0, 1024), command...)
	frame = append(frame, make([]byte, 15-len(command))...)
	frame = append(frame, strings.Join(args, ",")...)
	if _, err := c.conn.Write(frame); err != nil {
		c.t.Fatalf("%s %v: %v", command, args, err)
	}
}

// recv reads one frame and returns it as "command" or "command args".
func (c *classicClient) recv() string {
	c.t.Helper()
	s, err := c.tryRecv(wait.Timeout)
	if err != nil {
		c.t.Fatal(err)
	}
	return s
}

func (c *classicClient) tryRecv(wait time.Duration) (string, error) {
	if err := c.conn.SetReadDeadline(time.Now().Add(wait)); err != nil {
		return "", err
	}
	frame := make([]byte, 1024)
	if _, err := io.ReadFull(c.conn, frame); err != nil {
		return "", err
	}
	command := string(bytes.TrimRight(frame[:15], "\x00"))
	args := string(bytes.TrimRight(frame[15:], "\x00"))
	return strings.TrimSpace(command + " " + args), nil
}

// ask sends a command and expects an answer.
func (c *classicClient) ask(want, command string, args ...string) {
	c.t.Helper()
	c.send(command, args...)
	if got := c.recv(); got != want {
		c.t.Fatalf("%s %v: got %q, want %q", command, args, got, want)
	}
}

func (c *classicClient) expect(want string) {
	c.t.Helper()
	if got := c.recv(); got != want {
		c.t.Fatalf("got %q, want %q", got, want)
	}
}

// TestClassicConversation runs the example conversation of the original exercise on each node, and
// then with its clients on different nodes.
func TestClassicConversation(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3, harness.LongTimeoutFlags()...)
	for i := range 4 {
		at := func(k int) *local.Node { // the node of client k: node i, but a different one for each in the last round
			if i < 3 {
				return c.Nodes()[i]
			}
			return c.Nodes()[k%3]
		}
		t.Run(fmt.Sprintf("%s-%s-%s", at(0).Name, at(1).Name, at(2).Name), func(t *testing.T) {
			a, b, r := dialClassic(t, at(0)), dialClassic(t, at(1)), dialClassic(t, at(2))
			u2, u3 := fmt.Sprintf("run%duser2", i), fmt.Sprintf("run%duser3", i)
			a.ask("ok", "create", u2)
			a.ask("notok", "create", u2)
			b.ask("ok", "create", u3)
			a.ask("list "+u2+","+u3, "list", fmt.Sprintf("^run%duser", i))
			a.ask("ok", "connect", u2)
			a.ask("ok", "send", u3, "hello")
			r.send("connect", u3)
			r.expect("string hello")
			r.expect("ok")
			a.ask("ok", "send", u3, "helloagain")
			r.expect("string helloagain")
			b.ask("ok", "delete", u3)
			b.ask("notok", "send", u3, "nobody")
			b.ask("notok", "connect", u3)
			b.ask("notok", "connect", "")
			b.ask("ok", "create", u3)
			r.send("connect", u3)
			r.expect("ok") // the deleted user's mail is gone
		})
	}
}

// Mail that another client has acknowledged is not delivered again, even on a connection that
// received earlier mail of that user.
func TestClassicReadElsewhere(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1)
	first, bob := dialClassic(t, c.Nodes()[0]), dialClassic(t, c.Nodes()[0])
	bob.ask("ok", "create", "ann")
	bob.ask("ok", "create", "bob")
	bob.ask("ok", "connect", "bob")
	first.ask("ok", "connect", "ann")
	bob.ask("ok", "send", "ann", "1")
	first.expect("string 1")
	first.ask("ok", "connect", "bob")

	bob.ask("ok", "send", "ann", "2")
	other := harness.NewClient(t, c.Servers()...)
	r, err := other.Get(t.Context(), parley.Inbox{User: "ann", Limit: -1})
	if err != nil {
		t.Fatal(err)
	}
	harness.MustDo(t, parley.NewSession(other), parley.Ack{User: "ann", UpTo: r.Last})
	bob.ask("ok", "send", "ann", "3")
	first.ask("string 3", "connect", "ann")
	first.expect("ok")
}

// A classic client that is connected to a surviving node keeps its connection
// when the leader is killed: its next send is answered ok, and mail arrives.
func TestClassicSurvivesLeaderKill(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3, harness.LongTimeoutFlags()...)
	dialClassic(t, c.Nodes()[0]).ask("ok", "create", "ann")
	dialClassic(t, c.Nodes()[0]).ask("ok", "create", "bob")
	for round := range 3 {
		l := harness.Leader(t, c)
		rest := harness.OtherNodes(c, l)
		ann, bob := dialClassic(t, rest[0]), dialClassic(t, rest[1])
		ann.ask("ok", "connect", "ann")
		bob.ask("ok", "connect", "bob")
		ann.ask("ok", "send", "bob", "before")
		bob.expect("string before")

		l.Kill()
		ann.ask("ok", "send", "bob", fmt.Sprintf("after %d", round))
		bob.expect(fmt.Sprintf("string after %d", round))
		bob.ask("ok", "send", "ann", "you too")
		ann.expect("string you too")

		if err := l.Start(); err != nil {
			t.Fatal(err)
		}
		harness.WaitReady(t, c)
		ann.conn.Close()
		bob.conn.Close()
	}
}
