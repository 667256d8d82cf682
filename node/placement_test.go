package node

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/api/parley"
)

var threeVoters = []string{"n1", "n2", "n3"}

// triangle returns the reports of three healthy nodes with these round trips in milliseconds.
func triangle(leader string, n1n2, n1n3, n2n3 time.Duration) map[string]identity {
	const ms = time.Millisecond
	identities := make(map[string]identity)
	for name, roundTrips := range map[string]map[string]time.Duration{
		"n1": {"n2": n1n2 * ms, "n3": n1n3 * ms},
		"n2": {"n1": n1n2 * ms, "n3": n2n3 * ms},
		"n3": {"n1": n1n3 * ms, "n2": n2n3 * ms},
	} {
		id := identity{Node: parley.Node{ID: name, Role: parley.RoleFollower}, Last: 10_000, Commit: 10_000, RoundTrips: roundTrips}
		if name == leader {
			id.Role = parley.RoleLeader
		}
		identities[name] = id
	}
	return identities
}

func TestAdviceNamesOnlyAMuchBetterLeader(t *testing.T) {
	changed := func(identities map[string]identity, name string, change func(*identity)) map[string]identity {
		id := identities[name]
		change(&id)
		identities[name] = id
		return identities
	}
	farLeader := func() map[string]identity { return triangle("n3", 80, 150, 230) }
	n2Down := farLeader()
	delete(n2Down, "n2")
	for name, tc := range map[string]struct {
		identities map[string]identity
		want       string // the advised node
	}{
		"a far leader":      {farLeader(), "n1"},
		"the best leader":   {triangle("n1", 80, 150, 230), ""},
		"a good leader":     {triangle("n2", 80, 150, 230), ""},
		"equal distances":   {triangle("n3", 230, 230, 230), ""},
		"an uneven LAN":     {triangle("n3", 0, 4, 4), ""},
		"no leader":         {triangle("", 80, 150, 230), ""},
		"a voter is down":   {n2Down, ""},
		"the best lags":     {changed(farLeader(), "n1", func(id *identity) { id.Last = 1 }), "n2"},
		"the best drains":   {changed(farLeader(), "n1", func(id *identity) { id.Draining = true }), "n2"},
		"the best is full":  {changed(farLeader(), "n1", func(id *identity) { id.DiskFull = true }), "n2"},
		"the best is slow":  {changed(farLeader(), "n1", func(id *identity) { id.Flush = time.Second }), "n2"},
		"one has restarted": {changed(farLeader(), "n1", func(id *identity) { id.RoundTrips = nil }), "n1"},
	} {
		advice := adviseLeader(threeVoters, tc.identities)
		if got, _, _ := strings.Cut(advice, " "); got != tc.want {
			t.Errorf("%s: the advice is %q, want one for %q", name, advice, tc.want)
		}
	}
	const want = "n1 would be a better leader than n3: a message would take about 156 ms instead of 276 ms; " +
		"run 'parley admin transfer n1'"
	if got := adviseLeader(threeVoters, farLeader()); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRoundTripsToANodeThatIsDownAreNotListed(t *testing.T) {
	identities := triangle("n1", 80, 150, 230)
	delete(identities, "n2")
	want := []parley.RoundTrip{{From: "n1", To: "n3", Milliseconds: 150}}
	if got := listRoundTrips(threeVoters, identities); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestStatusAndMetricsHaveTheRoundTrips(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	c := newCluster(t, 3, func(cfg *Config) {
		if cfg.Name == "n1" {
			cfg.Metrics = registry
		}
	})
	eventually(t, "a round trip for each pair of nodes", func() bool {
		r, err := c.nodes["n1"].Get(t.Context(), parley.Status{})
		return err == nil && len(r.RoundTrips) == 3
	})
	eventually(t, "a gauge for each other node", func() bool {
		families, _ := registry.Gather()
		for _, f := range families {
			if f.GetName() == "parley_node_round_trip_seconds" {
				return len(f.GetMetric()) == 2
			}
		}
		return false
	})
}
