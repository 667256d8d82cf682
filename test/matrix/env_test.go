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

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/lab/check"
	"github.com/parley-chat/parley/internal/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// How soon a cluster must be well again when nothing is wrong any more. Only make matrix measures it.
var (
	commitsWithin = 10 * time.Second
	healsWithin   = 30 * time.Second
)

// env is one run of a row. A row starts the cluster and the load with start,
// lets something happen, says so with fault, makes it good, and returns. What a
// cluster must keep whatever happens is asked by judge after that.
//
// Its methods are for the row's goroutine only.
type env struct {
	*testing.T
	outcome
	seed uint64
	rng  *rand.Rand
	dir  string

	*local.Cluster                // nil: not started
	load           *harness.Load  // mail, for its delivery; nil: none, and little to judge
	history        *historyLoad   // a little of everything, for its history; nil: none
	monitor        *leaderMonitor // who leads
	lastFault      time.Time
	disks          map[*local.Node]*disk // of nodes that are on one that can fail

	mu              sync.Mutex
	trace           []string
	exitAllowed     map[string]bool // nodes that may end by themselves
	allowedExits    []local.Exit    // of those
	unexpectedExits []string        // of the others
}

func newEnv(t *testing.T, seed uint64, dir string) *env {
	return &env{
		T: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), dir: dir, lastFault: time.Now(),
		outcome: outcome{faults: make(map[string]int)}, exitAllowed: make(map[string]bool),
	}
}

// setup is what is particular about an episode's cluster and load.
type setup struct {
	nodes           int                  // 0: 3
	startNodes      int                  // so many of them start; 0: all
	args            []string             // of every node; see runNode
	senders         int                  // 0: 4
	rate            int                  // messages per second; 0: as many as possible, in the quick sample 500
	mailboxes       int                  // mailboxes; 0: 4
	linearizability bool                 // have the history checked too
	clients         func() client.Config // how they connect; nil: without a login
	configure       func(*local.Config)  // further changes
	prepare         func(*local.Cluster) // before its first start
	faultyDisks     bool                 // that can lose what was not synced
	recordDisks     bool                 // all that is done to them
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
	c, err := local.New(e.Context(), cfg)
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
	if s.senders < 0 {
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

func setDefault[T comparable](v *T, d T) {
	var zero T
	if *v == zero {
		*v = d
	}
}

// fault counts something that is about to happen, and notes it in the trace.
func (e *env) fault(kind, format string, args ...any) {
	e.faults[kind]++
	e.note("%s: %s", kind, fmt.Sprintf(format, args...))
	e.lastFault = time.Now()
}

// healed notes that nothing is wrong any more.
func (e *env) healed() { e.lastFault = time.Now() }

func (e *env) note(format string, args ...any) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.trace = append(e.trace, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

// allowExit says that a node's process may end by itself from now on, or not.
func (e *env) allowExit(n *local.Node, may bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.exitAllowed[n.Name] = may
}

// recordExit is told of the end of each process.
func (e *env) recordExit(x local.Exit) {
	if x.Wanted {
		return
	}
	e.note("%s ended by itself: %v: %s", x.Node.Name, x.Err, x.Node.LastLog())
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.exitAllowed[x.Node.Name] {
		e.allowedExits = append(e.allowedExits, x)
		return
	}
	e.unexpectedExits = append(e.unexpectedExits, fmt.Sprintf("%s ended by itself: %v: %s", x.Node.Name, x.Err, x.Node.LastLog()))
}

// awaitExit waits until a node that may end has done so, and returns what it said.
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
func (e *env) leader() *local.Node { e.Helper(); return harness.Leader(e.T, e.Cluster) }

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
func (e *env) awaitReady() { e.Helper(); harness.WaitReady(e.T, e.Cluster) }

// awaitCaughtUp waits until all members have come as far as the leader is now.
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

// randomDuration is a random time.
func (e *env) randomDuration(least, most time.Duration) time.Duration {
	return least + time.Duration(e.rng.Int64N(int64(most-least)+1))
}

// awaitNewLeader waits until another node than old leads and commits, and returns it.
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

// checkInvariants asks what must be true of every cluster to which nothing bad happens any
// more.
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
		e.Errorf("stopping in order: %v", err)
	}
}

// stopMonitor ends the watch and judges what it has seen.
func (e *env) stopMonitor() {
	e.monitor.stop()
	for _, p := range e.monitor.replicas.Problems() {
		e.Error(p)
	}
	compared := e.monitor.replicas.Compared()
	e.terms += compared.Terms
	e.compared += compared.States
}

// wantNoUnexpectedExits complains of nodes that have ended by themselves.
func (e *env) wantNoUnexpectedExits() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, d := range e.unexpectedExits {
		e.Error(d)
	}
}

// awaitConvergence waits until all nodes have the same state at the same place in the log.
func (e *env) awaitConvergence() {
	deadline := e.lastFault.Add(healsWithin)
	if soon := time.Now().Add(healsWithin / 2); deadline.Before(soon) {
		deadline = soon // the mail had to be read first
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

// maxDescriptors is more than a node needs to be a member and to serve the load:
// its files, its listeners, its connections with other members. The load's clients come on top.
const maxDescriptors = 56

// checkDescriptors wants the nodes to have closed what is not used any more.
func (e *env) checkDescriptors() {
	if runtime.GOOS != "linux" {
		return
	}
	most := maxDescriptors + e.load.NumClients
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

// close ends what still runs.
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

// writeReport writes down what explains a failure, beside the nodes' data and logs.
func (e *env) writeReport(r scenario) {
	e.mu.Lock()
	defer e.mu.Unlock()
	text := fmt.Sprintf("%s, seed %d: %s\nrepeat it with: make matrix SCENARIO=%s SEED=%d\n\n%s\n", r.name, e.seed, r.fault, r.name, e.seed, strings.Join(e.trace, "\n"))
	if e.load != nil {
		text += fmt.Sprintf("\n%v\n%s\n", e.load.Log.Verdict(), strings.Join(e.load.Log.Problems(), "\n"))
	}
	err := os.WriteFile(filepath.Join(e.dir, "report.txt"), []byte(text), 0o600)
	if e.history != nil {
		err = errors.Join(err, os.WriteFile(filepath.Join(e.dir, "history.txt"), []byte(strings.Join(e.history.history.Lines(), "\n")+"\n"), 0o600))
	}
	if err != nil {
		e.Log(err)
	}
}

// leaderMonitor asks the cluster all the time who leads.
type leaderMonitor struct {
	client   *client.Client
	replicas *check.Replicas
	cancel   context.CancelFunc
	done     chan struct{}

	mu         sync.Mutex
	leaderName string // who leads
	term       uint64
	maxTerm    uint64 // the highest term that a member has told of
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

// poll notes who says that it leads. A member's role and term are not of the same
// instant, so that only what it says twice counts.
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

// highestTerm is the highest term that a member has told of.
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
