package sim

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/node"
)

// Outcome is the result of one simulation or of several.
type Outcome struct {
	Runs       int
	Virtual    time.Duration  // total virtual time
	Clusters   map[string]int // simulations, by topology and number of nodes
	Faults     map[string]int // injected faults, by kind
	Messages   map[string]int // network messages, by fate
	Images     map[string]int // copies of the data of killed nodes, by how they were made
	Operations int            // operations checked for linearizability
	Probes     int            // reads checked for staleness
	Parts      int            // number of parts into which the histories were split
	Largest    int            // operations in the largest part
	Files      int            // files of acknowledged messages; each was read from every node
	Delivery   check.Verdict
	Compared   check.Compared
	Violations []string

	findings []check.Finding
}

// checkLimit is how long the check of one part of a history may take.
const checkLimit = 20 * time.Second

// Judge returns the result. It is called after Run.
func (s *Simulation) Judge() Outcome {
	o := Outcome{
		Runs: 1, Virtual: s.took, Faults: s.done, Operations: s.history.Len(),
		Clusters: map[string]int{fmt.Sprintf("%s/%d", s.topology.Name, s.nodes): 1},
		Delivery: s.log.Verdict(), Violations: slices.Clone(s.problems),
	}
	if s.net != nil {
		o.Messages, o.Images = s.net.Stats(), s.cluster.copies.tries
		o.Files, o.Probes = s.load.files.Len(), s.load.probes.reads
	}
	o.Violations = append(o.Violations, s.compareLogs()...)
	o.Compared = s.replicas.Compared()
	o.Violations = append(o.Violations, s.replicas.Problems()...)
	if !o.Delivery.OK() {
		o.Violations = append(o.Violations, "delivery: "+o.Delivery.String())
		o.Violations = append(o.Violations, s.log.Problems()...)
	}
	if strings.Contains(s.trace.b.String(), "old copy of its data") { // see TestOldCopy
		o.Violations = append(o.Violations, "a node is said to run with an old copy of its data, but none does")
	}
	if o.Delivery.Acknowledged == 0 && !s.churn {
		o.Violations = append(o.Violations, "nothing was acknowledged, so this simulation proves nothing")
	}
	j := s.history.Check(checkLimit)
	o.Parts, o.Largest, o.findings = j.Parts, j.Largest, j.Findings
	for _, f := range j.Findings {
		o.Violations = append(o.Violations, f.String())
	}
	return o
}

// compareLogs compares the logs that the nodes have left.
func (s *Simulation) compareLogs() (problems []string) {
	if s.cluster == nil {
		return nil
	}
	for _, name := range s.cluster.names {
		m := s.cluster.hosts[name]
		if m == nil || m.node != nil {
			continue
		}
		err := node.ReadLog(m.dir, func(l node.LogEntry) {
			s.replicas.Entry(name, l.Index, l.Term, l.Sum, l.Index <= s.applied)
		})
		if err != nil {
			problems = append(problems, fmt.Sprintf("reading the log of %s: %v", name, err))
		}
	}
	return problems
}

// Add adds the results of other simulations.
func (o *Outcome) Add(p Outcome) {
	o.Runs += p.Runs
	o.Virtual += p.Virtual
	o.Faults, o.Messages, o.Images = plus(o.Faults, p.Faults), plus(o.Messages, p.Messages), plus(o.Images, p.Images)
	o.Clusters = plus(o.Clusters, p.Clusters)
	o.Operations += p.Operations
	o.Probes += p.Probes
	o.Parts += p.Parts
	o.Files += p.Files
	o.Largest = max(o.Largest, p.Largest)
	o.Compared.Terms += p.Compared.Terms
	o.Compared.States += p.Compared.States
	o.Compared.Entries += p.Compared.Entries
	o.Delivery.Sent += p.Delivery.Sent
	o.Delivery.Acknowledged += p.Delivery.Acknowledged
	o.Delivery.Delivered += p.Delivery.Delivered
	o.Delivery.Lost += p.Delivery.Lost
	o.Delivery.Duplicated += p.Delivery.Duplicated
	o.Delivery.Reordered += p.Delivery.Reordered
	o.Delivery.Phantom += p.Delivery.Phantom
	o.Violations = append(o.Violations, p.Violations...)
}

func plus(a, b map[string]int) map[string]int {
	sum := maps.Clone(a)
	if sum == nil {
		sum = make(map[string]int)
	}
	for k, v := range b {
		sum[k] += v
	}
	return sum
}

func (o Outcome) String() string {
	var b strings.Builder
	faults := 0
	for _, n := range o.Faults {
		faults += n
	}
	fmt.Fprintf(&b, "%d simulations, %v of virtual time, %d terms, %d faults, %d violations\n",
		o.Runs, o.Virtual.Round(time.Second), o.Compared.Terms, faults, len(o.Violations))
	fmt.Fprintf(&b, "topology/nodes: %s\n", counts(o.Clusters))
	if o.Operations > 0 { // a churn simulation has no clients
		fmt.Fprintf(&b, "linearizability: %d operations checked in %d parts, the largest of %d\n", o.Operations, o.Parts, o.Largest)
		fmt.Fprintf(&b, "probes: %d reads checked for staleness\n", o.Probes)
		fmt.Fprintf(&b, "mail: %v\n", o.Delivery)
		fmt.Fprintf(&b, "files: %d acknowledged, and read from every node\n", o.Files)
	}
	fmt.Fprintf(&b, "compared: states at %d log indexes, %d log entries\n", o.Compared.States, o.Compared.Entries)
	fmt.Fprintf(&b, "faults: %s\n", counts(o.Faults))
	fmt.Fprintf(&b, "messages between hosts: %s\n", counts(o.Messages))
	fmt.Fprintf(&b, "copies of nodes' data: %s\n", counts(o.Images))
	return b.String()
}

func counts(m map[string]int) string {
	var all []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		all = append(all, fmt.Sprintf("%s %d", k, m[k]))
	}
	return strings.Join(all, ", ")
}

// Keep writes everything about a simulation into a directory: the violations, the log and the
// history.
func (s *Simulation) Keep(o Outcome, dir, command string) error {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: %d nodes, %v, %v\nrepeat it with: %s\n\n", s.Seed, s.nodes, s.topology, s.length, command)
	for _, f := range s.Faults() {
		fmt.Fprintln(&b, f)
	}
	fmt.Fprintf(&b, "\n%v\n%s\n", o, strings.Join(o.Violations, "\n"))
	errs := []error{
		os.WriteFile(filepath.Join(dir, "violations.txt"), []byte(b.String()), 0o600),
		os.WriteFile(filepath.Join(dir, "trace.txt"), s.trace.b.Bytes(), 0o600),
		os.WriteFile(filepath.Join(dir, "history.txt"), []byte(strings.Join(s.history.Lines(), "\n")+"\n"), 0o600),
	}
	for i, f := range o.findings {
		page, err := os.Create(filepath.Join(dir, fmt.Sprintf("history-%d.html", i+1)))
		if err != nil {
			errs = append(errs, err)
			continue
		}
		errs = append(errs, f.Draw(page), page.Close())
	}
	return errors.Join(errs...)
}
