package health

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/internal/pause"
)

const (
	ms       = time.Millisecond
	limit    = 100 * ms
	interval = 500 * ms // between two probes, and between two pings
	never    = time.Hour
)

// condition says how long the parts of a node's probes take.
type condition struct{ processor, network, backlog, flush time.Duration }

// model is a cluster of monitors in virtual time, without Raft. n1 leads until a test says otherwise.
type model struct {
	t      *testing.T
	probes sync.WaitGroup

	names      []string
	monitors   map[string]*Monitor
	conditions map[string]condition
	links      map[[2]string]time.Duration // the delay of pings; never for a cut link
	down       map[string]bool
	situation  Situation
}

// runModel calls test with a cluster that has been healthy for a while.
func runModel(t *testing.T, size int, test func(*model)) {
	synctest.Test(t, func(t *testing.T) {
		m := &model{
			t: t, monitors: make(map[string]*Monitor), conditions: make(map[string]condition),
			links: make(map[[2]string]time.Duration), down: make(map[string]bool),
		}
		t.Cleanup(m.probes.Wait)
		for i := range size {
			m.names = append(m.names, fmt.Sprint("n", i+1))
		}
		m.situation = Situation{Leader: "n1", Term: 1, Voters: m.names}
		for _, name := range m.names {
			m.start(name)
		}
		m.run(10 * time.Second)
		test(m)
	})
}

func (m *model) start(name string) {
	m.monitors[name] = NewMonitor(name, limit)
	for _, other := range m.names {
		if other != name {
			m.monitors[name].Track(other)
		}
	}
}

func (m *model) setLink(a, b string, delay time.Duration) {
	m.links[[2]string{a, b}], m.links[[2]string{b, a}] = delay, delay
}

func (m *model) elect(leader string) {
	m.situation.Leader = leader
	m.situation.Term++
}

// run lets time pass.
func (m *model) run(d time.Duration) {
	for range d / interval {
		running := slices.DeleteFunc(slices.Clone(m.names), func(name string) bool { return m.down[name] })
		for _, name := range running {
			m.monitors[name].Update(m.situation)
			m.beginProbe(name)
		}
		time.Sleep(interval / 2)
		for _, from := range running {
			for _, to := range running {
				if delay := m.links[[2]string{from, to}]; from != to && delay != never {
					m.monitors[from].Record(to, m.monitors[to].Report(), delay)
				}
			}
		}
		time.Sleep(interval / 2)
	}
}

func (m *model) beginProbe(name string) {
	c := m.conditions[name]
	p := m.monitors[name].BeginProbe(time.Now().Add(-c.processor), c.flush)
	m.probes.Go(func() {
		ctx, cancel := context.WithTimeout(m.t.Context(), Window*interval)
		defer cancel()
		if pause.For(ctx, c.network) {
			p.Confirmed()
		}
		if pause.For(ctx, c.backlog) {
			p.Applied()
		}
	})
}

// verdicts describes the verdicts of all running nodes, such as "n2 disk; n3 blames n1".
func (m *model) verdicts() string {
	var all []string
	for _, name := range m.names {
		v := m.monitors[name].Verdict()
		if m.down[name] {
			continue
		}
		if v.Sick != "" {
			all = append(all, fmt.Sprint(name, " ", v.Sick))
		}
		if v.Blamed != "" {
			all = append(all, fmt.Sprint(name, " blames ", v.Blamed))
		}
		if v.Successors != nil {
			all = append(all, fmt.Sprint(name, " yields to ", v.Successors))
		}
	}
	return strings.Join(all, "; ")
}

// wantAfter lets time pass, and then compares the verdicts.
func (m *model) wantAfter(d time.Duration, want string) {
	m.t.Helper()
	m.run(d)
	if got := m.verdicts(); got != want {
		m.t.Fatalf("after %v, the verdicts are %q, want %q", d, got, want)
	}
}

// wantDuring lets time pass, and compares the verdicts all along.
func (m *model) wantDuring(d time.Duration, want string) {
	m.t.Helper()
	for range d / interval {
		m.wantAfter(interval, want)
	}
}

