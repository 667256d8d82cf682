package matrix

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// After the last fault, a cluster must commit again and converge within these limits. Only make
// matrix enforces them; the quick sample raises them to wait.Timeout.
var (
	commitsWithin = 10 * time.Second
	healsWithin   = 30 * time.Second
)

// env is the environment of one run of a scenario: its cluster, load, random source and trace.
// A scenario calls start, announces each fault with fault, injects it, repairs it, and returns.
// Then checkInvariants checks what must hold after any fault.
//
// Its methods are not safe for concurrent use, except note.
type env struct {
	*testing.T
	outcome
	seed uint64
	rng  *rand.Rand
	dir  string

	*local.Cluster                       // nil until start
	load           *harness.Load         // messages whose delivery is checked; nil if there is no load
	history        *historyLoad          // operations checked for linearizability; may be nil
	monitor        *leaderMonitor        // tracks the leader; nil if there is no load
	lastFault      time.Time             // when the last fault began or was repaired
	disks          map[*local.Node]*disk // the nodes' FUSE disks, with setup.faultyDisks

	mu              sync.Mutex
	trace           []string
	exitAllowed     map[string]bool // names of the nodes that may exit on their own
	allowedExits    []local.Exit    // exits of those nodes
	unexpectedExits []string        // exits of other nodes, as error messages
}

func newEnv(t *testing.T, seed uint64, dir string) *env {
	return &env{
		T: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), dir: dir, lastFault: time.Now(),
		outcome: outcome{faults: make(map[string]int)}, exitAllowed: make(map[string]bool),
	}
}

// setup configures the cluster and the load of a run.
type setup struct {
	nodes           int                  // size of the cluster; default 3
	startNodes      int                  // how many nodes are started; default all
	args            []string             // flags for every node; if set, the test binary runs the nodes
	noLoad          bool                 // start neither the load nor the leader monitor
	senders         int                  // default 4
	rate            int                  // messages per second; default unlimited, but 500 in the quick sample
	mailboxes       int                  // default 4
	linearizability bool                 // also run a historyLoad, and check its history
	clients         func() client.Config // configures the load's clients; default anonymous
	configure       func(*local.Config)  // changes the cluster's configuration
	prepare         func(*local.Cluster) // runs before the nodes first start
	faultyDisks     bool                 // put the data on FUSE disks that can fail and lose unsynced writes
	recordDisks     bool                 // record every change to those disks, for replay
}

// start starts a cluster, waits until it is ready, and puts load on it.
func (e *env) start(s setup) {
	e.Helper()
	args := s.args
	if isQuickSample() {
		setDefault(&s.rate, 500)
		args = append(harness.SlowElectionFlags(), args...)
	}
	cfg := local.Config{Binary: harness.Binary, Dir: e.dir, Nodes: s.nodes, Args: args, OnExit: e.recordExit}
	if s.configure != nil {
		s.configure(&cfg)
	}
	if len(s.args) > 0 {
		harness.SetNodeBinary(&cfg, os.Args[0])
	}
	c, err := local.New(cfg)
	if err != nil {
		e.Fatal(err)
	}
	e.Cluster = c
	if s.prepare != nil {
		s.prepare(c)
	}
	if s.faultyDisks {
		e.openDisks(s.recordDisks)
	}
	for _, n := range c.Nodes()[:cmp.Or(s.startNodes, len(c.Nodes()))] {
		e.startNode(n)
	}
	harness.WaitReady(e.T, c)
	if s.noLoad {
		return
	}
	clients := client.Config{Servers: c.Servers(), Dial: c.Dial}
	if s.clients != nil {
		clients = s.clients()
	}
	e.monitor = startMonitor(clients)
	senders, boxes := s.senders, s.mailboxes
	setDefault(&senders, 4)
	setDefault(&boxes, 4)
	e.load = harness.StartLoad(e.T, clients, "", senders, boxes, s.rate)
	if s.linearizability {
		e.history = startHistoryLoad(e.T, c, e.seed)
	}
	e.load.AwaitAcks(200)
}

