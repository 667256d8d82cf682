package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/certs"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// logLines returns the lines of a node's log that contain part.
func logLines(t *testing.T, n *local.Node, part string) (lines []string) {
	t.Helper()
	f, err := os.Open(n.Log)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for s := bufio.NewScanner(f); s.Scan(); {
		if strings.Contains(s.Text(), part) {
			lines = append(lines, s.Text())
		}
	}
	return lines
}

// TestAdmin runs status, transfer, drain and member removal through the admin socket. Each transfer
// must leave one audit line in the log of the node that was asked.
func TestAdmin(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	harness.MustDo(t, harness.NewClient(t, c.Servers()...).Session(), parley.CreateUser{Name: "ann"})
	first := harness.Leader(t, c)
	rest := harness.OtherNodes(c, first)

	var view struct {
		Node    string
		Members []parley.Node
	}
	statusJSON := harness.MustAdmin(t, rest[0], "admin", "status", "--json")
	if err := json.Unmarshal([]byte(statusJSON), &view); err != nil || view.Node != rest[0].Name || len(view.Members) != 3 {
		t.Errorf("status: %+v, %v", view, err)
	}
	transfers := 0
	harness.Eventually(t, func() error { // on a busy machine, the transfer may fail or another node may win
		if status, out, errs := harness.RunAdmin(t, first, "admin", "transfer", rest[0].Name); status != 0 {
			return fmt.Errorf("transfer: %s%s", out, errs)
		}
		transfers++
		if l := harness.Leader(t, c); l != rest[0] {
			return fmt.Errorf("%s leads", l.Name)
		}
		return nil
	})
	harness.WantAdminRefused(t, first, "n9", "admin", "transfer", "n9")
	for act, want := range map[string]int{rest[0].Name + " result=ok": transfers, "n9 result=": 1} {
		ok := strings.HasSuffix(act, "ok")
		lines := logLines(t, first, "what=transfer args.node="+act)
		if len(lines) != want || !strings.Contains(lines[0], ` who="uid `) || strings.Contains(lines[0], "result=ok") != ok {
			t.Errorf("audit log of %s:\n%s", first.Name, strings.Join(lines, "\n"))
		}
	}

	// A drained node has no clients and does not lead, and its vote still counts.
	drained := rest[0]
	harness.MustAdmin(t, drained, "admin", "drain")
	harness.WantAdminRefused(t, rest[1], drained.Name+" is drained", "admin", "drain")
	harness.WantAdminRefused(t, rest[1], drained.Name+" is drained", "admin", "transfer", drained.Name)
	if _, _, errs := harness.RunAdmin(t, rest[1], "admin", "status"); !strings.Contains(errs, drained.Name+" is drained and serves no clients") {
		t.Errorf("warnings: %s", errs)
	}
	if nc, err := net.Dial("tcp", drained.Client); err == nil {
		nc.Close()
		t.Error("a drained node takes clients")
	}
	if err := drained.Ready(t.Context()); err == nil || !strings.Contains(err.Error(), "drained") {
		t.Errorf("a drained node says that it is %v", err)
	}
	if out := harness.MustAdmin(t, drained, "admin", "status"); !strings.Contains(out, ", drained") {
		t.Errorf("status: %s", out)
	}
	harness.Eventually(t, func() error { // it may win an election, but must then hand over
		if harness.Leader(t, c) == drained {
			return fmt.Errorf("the drained node %s leads", drained.Name)
		}
		return nil
	})
	harness.MustDo(t, harness.NewClient(t, c.Servers()...).Session(), parley.Send{To: "ann", Body: "two serve"})
	rest[1].Kill()
	harness.MustDo(t, harness.NewClient(t, first.Client).Session(), parley.Send{To: "ann", Body: "and the drained one votes"})

	// With one node dead, draining another one is refused.
	harness.WantAdminRefused(t, first, rest[1].Name+" does not answer", "admin", "drain")

	// A removal that would cost the majority is refused. Removing the dead node works.
	harness.WantAdminRefused(t, first, rest[1].Name, "member", "remove", drained.Name)
	harness.MustAdmin(t, first, "member", "remove", rest[1].Name)
	members := harness.MustAdmin(t, first, "member", "list")
	if strings.Contains(members, "\n"+rest[1].Name+" ") || !strings.Contains(members, "\n"+drained.Name+" ") {
		t.Errorf("members after the removal of %s:\n%s", rest[1].Name, members)
	}
	if err := drained.Restart(); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, func() error { return drained.Ready(t.Context()) }) // the stale socket of the killed process must not block the start
	harness.MustAdmin(t, drained, "admin", "status")
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	if err := drained.Stop(ctx); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(harness.AdminSocket(drained)); err == nil {
		t.Error("the socket is left behind")
	}
	if status, _, _ := harness.RunAdmin(t, drained, "admin", "status"); status != 3 {
		t.Errorf("status %d of a node that does not run, want 3", status)
	}
}

// TestRemoveLeader removes the leader, first through a follower and then through the leader itself.
// The administrator must get an answer both times, and the other nodes must then refuse the removed
// node's key.
func TestRemoveLeader(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 5)
	for _, itself := range []bool{false, true} {
		gone := harness.Leader(t, c)
		asked := gone
		if !itself {
			asked = harness.OtherNodes(c, gone)[0]
		}
		harness.MustAdmin(t, asked, "member", "remove", gone.Name)
		harness.WaitRemoved(t, gone)
		if err := gone.Restart(); err != nil {
			t.Fatal(err)
		}
		harness.WaitRemoved(t, gone)
		gone.Kill()
	}
}

// Only the node's own user can read its data and keys.
func TestNodeFilesArePrivate(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1, "--irc-tls-listen", "127.0.0.1:0") // so that it has a certificate for clients
	n := c.Nodes()[0]
	s := harness.NewClient(t, n.Client).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "ann"})
	harness.MustDo(t, s, parley.Send{To: "ann", Body: "hello"})
	harness.Eventually(t, func() error { // the socket is the last file that a starting node makes
		_, err := os.Stat(harness.AdminSocket(n))
		return err
	})
	n.Kill() // no file may vanish during the walk
	seen := make(map[string]bool)
	err := filepath.WalkDir(n.Data, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		want := fs.FileMode(0o600)
		if d.IsDir() {
			want = 0o700
		}
		if got := info.Mode().Perm(); got != want {
			t.Errorf("%s: mode %04o, want %04o", path, got, want)
		}
		seen[d.Name()] = true
		return nil
	})
	if err != nil || !seen["key"] || !seen[certs.ClientFileName] {
		t.Errorf("files %v: %v", seen, err)
	}
}
