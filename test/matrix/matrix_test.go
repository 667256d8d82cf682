package matrix

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/internal/wait"
)

// The flags of TestMatrix. make matrix sets them.
var (
	scenarioFlag = flag.String("scenario", "", "comma-separated scenarios to run, in which * matches anything; all: every one; list: only print them; empty: the quick sample")
	runsFlag     = flag.Int("runs", 1, "how often each scenario runs")
	seedFlag     = flag.Uint64("seed", 0, "seed of a scenario's first run, the others follow; 0: a random one, but 1 in the quick sample")
	keepFlag     = flag.String("keep", "", "directory for the data and logs of failed runs; empty: the temporary directory")
	attackFlag   = flag.String("attack", "", "run only this attack of scenario attackers, such as deaf-history, all or protocols; empty: each")
)

// A scenario is one kind of fault, injected into a cluster of real processes.
type scenario struct {
	name   string
	fault  string // describes the fault, for SCENARIO=list and for reports
	expect string // what must hold in addition to the invariants that checkInvariants checks
	needs  []requirement
	sample bool // belongs to the quick sample that go test runs
	run    func(*env)

	command string // runs the scenario, if make matrix does not
}

// repeatCommand returns the command that runs the scenario again with a seed.
func (r scenario) repeatCommand(seed uint64) string {
	return fmt.Sprintf("%s SEED=%d", cmp.Or(r.command, "make matrix SCENARIO="+r.name), seed)
}

// allScenarios returns every scenario of the matrix.
func allScenarios() []scenario {
	return slices.Concat(
		processScenarios(), powerScenarios(), diskScenarios(), damageScenarios(), restoreScenarios(), fileScenarios(),
		networkScenarios(), proxyScenarios(), resourceScenarios(), clockScenarios(), attackerScenarios(), ircScenarios(),
		sickScenarios(), farScenarios(), aloneScenarios(), upgradeScenarios(), yearScenarios(), composeScenarios(),
	)
}

// isQuickSample reports whether only the quick sample runs, as a part of go test.
func isQuickSample() bool { return *scenarioFlag == "" }

// repetitions returns how often a scenario repeats its fault: n times, but once in the quick sample.
func repetitions(n int) int {
	if isQuickSample() {
		return 1
	}
	return n
}

// A requirement is something that a scenario needs and not every machine has, such as root.
type requirement struct {
	what       string
	whyMissing func() string // returns why this machine lacks it, or "" if it has it
}

var (
	needRoot = requirement{"root", func() string {
		if os.Geteuid() != 0 {
			return "this is not root"
		}
		return ""
	}}
	needFUSE = requirement{"FUSE", func() string {
		f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
		if err != nil {
			return err.Error()
		}
		f.Close()
		return ""
	}}
)

// needBinary requires that an executable is in the PATH.
func needBinary(name string) requirement {
	return requirement{name, func() string {
		if _, err := exec.LookPath(name); err != nil {
			return err.Error()
		}
		return ""
	}}
}

func TestMatrix(t *testing.T) {
	if *scenarioFlag == "list" {
		for _, r := range allScenarios() {
			fmt.Printf("%s: %s\n\tpasses if: %s\n", r.name, r.fault, cmp.Or(r.expect, "no invariant is violated"))
		}
		return
	}
	scenarios, say := chosenScenarios(t), t.Logf
	if isQuickSample() {
		// Other tests share the machine, so the time limits would mean nothing.
		commitsWithin, healsWithin = wait.Timeout, wait.Timeout
		t.Parallel()
	} else {
		say = func(format string, args ...any) { fmt.Printf(format+"\n", args...) }
	}
	sum := newSummary()
	t.Cleanup(func() { say("%v", sum) }) // runs after all scenarios, also parallel ones
	for _, r := range scenarios {
		seed := *seedFlag
		if seed == 0 && isQuickSample() {
			seed = 1 // so that a failure points to the change under test; make matrix searches with random seeds
		} else if seed == 0 {
			seed = 1 + rand.Uint64N(1<<40)
		}
		for i := range uint64(*runsFlag) {
			t.Run(fmt.Sprintf("%s/seed=%d", r.name, seed+i), func(t *testing.T) {
				if isQuickSample() {
					t.Parallel()
				}
				if why := r.whySkipped(); why != "" {
					sum.skip(r.name, why)
					say("%-24s NOT RUN: %s", r.name, why)
					t.Skip(why)
				}
				began, result := time.Now(), ""
				t.Cleanup(func() { // runs after all checks, also after t.Fatal
					if t.Failed() {
						result = "FAILED; the reason follows at the end"
					}
					say("%-24s seed %-14d %4v  %s", r.name, seed+i, time.Since(began).Round(time.Second), result)
				})
				o := runScenario(t, r, seed+i)
				sum.add(r.name, o)
				result = o.String()
			})
		}
	}
}

