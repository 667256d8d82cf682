package e2e

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// Unread mail survives when all nodes are killed.
func TestUnreadMailSurvivesKillAll(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	s := harness.NewClient(t, c.Servers()...).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "sleeper"})
	var want []string
	for i := range 500 {
		want = append(want, fmt.Sprintf("message %d", i))
		harness.MustDo(t, s, parley.Send{To: "sleeper", Body: want[i]})
	}
	c.Kill()
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	got := harness.ReadInbox(t, harness.NewClient(t, c.Servers()...), "sleeper")
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Fatalf("got %d messages %.100q…, want %d", len(got), got, len(want))
	}
}

// A node that lost its data must not vote under its old name: without --join it refuses
// to start. With --join it becomes a new node of the cluster. This happens to each of the
// three nodes under load, so in the end none of the original disks is left.
func TestWipedNodeJoinsAgain(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	l := harness.StartLoad(t, client.Config{Servers: c.Servers()}, "", 2, 2, 500)
	for i, n := range c.Nodes() {
		l.AwaitAcks(500)
		n.Kill()
		if err := n.Wipe(); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			refusesToStart(t, n)
		}
		if err := n.Start("--join"); err != nil {
			t.Fatal(err)
		}
		harness.WaitReady(t, c)
		harness.WaitVoters(t, c.Servers(), 3)
	}
	l.AwaitAcks(500)
	t.Log(l.Finish())
}

// refusesToStart starts a node that lost its data, and expects it to exit and to suggest --join.
func refusesToStart(t *testing.T, n *local.Node) {
	t.Helper()
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	wait.For(t, n.Name+" exits", n.Exited())
	if !strings.Contains(n.LastLog(), "--join") {
		t.Errorf("%s does not say what to do: %s", n.Name, n.LastLog())
	}
}

// TestChaosCommand runs a short parley chaos, and checks the verdict that it prints.
func TestChaosCommand(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), harness.Binary, "chaos", "--duration", "8s", "--kill-every", "2s", "--json", "--dir", t.TempDir())
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v\n%s\n%s", err, out, stderr.String())
	}
	var v struct {
		Sent, Acknowledged, Delivered, Lost, Duplicated, Reordered, Phantom, Kills int
	}
	if err := json.Unmarshal(out, &v); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if v.Acknowledged == 0 || v.Kills == 0 || v.Delivered < v.Acknowledged || v.Lost+v.Duplicated+v.Reordered+v.Phantom > 0 {
		t.Errorf("%s", out)
	}
	t.Logf("%s", out)
}
