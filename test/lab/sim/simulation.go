package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/parley-chat/parley/cmd/parley/chaos/check"
)

// Simulation is one cluster with the faults that happen to it.
type Simulation struct {
	Seed uint64
	Dir  string // for the nodes' data; must exist
	Only []int  // numbers of the faults that happen; nil: all

	churn    bool // the members change instead of clients sending; see churn.go
	nodes    int
	topology Topology
	trailing uint64 // log entries that are kept after a snapshot; 0: all
	length   time.Duration
	faults   []Fault

	flushes  *flushes
	net      *Net
	cluster  *Cluster
	load     *Load
	history  *check.History
	log      *check.Log
	replicas *check.Replicas
	trace    *trace
	took     time.Duration
	applied  uint64         // log index of the states at the end
	done     map[string]int // faults that happened, by kind
	problems []string
}

// How soon a cluster must work after the last fault.
const (
	startsWithin   = 30 * time.Second
	electsWithin   = rpcTimeout + 2*time.Second // commands are answered; the last cut may have lost all messages of a leader
	recoversWithin = 30 * time.Second           // no node lags, and all mail is read
	drains         = 30 * time.Second           // messages to dead processes time out; synctest panics if a goroutine is left
)

// farStretch is how much longer a simulation with long lines lasts, and each of its faults. Elections
// take longer there, and would otherwise seldom end before the next fault.
const farStretch = 3

// New returns a simulation. The seed decides what will happen. topology is the name of a topology,
// "far" for any with long lines, or "" to let the seed decide.
func New(seed uint64, dir, topology string) (*Simulation, error) {
	rng := rand.New(rand.NewPCG(seed, 0))
	s := &Simulation{Seed: seed, Dir: dir, nodes: 3}
	if rng.IntN(3) == 0 {
		s.nodes = 5
	}
	s.length = 3*time.Second + time.Duration(rng.Int64N(int64(9*time.Second)))
	s.faults = schedule(rng, faultKinds, s.length)
	if rng.IntN(2) == 0 {
		s.trailing = 20 + rng.Uint64N(200)
	}
	s.faults = append(s.faults, depositions(rng, s.length, len(s.faults)+1)...)
	if err := s.prepare(rng, topology); err != nil {
		return nil, err
	}
	if rng.IntN(4) == 0 {
		s.faults = append(s.faults, Fault{Number: len(s.faults) + 1, Kind: kindMissedChange, Seed: rng.Uint64()})
	}
	if rng.IntN(3) == 0 { // drawn last, so that the seeds of regressions keep their other faults
		s.faults = append(s.faults, compaction(rng, s.length, len(s.faults)+1))
	}
	return s, nil
}

// prepare chooses the topology, stretches the faults to it, and makes the checkers.
func (s *Simulation) prepare(rng *rand.Rand, topology string) (err error) {
	if s.topology, err = chooseTopology(rng, topology); err != nil {
		return err
	}
	if s.topology.isFar() {
		s.length *= farStretch
		for i := range s.faults {
			s.faults[i].At *= farStretch
			s.faults[i].For *= farStretch
		}
	}
	s.history, s.log, s.replicas = check.NewHistory(), check.NewLog(), check.NewReplicas()
	s.trace, s.done = &trace{}, make(map[string]int)
	s.flushes, _ = interceptFlushes() // nil on error: then no power is lost and no disk fails
	return nil
}

// Faults returns the faults that will happen.
func (s *Simulation) Faults() []Fault {
	return slices.DeleteFunc(slices.Clone(s.faults), func(f Fault) bool {
		return s.Only != nil && !slices.Contains(s.Only, f.Number)
	})
}

// splitFaults returns the changes of the members, and the faults that have a time.
func (s *Simulation) splitFaults() (changes, scheduled []Fault) {
	for _, f := range s.Faults() {
		if f.Kind == kindMissedChange {
			changes = append(changes, f)
		} else {
			scheduled = append(scheduled, f)
		}
	}
	return changes, scheduled
}

// Run runs the simulation. Call it in a synctest bubble; all its goroutines have exited when it
// returns. Call Judge afterwards, outside the bubble.
func (s *Simulation) Run() {
	logger := slog.New(slog.NewTextHandler(s.trace, &slog.HandlerOptions{Level: slog.LevelDebug}))
	s.cluster = NewCluster(s.Seed, s.Dir, s.nodes, s.topology, logger)
	s.cluster.flushes, s.cluster.trailing = s.flushes, s.trailing
	if !s.churn { // n1 may be alone there, and its tokens would expire at once
		s.cluster.wrongClockHost, s.cluster.upload = "n1", make(chan struct{}, 1)
	}
	s.cluster.replicas, s.net = s.replicas, s.cluster.net
	stop, stopWriting := context.WithCancel(context.Background())
	end, stopReading := context.WithCancel(context.Background())
	changes, scheduled := s.splitFaults()
	servers := s.cluster.names
	if len(changes) > 0 {
		servers = slices.Concat(servers, s.cluster.spares)
	}
	s.load = &Load{
		net: s.net, nodes: servers, seed: s.Seed, history: s.history, log: s.log,
		stop: stop, end: end, upload: s.cluster.upload, probes: probes{c: s.cluster},
	}
	defer func() {
		stopWriting()
		s.load.writers.Wait()
		stopReading()
		s.load.readers.Wait()
		s.cluster.Close()
		s.net.KillAll()
		time.Sleep(drains)
		s.problems = append(s.problems, s.cluster.Problems()...)
	}()
	start := time.Now()
	for _, name := range s.cluster.names {
		if err := s.cluster.Start(name); err != nil {
			s.problem("%s does not start: %v", name, err)
			return
		}
	}
	if !within(startsWithin, func() bool { return s.cluster.leader() != "" }) {
		s.problem("no leader within %v of the first start", startsWithin)
		return
	}
	in := &injector{c: s.cluster, busy: make(map[string]bool), done: s.done}
	in.note = func(format string, args ...any) { logger.Info("lab: " + fmt.Sprintf(format, args...)) }
	defer func() { s.took = time.Since(start) }()
	if s.churn {
		s.runChurn(in)
		return
	}
	if err := s.load.Run(); err != nil {
		s.problem("creating the mailboxes: %v", err)
		return
	}
	for _, f := range changes {
		in.note("fault %v", f)
		s.done[f.Kind]++
		if err := in.missChange(f); err != nil {
			s.problem("%v", err)
		}
	}
	s.injectFaults(in, in.inject, scheduled)
	s.awaitRecovery(stopWriting)
}

