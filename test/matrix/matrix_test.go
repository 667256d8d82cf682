package matrix

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/parley-chat/parley/internal/lab/check"
	"github.com/parley-chat/parley/internal/lab/wait"
)

// The matrix is a table of what can happen to a cluster of real processes. Each
// row is an episode: a cluster under load, something that happens to it, and the
// question whether it has kept its promises. make matrix runs all rows, go test
// a few quick ones.
var (
	scenarioFlag = flag.String("scenario", "", "comma-separated scenarios to run; all: every one; list: only print them; empty: the quick sample")
	runsFlag     = flag.Int("runs", 1, "how often each scenario runs")
	seedFlag     = flag.Uint64("seed", 0, "seed of a scenario's first run, the others follow; 0: a random one")
	keepFlag     = flag.String("keep", "", "directory for what failed; empty: the system's for temporary files")
	attackFlag   = flag.String("attack", "", "the only attack of scenario attackers, such as deaf-history, all or protocols; empty: each")
)

// A row is one kind of misfortune.
type scenario struct {
	name   string
	fault  string // what happens, in words
	expect string // what must be true beyond what must be always, see the documentation
	needs  []requirement
	sample bool // is quick, and part of go test
	run    func(*env)
}

// allScenarios are all rows.
func allScenarios() []scenario {
	return slices.Concat(processScenarios(), powerScenarios(), diskScenarios(), damageScenarios(), restoreScenarios(), fileScenarios(), networkScenarios(), proxyScenarios(), resourceScenarios(), clockScenarios(), attackerScenarios(), ircScenarios(), upgradeScenarios(), yearScenarios(), composeScenarios())
}

// isQuickSample reports whether only the quick sample runs, as a part of go test.
func isQuickSample() bool { return *scenarioFlag == "" }

// repetitions is how often something happens in a row: once in the quick sample.
func repetitions(n int) int {
	if isQuickSample() {
		return 1
	}
	return n
}

// A need is something that not every machine has.
type requirement struct {
	what       string
	whyMissing func() string // why it is missing here, "" if it is not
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

// needBinary is a program that must be installed.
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
			fmt.Printf("%s: %s\n\tpasses if: %s\n", r.name, r.fault, cmp.Or(r.expect, "no promise is broken"))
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
	t.Cleanup(func() { say("%v", sum) }) // when all scenarios have ended
	for _, r := range scenarios {
		seed := *seedFlag
		if seed == 0 {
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
				began := time.Now()
				o := runScenario(t, r, seed+i)
				sum.add(r.name, o)
				say("%-24s seed %-14d %4v  %v", r.name, seed+i, time.Since(began).Round(time.Second), o)
			})
		}
	}
}

// whySkipped is why a row cannot run here, "" if it can.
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
	for name := range strings.SplitSeq(*scenarioFlag, ",") {
		i := slices.IndexFunc(scenarios, func(r scenario) bool { return r.name == name })
		if i < 0 {
			t.Fatalf("there is no scenario %q", name)
		}
		chosen = append(chosen, scenarios[i])
	}
	return chosen
}

// runScenario runs a row once. What is of use after a failure is kept.
func runScenario(t *testing.T, r scenario, seed uint64) *outcome {
	if *keepFlag != "" {
		os.MkdirAll(*keepFlag, 0o755) //nolint:errcheck // then MkdirTemp fails
	}
	dir, err := os.MkdirTemp(*keepFlag, fmt.Sprintf("parley-matrix-%s-seed-%d-", r.name, seed))
	if err != nil {
		t.Fatal(err)
	}
	e := newEnv(t, seed, dir)
	t.Cleanup(func() { // comes last, when all processes have ended
		if !t.Failed() {
			os.RemoveAll(dir)
			return
		}
		e.writeReport(r)
		t.Logf("everything is in %s\nrepeat it with: make matrix SCENARIO=%s SEED=%d", dir, r.name, seed)
	})
	t.Cleanup(e.close) // also when the name has given up
	r.run(e)
	e.checkInvariants()
	return &e.outcome
}

// outcome is what is to be said about an episode that has come to its end.
type outcome struct {
	faults     map[string]int // that happened, by kind
	delivery   check.Verdict
	operations int // judged for linearizability
	parts      int // into which their history was cut
	terms      int // that had a leader
	compared   int // places in the log at which states were compared
	remarks    []string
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

// summary sums up.
type summary struct {
	mu        sync.Mutex
	scenarios map[string]int // episodes that passed
	skipped   map[string]string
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

// add is called for episodes that came to their end, whether they passed or not.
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
	fmt.Fprintf(&b, "%d operations judged for linearizability in %d parts; states compared at %d places in the log\nfaults:", s.operations, s.parts, s.compared)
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