// whySkipped returns why the scenario cannot run on this machine, or "" if it can.
func (r scenario) whySkipped() string {
	var all []string
	for _, n := range r.needs {
		if why := n.whyMissing(); why != "" {
			all = append(all, fmt.Sprintf("needs %s: %s", n.what, why))
		}
	}
	return strings.Join(all, "; ")
}

func chosenScenarios(t *testing.T) []scenario {
	scenarios := allScenarios()
	switch *scenarioFlag {
	case "":
		return slices.DeleteFunc(scenarios, func(r scenario) bool { return !r.sample })
	case "all":
		return scenarios
	}
	var chosen []scenario
	for pattern := range strings.SplitSeq(*scenarioFlag, ",") {
		matching := slices.DeleteFunc(slices.Clone(scenarios), func(r scenario) bool {
			matches, _ := path.Match(pattern, r.name) // a malformed pattern matches nothing
			return !matches
		})
		if len(matching) == 0 {
			t.Fatalf("there is no scenario %q", pattern)
		}
		chosen = append(chosen, matching...)
	}
	return chosen
}

// runScenario runs a scenario once. If it fails, the nodes' data and logs are kept, with a report.
func runScenario(t *testing.T, r scenario, seed uint64) *outcome {
	if *keepFlag != "" {
		os.MkdirAll(*keepFlag, 0o755) // then MkdirTemp fails
	}
	dir, err := os.MkdirTemp(*keepFlag, fmt.Sprintf("parley-matrix-%s-seed-%d-", r.name, seed))
	if err != nil {
		t.Fatal(err)
	}
	e := newEnv(t, seed, dir)
	t.Cleanup(func() { // runs last, after all processes have exited
		if !t.Failed() {
			os.RemoveAll(dir)
			return
		}
		e.writeReport(r)
		t.Logf("everything is in %s\nrepeat it with: %s", dir, r.repeatCommand(seed))
	})
	t.Cleanup(e.close) // also after t.Fatal
	r.run(e)
	e.checkInvariants()
	return &e.outcome
}

// outcome has the statistics of a completed run.
type outcome struct {
	faults     map[string]int // number of injected faults, by kind
	delivery   check.Verdict
	operations int      // operations checked for linearizability
	parts      int      // parts into which their history was split for that check
	terms      int      // Raft terms in which a leader was seen
	compared   int      // log indexes at which the states of nodes were compared
	remarks    []string // measurements to print with the result
}

func (o *outcome) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d faults, %d acknowledged", sumOf(o.faults), o.delivery.Acknowledged)
	if o.operations > 0 {
		fmt.Fprintf(&b, ", %d operations", o.operations)
	}
	for _, x := range o.remarks {
		fmt.Fprintf(&b, ", %s", x)
	}
	return b.String()
}

// summary adds up the outcomes of all runs.
type summary struct {
	mu        sync.Mutex
	scenarios map[string]int    // number of completed runs, by scenario
	skipped   map[string]string // why a scenario did not run, by scenario
	runs      int
	outcome
}

func newSummary() *summary {
	return &summary{scenarios: make(map[string]int), skipped: make(map[string]string), outcome: outcome{faults: make(map[string]int)}}
}

func (s *summary) skip(name, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.skipped[name] = why
}

// add records a completed run, whether it passed or not.
func (s *summary) add(name string, o *outcome) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scenarios[name]++
	s.runs++
	for k, n := range o.faults {
		s.faults[k] += n
	}
	s.delivery.Sent += o.delivery.Sent
	s.delivery.Acknowledged += o.delivery.Acknowledged
	s.delivery.Delivered += o.delivery.Delivered
	s.operations += o.operations
	s.parts += o.parts
	s.terms += o.terms
	s.compared += o.compared
}

func (s *summary) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var b strings.Builder
	fmt.Fprintf(&b, "%d scenarios, %d completed runs, %d faults, %d terms; mail: %d sent, %d acknowledged and checked, %d delivered\n",
		len(s.scenarios), s.runs, sumOf(s.faults), s.terms, s.delivery.Sent, s.delivery.Acknowledged, s.delivery.Delivered)
	fmt.Fprintf(&b, "%d operations checked for linearizability in %d parts; states compared at %d log indexes\nfaults:",
		s.operations, s.parts, s.compared)
	for _, k := range slices.Sorted(maps.Keys(s.faults)) {
		fmt.Fprintf(&b, " %s %d,", k, s.faults[k])
	}
	text := strings.TrimSuffix(b.String(), ",")
	for _, name := range slices.Sorted(maps.Keys(s.skipped)) {
		text += fmt.Sprintf("\nNOT RUN: %s: %s", name, s.skipped[name])
	}
	return text
}

func sumOf(m map[string]int) (n int) {
	for _, v := range m {
		n += v
	}
	return n
}