// injectFaults injects and repairs each fault at its scheduled time. In a churn simulation, a step that takes
// time postpones the later ones.
func (s *Simulation) injectFaults(in *injector, inject func(Fault) (repair func()), faults []Fault) {
	type event struct {
		at  time.Duration
		do  func()
		say string
	}
	began := time.Now()
	in.clients = s.net.Hosts(s.cluster.names)
	var events []event
	for _, f := range faults {
		events = append(events, event{f.At, func() {
			if repair := inject(f); repair != nil {
				s.done[f.Kind]++
				repair = sync.OnceFunc(repair)
				in.repairs = append(in.repairs, repair)
				events = append(events, event{f.At + f.For, repair, fmt.Sprintf("fault %v is over", f)})
			} else {
				in.note("it cannot happen now")
			}
		}, fmt.Sprintf("fault %v", f)})
	}
	for len(events) > 0 {
		slices.SortStableFunc(events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
		next := events[0]
		events = events[1:]
		time.Sleep(time.Until(began.Add(next.at)))
		in.note("%s", next.say)
		next.do()
		if s.churn {
			began = time.Now().Add(-next.at)
		}
	}
	if rest := time.Until(began.Add(s.length)); rest > 0 {
		time.Sleep(rest)
	}
	in.note("all faults are over")
}

// awaitRecovery waits until the cluster works again, and compares its nodes.
func (s *Simulation) awaitRecovery(stopWriting func()) {
	repaired := time.Now()
	before := s.log.Verdict().Acknowledged
	if !within(electsWithin, func() bool { return s.log.Verdict().Acknowledged > before }) {
		s.problem("no message is acknowledged within %v of the last fault's end", electsWithin)
	}
	stopWriting()
	s.load.writers.Wait()
	var last string
	healthy := func() bool {
		last = s.unhealthy()
		return last == ""
	}
	if !within(recoversWithin-min(time.Since(repaired), recoversWithin/2), healthy) {
		s.problem("still unhealthy %v after the last fault's end: %s", time.Since(repaired), last)
	}
	var err error
	hasAllFiles := func() bool {
		err = s.cluster.checkFiles(&s.load.files)
		return err == nil
	}
	if last == "" && !within(recoversWithin, hasAllFiles) {
		s.problem("%v", err)
	}
	if last == "" {
		hasNewSecrets := func(context.Context) error { return s.cluster.checkSecrets(s.cluster.names[0]) }
		if err := retry(recoversWithin, hasNewSecrets); err != nil {
			s.problem("%v", err)
		}
	}
	if err := s.load.Final(); err != nil {
		s.problem("%v", err)
	}
}

// unhealthy returns why the cluster is not healthy, or "".
func (s *Simulation) unhealthy() string {
	running := s.cluster.running()
	if len(running) != len(s.cluster.names) {
		return fmt.Sprintf("only %v run", running)
	}
	var first uint64
	for i, name := range running {
		index, _, err := s.cluster.compare(name)
		switch {
		case err != nil:
			return fmt.Sprintf("%s: %v", name, err)
		case i == 0:
			first = index
		case index != first:
			return fmt.Sprintf("%s is at %d, %s at %d", running[0], first, name, index)
		case time.Until(s.cluster.node(name).Now()).Abs() > time.Second:
			return fmt.Sprintf("for %s it is %v, not %v", name, s.cluster.node(name).Now(), time.Now())
		}
	}
	s.applied = first
	if n := s.log.Missing(); n > 0 {
		return fmt.Sprintf("%d acknowledged messages have not been seen", n)
	}
	if _, n := s.log.Rooms(); n > 0 {
		return fmt.Sprintf("members of the room have not seen %d acknowledged messages", n)
	}
	return ""
}

// within polls until ok returns true, and reports whether that happened in time.
func within(d time.Duration, ok func() bool) bool {
	for deadline := time.Now().Add(d); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		if ok() {
			return true
		}
	}
	return ok()
}

func (s *Simulation) problem(format string, args ...any) {
	s.problems = append(s.problems, fmt.Sprintf(format, args...))
}

// trace keeps the log of all nodes and of the simulation.
type trace struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (t *trace) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.b.Write(p)
}
