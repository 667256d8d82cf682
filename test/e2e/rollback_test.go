package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// TestRolledBackNodeIsReported rolls a node's data back to an old copy, as restoring a VM snapshot
// would. The leader must report it. If that loses acknowledged messages, the node that still has
// them must exit and say so, and its data must be recoverable.
func TestRolledBackNodeIsReported(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	s := harness.NewClient(t, c.Servers()...).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "ann"})
	n1, n2, n3 := c.Node("n1"), c.Node("n2"), c.Node("n3")
	start := func(nodes ...*local.Node) {
		t.Helper()
		for _, n := range nodes {
			if err := n.Start(); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range nodes {
			harness.Eventually(t, func() error { return n.Ready(t.Context()) })
		}
	}
	setBack := harness.SaveDataDir(t, n2)
	start(n2)
	var want []string
	send := func(text string) {
		t.Helper()
		harness.MustDo(t, s, parley.Send{To: "ann", Body: text})
		want = append(want, text)
	}

	harness.Eventually(t, func() error { // on a busy machine, another node may lead meanwhile
		send("everybody has it")
		setBack()
		start(n2)
		l := harness.Leader(t, c)
		metrics, err := l.Get(t.Context(), "/metrics")
		_, _, warnings := harness.RunAdmin(t, l, "admin", "status")
		if err != nil || !strings.Contains(metrics, `parley_node_old_copies_total{peer="n2"} 1`) ||
			!strings.Contains(warnings, "n2 runs with an old copy of its data") {
			return fmt.Errorf("%v\n%s", err, warnings)
		}
		return nil
	})

	harness.Eventually(t, func() error {
		if status, out, errs := harness.RunAdmin(t, n3, "admin", "transfer", "n1"); status != 0 {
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
	harness.MustDo(t, s, parley.Send{To: "ann", Body: "later"})
	if err := n1.Start(); err != nil {
		t.Fatal(err)
	}
	<-n1.Exited()
	if last := n1.LastLog(); !strings.Contains(last, "acknowledged messages are missing in the cluster") {
		t.Errorf("n1 exits and says %q", last)
	}

	n2.Kill()
	n3.Kill()
	if status, out, errs := harness.RunParley(t, "recover", "--data", n1.Data, "--name", "n1"); status != 0 {
		t.Fatalf("recover: status %d, %s%s", status, out, errs)
	}
	start(n1)
	if got := harness.ReadInbox(t, harness.NewClient(t, n1.Client), "ann"); !slices.Equal(got, want) {
		t.Errorf("after the recovery: %q, want %q", got, want)
	}
}
