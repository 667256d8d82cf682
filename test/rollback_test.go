package test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/local"
)

// TestRolledBackNodeIsReported sets the machine of a node back. The leader says so. If messages are lost, the node that has
// them says so, and its data can be recovered.
func TestRolledBackNodeIsReported(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	s := newClient(t, c.Servers()...).Session()
	must(t, s, parley.CreateUser{Name: "ann"})
	n1, n2, n3 := c.Node("n1"), c.Node("n2"), c.Node("n3")
	start := func(nodes ...*local.Node) {
		t.Helper()
		for _, n := range nodes {
			if err := n.Start(); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range nodes {
			eventually(t, func() error { return n.Ready(t.Context()) })
		}
	}
	setBack := copyMachine(t, n2)
	start(n2)
	var want []string
	send := func(text string) {
		t.Helper()
		must(t, s, parley.Send{To: "ann", Body: text})
		want = append(want, text)
	}

	eventually(t, func() error { // on a busy machine, another node may lead meanwhile
		send("everybody has it")
		setBack()
		start(n2)
		l := leader(t, c)
		metrics, err := l.Get(t.Context(), "/metrics")
		_, _, warnings := admin(t, l, "admin", "status")
		if err != nil || !strings.Contains(metrics, `parley_node_old_copies_total{peer="n2"} 1`) || !strings.Contains(warnings, "n2 runs with an old copy of its data") {
			return fmt.Errorf("%v\n%s", err, warnings)
		}
		return nil
	})

	eventually(t, func() error {
		if status, out, errs := admin(t, n3, "admin", "transfer", "n1"); status != 0 {
			return errors.New(out + errs)
		}
		return nil
	})
	n3.Kill()
	for i := range 5 {
		send(fmt.Sprint("important ", i))
	}
	setBack()
	n1.Kill()
	start(n2, n3)
	must(t, s, parley.Send{To: "ann", Body: "later"})
	if err := n1.Start(); err != nil {
		t.Fatal(err)
	}
	<-n1.Exited()
	if last := n1.LastLog(); !strings.Contains(last, "acknowledged messages are missing in the cluster") {
		t.Errorf("n1 ends and says %q", last)
	}

	n2.Kill()
	n3.Kill()
	if status, out, errs := parleyCmd(t, "recover", "--data", n1.Data, "--name", "n1"); status != 0 {
		t.Fatalf("recover: status %d, %s%s", status, out, errs)
	}
	start(n1)
	if got := inbox(t, newClient(t, n1.Client), "ann"); !slices.Equal(got, want) {
		t.Errorf("after the recovery: %q, want %q", got, want)
	}
}

// copyMachine kills a node and copies its data. putBack kills the node again, and replaces its data by the copy.
func copyMachine(t *testing.T, n *local.Node) (putBack func()) {
	t.Helper()
	n.Kill()
	old := filepath.Join(t.TempDir(), "old")
	if err := errors.Join(os.Remove(socket(n)), os.CopyFS(old, os.DirFS(n.Data))); err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		n.Kill()
		if err := errors.Join(os.RemoveAll(n.Data), os.CopyFS(n.Data, os.DirFS(old))); err != nil {
			t.Fatal(err)
		}
	}
}
