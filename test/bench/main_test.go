package main

import (
	"context"
	"io"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/bench"
)

// TestMain lets the test binary run the servers of the other systems.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		main()
		return
	}
	os.Exit(m.Run())
}

// The comparison is fair only if the clients of the other systems deliver messages,
// and report a message as stored only if a majority has it.
func TestOtherSystems(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of three processes for each system")
	}
	for _, s := range otherSystems() {
		if s.irc {
			continue // has only rooms, and one node
		}
		t.Run(s.id, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			c, err := s.start(ctx, t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			defer c.close()
			for _, window := range []int{1, 8} {
				testDelivery(ctx, t, c, window)
			}
			testNoMajority(ctx, t, c)
		})
	}
}

func testDelivery(ctx context.Context, t *testing.T, c *cluster, window int) {
	t.Helper()
	dial, err := c.dial(ctx, window, false)
	if err != nil {
		t.Fatal(err)
	}
	r, err := bench.Run(ctx, bench.Config{Dial: dial, Mode: bench.E2E, Senders: 2, Window: window, Users: 2, Duration: 200 * time.Millisecond})
	if err != nil || r.Done == 0 || r.Errors > 0 {
		t.Errorf("window %d: %d messages delivered, %d failed, %v, %q", window, r.Done, r.Errors, err, r.Problems)
	}
}

func testNoMajority(ctx context.Context, t *testing.T, c *cluster) {
	t.Helper()
	leader, err := c.leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	cl, err := c.connect(c.Nodes(), 8)
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	send := func(timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		_, err := parley.Do(ctx, cl, parley.Request{Command: parley.Send{To: "ann", Body: "hello"}})
		return err
	}
	if err := send(20 * time.Second); err != nil {
		t.Errorf("with all nodes: %v", err)
	}
	for _, n := range c.Nodes() {
		if n != leader {
			n.Kill()
		}
	}
	if err := send(500 * time.Millisecond); err == nil {
		t.Error("one node of three has acknowledged a message")
	}
}

func TestFlags(t *testing.T) {
	for args, ok := range map[string]bool{"-smoke": true, "-rounds 0": false, "-duration 0s": false, "now": false} {
		if _, err := parseFlags(strings.Fields(args), io.Discard); (err == nil) != ok {
			t.Errorf("%s: %v", args, err)
		}
	}
	id := func(l load) string { return l.id }
	if chosen, err := choose(allLoads(), "kill,one", id); err != nil || len(chosen) != 2 || chosen[1].id != "kill" {
		t.Errorf("%+v, %v", chosen, err)
	}
	if _, err := choose(allLoads(), "one,two", id); err == nil {
		t.Error("an unknown load was accepted")
	}
}

func TestMedian(t *testing.T) {
	for want, values := range map[string][]float64{
		"–": nil, "0.519": {0.5191}, "20 (10–1234)": {1234, 20, 10}, "15 (10–20)": {20, 10},
	} {
		if got := median(values); got != want {
			t.Errorf("%v: %s, want %s", values, got, want)
		}
	}
	if got := median([]float64{math.NaN()}); got != "–" {
		t.Errorf("not measured: %s", got)
	}
}