// setDefault sets *v to d if *v is the zero value.
func setDefault[T comparable](v *T, d T) {
	var zero T
	if *v == zero {
		*v = d
	}
}

// fault counts a fault that is about to be injected, and adds it to the trace.
func (e *env) fault(kind, format string, args ...any) {
	e.faults[kind]++
	e.note("%s: %s", kind, fmt.Sprintf(format, args...))
	e.lastFault = time.Now()
}

// healed records that all faults are repaired. The time limits for recovery count from here.
func (e *env) healed() { e.lastFault = time.Now() }

// note adds a line to the trace in the report of a failed run.
func (e *env) note(format string, args ...any) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.trace = append(e.trace, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

// allowExit sets whether a node may exit on its own without failing the run.
func (e *env) allowExit(n *local.Node, may bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.exitAllowed[n.Name] = may
}

// recordExit is called whenever a node's process exits. It ignores exits that the test caused.
func (e *env) recordExit(x local.Exit) {
	if x.Wanted {
		return
	}
	e.note("%s exited on its own: %v: %s", x.Node.Name, x.Err, x.Node.LastLog())
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.exitAllowed[x.Node.Name] {
		e.allowedExits = append(e.allowedExits, x)
		return
	}
	e.unexpectedExits = append(e.unexpectedExits, fmt.Sprintf("%s exited on its own: %v: %s", x.Node.Name, x.Err, x.Node.LastLog()))
}

// awaitExit waits until a node has exited, and returns the last message of its log.
func (e *env) awaitExit(n *local.Node, within time.Duration) string {
	e.Helper()
	select {
	case <-n.Exited():
	case <-time.After(within):
		e.Fatalf("%s still runs after %v", n.Name, within)
	}
	return n.LastLog()
}

// leader waits for a leader.
func (e *env) leader() *local.Node {
	e.Helper()
	return harness.Leader(e.T, e.Cluster)
}

// follower returns a random node that does not lead.
func (e *env) follower() *local.Node {
	e.Helper()
	rest := harness.OtherNodes(e.Cluster, e.leader())
	return rest[e.rng.IntN(len(rest))]
}

// startNode starts a node.
func (e *env) startNode(n *local.Node, args ...string) {
	e.Helper()
	if err := n.Start(args...); err != nil {
		e.Fatal(err)
	}
}

// awaitReady waits until all nodes are ready.
func (e *env) awaitReady() {
	e.Helper()
	harness.WaitReady(e.T, e.Cluster)
}

// awaitCaughtUp waits until every node has applied the highest index that any node has applied now.
func (e *env) awaitCaughtUp(within time.Duration) {
	e.Helper()
	began, goal := time.Now(), uint64(0)
	for why := "no answer"; ; time.Sleep(50 * time.Millisecond) { // between polls
		ctx, cancel := context.WithTimeout(e.Context(), 2*time.Second)
		r, err := e.monitor.client.Get(ctx, parley.Status{})
		cancel()
		if err == nil && goal == 0 {
			for _, m := range r.Nodes {
				goal = max(goal, m.Applied)
			}
		}
		if err == nil {
			why = ""
			for _, m := range r.Nodes {
				if !m.Reachable || m.Applied < goal {
					why = fmt.Sprintf("%s is at %d, want %d", m.ID, m.Applied, goal)
				}
			}
		}
		switch {
		case goal > 0 && why == "":
			return
		case time.Since(began) > within:
			e.Fatalf("not caught up after %v: %s", within, why)
		}
	}
}

// randomDuration returns a duration from least to most, drawn from the run's seeded source.
func (e *env) randomDuration(least, most time.Duration) time.Duration {
	return least + time.Duration(e.rng.Int64N(int64(most-least)+1))
}

// awaitNewLeader waits until a node other than old leads and the load gets an acknowledgement. It
// returns that node.
func (e *env) awaitNewLeader(old *local.Node, within time.Duration) *local.Node {
	e.Helper()
	began := time.Now()
	acked := e.load.Acked.Load()
	for {
		if now := e.monitor.leader(); now != "" && now != old.Name && e.load.Acked.Load() > acked {
			return e.Node(now)
		}
		if time.Since(began) > within {
			e.Fatalf("%v after %s stopped leading nobody else leads and commits", within, old.Name)
		}
		time.Sleep(10 * time.Millisecond) // between polls
	}
}

// checkInvariants checks what must hold once the faults are over: commits resume, acknowledged
// messages are delivered once and in order, the nodes converge and leak no file descriptors, the
// history is linearizable, and the nodes shut down cleanly. Without a load, it checks only that no
// node has exited unexpectedly.
func (e *env) checkInvariants() {
	defer e.wantNoUnexpectedExits()
	if e.load == nil {
		return
	}
	if !e.load.AcksWithin(max(time.Until(e.lastFault.Add(commitsWithin)), time.Second)) {
		e.Errorf("nothing is acknowledged %v after the last fault", commitsWithin)
	}
	if e.history != nil {
		e.history.finish()
	}
	e.delivery = e.load.Finish()
	e.awaitConvergence()
	e.stopMonitor()
	e.checkDescriptors()
	if e.history != nil {
		j := e.history.history.Check(20 * time.Second)
		e.operations, e.parts = e.history.history.Len(), j.Parts
		for i, f := range j.Findings {
			e.Errorf("%v", f)
			if page, err := os.Create(filepath.Join(e.dir, fmt.Sprintf("history-%d.html", i+1))); err == nil {
				err = errors.Join(f.Draw(page), page.Close())
				if err != nil {
					e.Error(err)
				}
			}
		}
	}
	if err := e.Stop(context.Background()); err != nil {
		e.Errorf("graceful shutdown: %v", err)
	}
}

// stopMonitor stops the leader monitor, and fails the run if it saw two leaders in one term or two
// different states at one index.
func (e *env) stopMonitor() {
	e.monitor.stop()
	for _, p := range e.monitor.replicas.Problems() {
		e.Error(p)
	}
	compared := e.monitor.replicas.Compared()
	e.terms += compared.Terms
	e.compared += compared.States
}

// wantNoUnexpectedExits fails the run for each node that exited on its own without allowExit.
func (e *env) wantNoUnexpectedExits() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, d := range e.unexpectedExits {
		e.Error(d)
	}
}

