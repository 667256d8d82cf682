package e2e

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// One node left of three: writes are refused in time and nothing is acknowledged;
// when a second returns everything works again, with the same clients.
func TestOneNodeLeftOfThree(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	s := harness.NewClient(t, c.Servers()...).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "ann"})
	harness.MustDo(t, s, parley.Send{To: "ann", Body: "one"})
	survivor, dead := c.Nodes()[0], c.Nodes()[1:]
	classic := dialClassic(t, survivor)
	classic.ask("ok", "send", "ann", "two")
	for _, n := range dead {
		n.Kill()
	}

	const deadline = 2 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	_, err := s.Do(ctx, parley.Send{To: "ann", Body: "lost in the dark"})
	if !errors.Is(err, &parley.Error{Code: parley.CodeNoQuorum}) {
		t.Errorf("client library: got %v, want no quorum", err)
	}
	classic.ask("error", "send", "ann", "refused")
	status, stdout, stderr := harness.RunParley(t, "send", "ann", "hello",
		"--servers", strings.Join(c.Servers(), ","), "--timeout", deadline.String())
	if status != 3 || !strings.Contains(stderr, "no quorum") || stdout != "" {
		t.Errorf("parley send: status %d, stdout %q, stderr %q; want status 3 and a word about the quorum", status, stdout, stderr)
	}

	if err := dead[0].Start(); err != nil {
		t.Fatal(err)
	}
	harness.MustDo(t, s, parley.Send{To: "ann", Body: "three"})
	fours := 0
	harness.Eventually(t, func() error {
		fours++
		classic.send("send", "ann", "four")
		if got := classic.recv(); got != "ok" {
			return errors.New(got)
		}
		return nil
	})
	got := harness.ReadInbox(t, harness.NewClient(t, c.Servers()...), "ann")
	// A send that failed for lack of a quorum was not acknowledged, but may still have taken effect.
	var kept []string
	for _, b := range got {
		if b == "one" || b == "two" || b == "three" || b == "four" {
			kept = append(kept, b)
		}
	}
	for ; fours > 1 && strings.HasSuffix(strings.Join(kept, " "), " four four"); fours-- { // it was sent again
		kept = kept[:len(kept)-1]
	}
	if strings.Join(kept, " ") != "one two three four" {
		t.Errorf("inbox: %q", got)
	}
}

// n4 joins with a token while n3 is off, and gets its vote once n3 is back. Then n3 misses the removal of
// n2, and n1 dies. n3 and n4 are a majority, although n3 counts four voters, and its --members lack n4.
func TestNodeThatMissedARemovalVotesForTheNewNode(t *testing.T) {
	t.Parallel()
	hideN4 := func(node string, argv []string) []string {
		if node != "n4" {
			members := slices.Index(argv, "--members") + 1
			argv[members], _, _ = strings.Cut(argv[members], ",n4=")
		}
		return argv
	}
	c := harness.NewCluster(t, local.Config{Nodes: 4, Wrap: hideN4})
	n1, n2, n3, n4 := c.Node("n1"), c.Node("n2"), c.Node("n3"), c.Node("n4")
	start := func(n *local.Node) {
		t.Helper()
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	awaitReady := func(n *local.Node) {
		t.Helper()
		harness.Eventually(t, func() error { return n.Ready(t.Context()) })
	}
	start(n1)
	start(n2)
	start(n3)
	awaitReady(n3)
	harness.MustDo(t, harness.NewClient(t, n1.Client).Session(), parley.CreateUser{Name: "ann"})

	n3.Kill()
	if err := harness.JoinWithToken(t, n4, harness.AddToken(t, n1, n4.Name)); err != nil {
		t.Fatal(err)
	}
	start(n4)
	awaitReady(n4)
	start(n3)
	harness.WaitVoters(t, c.Servers(), 4)

	n3.Kill()
	harness.Eventually(t, func() error {
		status, _, stderr := harness.RunAdmin(t, n1, "member", "remove", "n2")
		if status != 0 && !strings.Contains(stderr, "no node is named") { // an interrupted attempt may have worked
			return errors.New(stderr)
		}
		return nil
	})
	n2.Kill()
	harness.MustDo(t, harness.NewClient(t, n1.Client, n4.Client).Session(), parley.Send{To: "ann", Body: "missed"})
	n1.Kill()

	start(n3)
	awaitReady(n3)
	classic := dialClassic(t, n3) // a classic client stays at its node, so n3 must reach n4
	harness.Eventually(t, func() error {
		classic.send("send", "ann", "forwarded")
		if got := classic.recv(); got != "ok" {
			return errors.New(got)
		}
		return nil
	})
}
