package e2e

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley"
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