// awaitConvergence waits until all nodes have applied the same index, and passes their digests to
// the monitor for comparison.
func (e *env) awaitConvergence() {
	deadline := e.lastFault.Add(healsWithin)
	if soon := time.Now().Add(healsWithin / 2); deadline.Before(soon) {
		deadline = soon // draining the mailboxes has used up time
	}
	for {
		why := e.describeDivergence()
		if why == "" {
			return
		}
		if time.Now().After(deadline) {
			e.Errorf("%v after the last fault: %s", time.Since(e.lastFault).Round(time.Second), why)
			return
		}
		time.Sleep(50 * time.Millisecond) // between polls
	}
}

// describeDivergence fetches each node's index and digest. It returns "" if all indexes are equal,
// and otherwise the first difference or error.
func (e *env) describeDivergence() string {
	type digest struct {
		Index  uint64
		Digest string
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	bodies, errs := make([]string, len(e.Nodes())), make([]error, len(e.Nodes()))
	var asking sync.WaitGroup
	for i, n := range e.Nodes() { // all at once, because throttled commands of attackers can still enter the log
		asking.Go(func() { bodies[i], errs[i] = n.Get(ctx, "/digest") })
	}
	asking.Wait()
	var first digest
	for i, n := range e.Nodes() {
		var d digest
		err := errs[i]
		if err == nil {
			err = json.Unmarshal([]byte(bodies[i]), &d)
		}
		if err != nil {
			return fmt.Sprintf("%s: %v", n.Name, err)
		}
		e.monitor.replicas.State(n.Name, d.Index, d.Digest)
		if i == 0 {
			first = d
		}
		if d.Index != first.Index {
			return fmt.Sprintf("%s is at %d, %s at %d", e.Nodes()[0].Name, first.Index, n.Name, d.Index)
		}
	}
	return ""
}

// maxDescriptors bounds the file descriptors that a node needs.
func (e *env) maxDescriptors() int {
	const (
		own     = 26 // for its files and listeners
		perPeer = 15 // for its connections to and from one other node
	)
	return own + perPeer*(len(e.Nodes())-1) + e.load.NumClients
}

// checkDescriptors fails the run if a node leaks file descriptors. It works only on Linux.
func (e *env) checkDescriptors() {
	if runtime.GOOS != "linux" {
		return
	}
	most := e.maxDescriptors()
	for _, n := range e.Nodes() {
		var open []os.DirEntry
		for range 100 {
			open, _ = os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.PID()))
			if len(open) <= most {
				break
			}
			time.Sleep(100 * time.Millisecond) // between polls
		}
		if len(open) > most || len(open) == 0 {
			e.Errorf("%s has %d open descriptors, want at most %d", n.Name, len(open), most)
		}
	}
}

