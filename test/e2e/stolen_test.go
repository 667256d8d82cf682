package e2e

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// hasOnDisk reports whether any file of a stopped node contains a text.
func hasOnDisk(t *testing.T, n *local.Node, text string) (found bool) {
	t.Helper()
	err := filepath.WalkDir(n.Data, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || d.Name() == "ballast" {
			return err
		}
		content, err := os.ReadFile(path)
		found = found || bytes.Contains(content, []byte(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// A node that runs while it is removed does not get the new key for tickets.
func TestRemovedNodeGetsNoNewSecrets(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3, harness.SlowElectionFlags()...) // an election could interrupt the removal
	leader := harness.Leader(t, c)
	stolen := harness.OtherNodes(c, leader)[0]
	status, stdout, stderr := harness.RunAdmin(t, leader, "member", "remove", stolen.Name)
	if status != 0 || !strings.HasPrefix(stdout, "removed "+stolen.Name+"\nremaining nodes: n") ||
		!strings.Contains(stderr, "the key for Web Push") {
		t.Fatalf("member remove ends with %d, and prints %q and %q", status, stdout, stderr)
	}
	harness.WaitRemoved(t, stolen)
	stolen.Kill()
	if err := leader.Stop(t.Context()); err != nil { // this writes a checkpoint
		t.Fatal(err)
	}
	state, err := fsm.Open(fsm.Config{Dir: filepath.Join(leader.Data, "group-0", "state")})
	if err != nil {
		t.Fatal(err)
	}
	defer state.Close()
	if key := state.TicketKey(); key == "" || hasOnDisk(t, stolen, key) {
		t.Errorf("the removed node has the ticket key %q", key)
	}
}

// Two of three machines are stolen. The third is recovered, and gets another join secret.
func TestStolenNodesStayOutAfterRecover(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	n1, n2, n3 := c.Node("n1"), c.Node("n2"), c.Node("n3")
	token := harness.AddToken(t, n1, "n4") // the thief finds it in the data
	c.Kill()
	if status, _, stderr := harness.RunParley(t, "recover", "--data", n1.Data, "--name", "n1"); status != 0 ||
		!strings.Contains(stderr, "--join-secret") {
		t.Fatalf("recover ends with %d: %s", status, stderr)
	}
	start := func(n *local.Node, args ...string) {
		t.Helper()
		if err := n.Start(args...); err != nil {
			t.Fatal(err)
		}
	}
	start(n1, "--join-secret", "a secret that the thief lacks")
	harness.Eventually(t, func() error { return n1.Ready(t.Context()) })

	start(n2) // with its data: it reads the generation in the refusal
	wait.For(t, "the stolen node exits", n2.Exited())
	if said := n2.LastLog(); !strings.Contains(said, "replaced by a restore") {
		t.Errorf("with its data, it says: %s", said)
	}

	if err := n2.Wipe(); err != nil {
		t.Fatal(err)
	}
	start(n2, "--join") // with the old join secret
	harness.Eventually(t, func() error {
		if said, err := n2.Tail(8 << 10); !strings.Contains(said, "does not know this token or join secret") {
			return fmt.Errorf("with the old secret, it says: %s, %v", said, err)
		}
		return nil
	})

	if err := n3.Wipe(); err != nil {
		t.Fatal(err)
	}
	thief := &local.Node{Name: "n4", Data: n3.Data, Peer: n3.Peer}
	token.Addrs = []string{n1.Peer}
	if err := harness.JoinWithToken(t, thief, token); err == nil || !strings.Contains(err.Error(), "does not know this token") {
		t.Errorf("with an old token: %v", err)
	}
	harness.WaitVoters(t, []string{n1.Client}, 1)
}