func TestOnlyTheExceptionStepsAside(t *testing.T) {
	slowDisk := condition{flush: 2 * time.Second, backlog: 3 * time.Second}
	type nodes = map[string]condition
	for name, tc := range map[string]struct {
		size       int
		conditions nodes
		down       string
		want       string
	}{
		"a slow disk":              {3, nodes{"n2": slowDisk}, "", "n2 disk"},
		"a starved process":        {3, nodes{"n2": {processor: time.Second}}, "", "n2 processor"},
		"entries that never come":  {3, nodes{"n2": {backlog: never}}, "", "n2 backlog"},
		"a lossy link":             {3, nodes{"n2": {network: 200 * ms, backlog: time.Second}}, "", "n2 network"},
		"a leader's disk":          {3, nodes{"n1": {flush: 125 * ms}}, "", "n1 disk; n1 yields to [n2 n3]"},
		"two of five":              {5, nodes{"n2": slowDisk, "n5": {backlog: never}}, "", "n2 disk; n5 backlog"},
		"a follower and a crash":   {3, nodes{"n2": slowDisk}, "n3", "n2 disk"},
		"far behind a busy rest":   {3, nodes{"n1": {backlog: 150 * ms}, "n2": {backlog: never}, "n3": {backlog: 150 * ms}}, "", "n2 backlog"},
		"a leader that is needed":  {3, nodes{"n1": slowDisk}, "n3", ""},
		"two of three":             {3, nodes{"n2": slowDisk, "n3": slowDisk}, "", ""},
		"all disks":                {3, nodes{"n1": {flush: time.Second}, "n2": slowDisk, "n3": {flush: time.Second}}, "", ""},
		"only a little slower":     {3, nodes{"n1": {flush: 60 * ms}, "n2": {flush: 200 * ms}, "n3": {flush: 60 * ms}}, "", ""},
		"slower, but fast enough":  {3, nodes{"n2": {flush: 80 * ms}}, "", ""},
		"followers under overload": {3, nodes{"n2": {backlog: time.Second}, "n3": {backlog: time.Second}}, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			runModel(t, tc.size, func(m *model) {
				m.down[tc.down] = true
				m.run(5 * time.Second)
				m.conditions = tc.conditions
				m.setLink("n2", "n3", tc.conditions["n2"].network)
				if tc.want != "" {
					m.run(7 * time.Second)
				}
				m.wantDuring(time.Minute, tc.want)
			})
		})
	}
}

func TestOneStallIsNotASickness(t *testing.T) {
	runModel(t, 3, func(m *model) {
		for range 5 {
			m.conditions["n1"] = condition{processor: 30 * time.Second}
			m.wantDuring(interval, "")
			m.conditions["n1"] = condition{}
			m.wantDuring(4*time.Second, "")
		}
	})
}

func TestAnOldReportIsNoEvidence(t *testing.T) {
	runModel(t, 3, func(m *model) {
		m.setLink("n2", "n1", never)
		m.setLink("n2", "n3", never)
		m.conditions["n2"] = condition{network: never}
		m.wantDuring(time.Minute, "")
	})
}

func TestDistanceIsNotASickness(t *testing.T) {
	runModel(t, 3, func(m *model) {
		m.situation.RoundTrip = 300 * ms
		m.conditions["n3"] = condition{network: 600 * ms, backlog: 150 * ms}
		m.wantDuring(time.Minute, "")
		m.conditions["n3"] = condition{network: 600 * ms, backlog: never}
		m.wantAfter(4*time.Second, "n3 backlog")
	})
}

func TestSickNodeReturnsAfterItsConvalescence(t *testing.T) {
	runModel(t, 3, func(m *model) {
		m.conditions["n2"] = condition{flush: time.Second}
		m.wantAfter(2500*ms, "n2 disk")
		m.conditions["n2"] = condition{}
		m.elect("n3")
		m.wantDuring(Convalescence-time.Second, "n2 disk")
		m.wantAfter(3*time.Second, "")
	})
}

func TestSickNodeReturnsIfNobodyElseServes(t *testing.T) {
	runModel(t, 3, func(m *model) {
		m.conditions["n2"] = condition{flush: time.Second}
		m.wantAfter(3*time.Second, "n2 disk")
		m.down["n3"] = true
		m.run(5 * time.Second)
		m.monitors["n2"].Record("n1", Report{Serving: false}, 0) // it has been drained
		if v := m.monitors["n2"].Update(m.situation); v.Sick != "" {
			m.t.Errorf("the verdict is %+v", v)
		}
	})
}

func TestNodeThatHasCaughtUpServesAtOnce(t *testing.T) {
	catchUp := func(m *model) {
		m.conditions["n2"] = condition{backlog: 4 * time.Second}
		m.wantAfter(4*time.Second, "n2 backlog")
		m.conditions["n2"] = condition{}
		m.run(interval)
		m.wantDuring(10*time.Second, "")
	}
	runModel(t, 3, func(m *model) {
		m.start("n2")
		catchUp(m)

		m.setLink("n2", "n1", never)
		m.setLink("n2", "n3", never)
		m.conditions["n2"] = condition{backlog: never}
		m.run(10 * time.Second)
		clear(m.links)
		catchUp(m)
	})
}