// close stops the history load, the monitor and the nodes, and unmounts their disks.
func (e *env) close() {
	if e.history != nil {
		e.history.finish()
	}
	if e.monitor != nil {
		e.monitor.stop()
	}
	if e.Cluster != nil {
		e.closeDisks()
		e.Cluster.Close()
	}
}

// writeReport writes the trace, the verdict and the history of a failed run into the directory
// with the nodes' data and logs.
func (e *env) writeReport(r scenario) {
	e.mu.Lock()
	defer e.mu.Unlock()
	text := fmt.Sprintf("%s, seed %d: %s\nrepeat it with: %s\n\n%s\n",
		r.name, e.seed, r.fault, r.repeatCommand(e.seed), strings.Join(e.trace, "\n"))
	if e.load != nil {
		text += fmt.Sprintf("\n%v\n%s\n", e.load.Log.Verdict(), strings.Join(e.load.Log.Problems(), "\n"))
	}
	err := os.WriteFile(filepath.Join(e.dir, "report.txt"), []byte(text), 0o600)
	if e.history != nil {
		history := strings.Join(e.history.history.Lines(), "\n") + "\n"
		err = errors.Join(err, os.WriteFile(filepath.Join(e.dir, "history.txt"), []byte(history), 0o600))
	}
	if err != nil {
		e.Log(err)
	}
}

// leaderMonitor polls the cluster's status every 100 ms, and records the leader of each term.
type leaderMonitor struct {
	client   *client.Client
	replicas *check.Replicas
	cancel   context.CancelFunc
	done     chan struct{}

	mu         sync.Mutex
	leaderName string // "" if the last poll found no leader
	term       uint64 // that leader's term
	maxTerm    uint64 // the highest term that any node has reported
}

func startMonitor(cfg client.Config) *leaderMonitor {
	cfg.Any = true
	cl, err := client.New(cfg)
	if err != nil {
		panic(err) // a mistake in this file
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &leaderMonitor{client: cl, replicas: check.NewReplicas(), cancel: cancel, done: make(chan struct{})}
	go w.run(ctx)
	return w
}

func (w *leaderMonitor) run(ctx context.Context) {
	defer close(w.done)
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for ctx.Err() == nil {
		w.poll(ctx)
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// poll fetches the status once. A node does not read its role and its term atomically, so a leader
// is recorded for a term only if two polls in a row agree.
func (w *leaderMonitor) poll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	r, err := w.client.Get(ctx, parley.Status{})
	w.mu.Lock()
	defer w.mu.Unlock()
	was, term := w.leaderName, w.term
	w.leaderName, w.term = "", 0
	if err != nil {
		return
	}
	for _, m := range r.Nodes {
		w.maxTerm = max(w.maxTerm, m.Term)
		if m.Role != parley.RoleLeader || !m.Reachable {
			continue
		}
		if m.ID == was && m.Term == term {
			w.replicas.Leads(m.ID, m.Term)
		}
		w.leaderName, w.term = m.ID, m.Term
	}
}

func (w *leaderMonitor) leader() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.leaderName
}

// highestTerm returns the highest term that any node has reported.
func (w *leaderMonitor) highestTerm() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.maxTerm
}

func (w *leaderMonitor) stop() {
	w.cancel()
	<-w.done
	w.client.Close()
}