// makeSlowLeader delays the answers of a leader to all followers.
func (m *model) makeSlowLeader(leader string) {
	for _, name := range m.names {
		if name != leader {
			m.conditions[name] = condition{network: time.Second}
			m.setLink(leader, name, time.Second)
		}
	}
}

func (m *model) heal() {
	clear(m.conditions)
	clear(m.links)
}

func TestFollowersBlameASlowLeaderAtMostOnceAMinute(t *testing.T) {
	runModel(t, 3, func(m *model) {
		m.makeSlowLeader("n1")
		m.wantAfter(3*time.Second, "n2 blames n1; n3 blames n1")
		m.elect("n1") // it has won again, so nothing has been gained
		m.wantAfter(4*time.Second, "n2 blames n1; n3 blames n1")

		m.heal()
		m.elect("n2")
		m.makeSlowLeader("n2")
		m.wantDuring(settleTime, "")
		m.wantAfter(2*time.Second, "n1 blames n2; n3 blames n2")
	})
}

func TestFollowersWithBadLinksBlameNobody(t *testing.T) {
	runModel(t, 5, func(m *model) {
		m.makeSlowLeader("n1")
		for _, a := range []string{"n2", "n3"} { // now each follower has a good link to only one other
			m.setLink(a, "n4", time.Second)
			m.setLink(a, "n5", time.Second)
		}
		m.wantDuring(time.Minute, "")
	})
}

func TestNewLeaderClearsASicknessThatTheOldOneMayHaveCaused(t *testing.T) {
	runModel(t, 3, func(m *model) {
		m.conditions["n2"] = condition{backlog: never}
		m.wantAfter(3*time.Second, "n2 backlog")
		m.heal()
		m.elect("n3")
		m.wantDuring(time.Minute, "")
	})
}

func TestSickWinnerHandsOverAtOnce(t *testing.T) {
	runModel(t, 3, func(m *model) {
		m.conditions["n1"] = condition{flush: time.Second}
		m.wantAfter(3*time.Second, "n1 disk; n1 yields to [n2 n3]")
		m.elect("n2")
		m.wantAfter(5*time.Second, "n1 disk")
		m.elect("n1")
		m.wantAfter(3*time.Second, "n1 disk; n1 yields to [n2 n3]")
	})
}

func TestLeaderYieldsToANodeThatReachesMore(t *testing.T) {
	runModel(t, 5, func(m *model) {
		m.down["n5"] = true
		m.wantDuring(time.Minute, "")
		m.setLink("n1", "n2", never)
		m.setLink("n2", "n3", never)
		m.wantDuring(bridgeAfter, "")
		m.wantAfter(5*time.Second, "n1 yields to [n4]")
	})
}

func TestElectionWaitsOnlyForDisksThatItNeeds(t *testing.T) {
	for size, want := range map[int]time.Duration{3: time.Second, 5: 0} {
		runModel(t, size, func(m *model) {
			m.monitors["n2"].Record("n3", Report{Flush: time.Second}, 0)
			if got := m.monitors["n2"].ElectionFlush(); got != want {
				m.t.Errorf("%d nodes: %v, want %v", size, got, want)
			}
		})
	}
}

func TestConvalescentDoesNotKeepASecondSickLeaderInPlace(t *testing.T) {
	runModel(t, 3, func(m *model) {
		m.conditions["n1"] = condition{flush: time.Second}
		m.wantAfter(3*time.Second, "n1 disk; n1 yields to [n2 n3]")
		m.elect("n2")
		m.run(5 * time.Second)
		m.conditions["n2"] = condition{flush: time.Second}
		m.wantDuring(10*time.Second, "n1 disk") // no majority would be faster without n2
		m.conditions["n1"] = condition{}
		m.wantAfter(7*time.Second, "n1 disk; n2 disk; n2 yields to [n3]")
	})
}

// If all links lose packets, each node has good and bad seconds.
func TestNodesThatTakeTurnsAtBeingLateAreNotSick(t *testing.T) {
	runModel(t, 3, func(m *model) {
		for _, name := range m.names {
			m.conditions[name] = condition{network: 200 * ms, backlog: 100 * ms}
			m.setLink("n2", "n3", 200*ms)
		}
		m.wantDuring(3*time.Second, "")
		for turn := range 12 {
			clear(m.conditions)
			m.conditions[m.names[turn%3]] = condition{backlog: 300 * ms}
			m.wantDuring(7*time.Second, "")
		}
	})
}

func TestIdleDiskIsNoEvidence(t *testing.T) {
	runModel(t, 3, func(m *model) {
		m.situation.Flush = time.Second // the last one, on all nodes
		m.conditions["n1"] = condition{flush: time.Second}
		m.wantDuring(time.Minute, "")
	})
}
