package matrix

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	loadgen "github.com/parley-chat/parley/cmd/parley/bench/load"
	"github.com/parley-chat/parley/cmd/parley/chaos"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/trust"
	"github.com/parley-chat/parley/test/internal/harness"
)

// yearScenarios returns the scenarios for a cluster that runs for years.
func yearScenarios() []scenario {
	return []scenario{
		{
			name: "year",
			fault: "all that an operator does in a year, with 400 messages per second: nodes are upgraded from an " +
				"earlier commit, join with tokens, restart with a new join secret, lead, are stolen and replaced; a " +
				"user leaves and is erased; a machine is rolled back; a full and an incremental backup, a lost " +
				"majority with `recover`, a restore",
			expect: "no client gets an error, except without a majority; the longest pause of each step is printed",
			needs:  []requirement{needGo, needEarlier},
			run:    yearOfWork,
		},
		{
			name:   "full-load",
			fault:  "as many messages as possible for a minute (ten with LONG=1)",
			expect: "no election; `raft.db` has at most 512 MB, and with LONG=1 it does not grow in the second half",
			run:    fullLoad,
		},
	}
}

// earlierCommit returns the commit whose binary must be able to share a cluster with the current one.
func earlierCommit() (string, error) {
	b, err := os.ReadFile("../testdata/earlier-commit")
	return strings.TrimSpace(string(b)), err
}

var needEarlier = requirement{"the commit in testdata/earlier-commit", func() string {
	commit, err := earlierCommit()
	if err != nil {
		return err.Error()
	}
	if out, err := exec.Command("git", "cat-file", "-e", commit+"^{commit}").CombinedOutput(); err != nil {
		return fmt.Sprintf("%v: %s; if this clone is shallow, run 'git fetch --depth 1 origin %s'", err, strings.TrimSpace(string(out)), commit)
	}
	return ""
}}

// buildEarlierBinary builds the binary of earlierCommit.
var buildEarlierBinary = sync.OnceValues(func() (string, error) {
	commit, err := earlierCommit()
	if err != nil {
		return "", err
	}
	return harness.BuildCommit(commit)
})

func yearOfWork(e *env) {
	earlier, err := buildEarlierBinary()
	if err != nil {
		e.Fatal(err)
	}
	binaries, members := nodeBinaries{"n1": earlier, "n2": earlier, "n3": earlier}, 3
	secret := "the secret of the first months"
	e.start(setup{nodes: 5, startNodes: members, rate: 400, linearizability: true, configure: func(cfg *local.Config) {
		cfg.Wrap = func(node string, argv []string) []string {
			i := slices.Index(argv, "--members") + 1
			argv[i] = strings.Join(strings.Split(argv[i], ",")[:members], ",")
			// Flags that are given to Start come later, and so override this one.
			return binaries.wrap(node, slices.Insert(argv, i+1, "--join-secret", secret))
		}
	}})
	e.load.Strict.Store(true)
	diary := harness.NewClientWith(e.T, client.Config{Servers: e.Servers()})
	harness.MustDo(e.T, diary.Session(), parley.CreateUser{Name: "diary"})
	var acts []string
	act := func(name string, do func()) {
		e.Helper()
		e.fault(name, "")
		harness.MustDo(e.T, diary.Session(), parley.Send{To: "diary", Body: name})
		acts = append(acts, name)
		e.remarks = append(e.remarks, fmt.Sprintf("%s %v", name, e.longestGap(do).Round(time.Millisecond)))
	}
	nodes := slices.Clone(e.Nodes()) // the current members
	follower := func() *local.Node { return nodes[(slices.Index(nodes, e.leader())+1)%len(nodes)] }

	act("upgrade", func() {
		for _, binary := range []string{harness.Binary, earlier, harness.Binary} {
			for _, n := range nodes[:3] {
				binaries[n.Name] = binary
				e.restart(n)
			}
		}
	})
	members = 5
	act("join", func() {
		for _, n := range nodes[3:] {
			if err := harness.JoinWithToken(e.T, n, harness.AddToken(e.T, nodes[0], n.Name)); err != nil {
				e.Fatal(err)
			}
			e.startNode(n)
			e.awaitVote(n)
		}
	})
	oldSecret := secret
	secret = "the secret of the later months"
	act("restart", func() { e.restart(nodes...) })
	act("transfer", func() {
		for range 10 {
			harness.MustAdmin(e.T, e.leader(), "admin", "transfer", e.follower().Name)
		}
	})
	act("stolen", func() {
		for range 2 { // the second one has become the leader by the removal of the first
			n := e.leader()
			nodes = slices.DeleteFunc(nodes, func(other *local.Node) bool { return other == n })
			harness.MustAdmin(e.T, nodes[0], "member", "remove", n.Name)
			e.wantLockedOut(n, oldSecret)
		}
	})
	const written, private = 400, "what carl has written" // with all copies, enough for an erasure of several steps
	act("leave", func() {
		harness.MustDo(e.T, diary.Session(), parley.CreateUser{Name: "carl"})
		harness.MustDo(e.T, diary.Session(), parley.CreateUser{Name: "friend"})
		for range written {
			harness.MustDo(e.T, diary.Session(), parley.Send{From: "carl", To: "friend", Body: private})
		}
		harness.MustAdmin(e.T, nodes[0], "admin", "disable", "carl")
		r, err := diary.Session().Do(e.Context(), parley.Send{From: "carl", To: "diary", Body: "forged"})
		if err != nil || r.Code != parley.CodeUnauthenticated {
			e.Errorf("a disabled user sends: %+v, %v", r, err)
		}
	})
	backup := filepath.Join(e.dir, "backup")
	act("backup", func() { harness.MustAdmin(e.T, nodes[0], "admin", "backup", "--dir", backup) })
	act("erasure", func() {
		if out := harness.MustAdmin(e.T, follower(), "admin", "erase", "carl"); !strings.Contains(out, fmt.Sprintf(": %d,", written)) {
			e.Errorf("carl has written %d messages: %s", written, out)
		}
		for _, n := range nodes {
			if strings.Contains(harness.MustAdmin(e.T, n, "admin", "backup", "-"), private) {
				e.Errorf("%s still has carl's texts", n.Name)
			}
		}
	})
	act("old copy", func() { e.rollBackNode(follower()) })
	act("replace", func() {
		e.stopAndWipe(nodes[0])
		e.join(nodes[0])
	})
	act("restart again", func() { e.restart(nodes...) })
	act("incremental backup", func() { harness.MustAdmin(e.T, nodes[1], "admin", "backup", "--dir", backup) })
	saved := len(acts)

	// The leader has all acknowledged messages, so none may be lost.
	e.load.Strict.Store(false)
	act("lost majority", func() {
		last := e.leader()
		rest := slices.DeleteFunc(slices.Clone(nodes), func(n *local.Node) bool { return n == last })
		for _, n := range rest {
			n.Kill()
		}
		e.stopAndWipe(rest...)
		e.startNewGeneration(last, "recover")
		e.join(rest...)
	})
	e.load.Strict.Store(true)
	if got := harness.ReadInbox(e.T, diary, "diary"); !slices.Equal(got, acts) {
		e.Errorf("after the recovery, the diary has %q, want %q", got, acts)
	}

	before := e.load.Finish()
	e.history.finish()
	e.fault("restore", "")
	began := time.Now()
	if err := e.Stop(e.Context()); err != nil {
		e.Error(err)
	}
	e.startNewGeneration(nodes[0], "restore", backup)
	e.load = harness.StartLoad(e.T, e.load.Client, "restored-", 4, 4, 400)
	e.load.AwaitAcks(1)
	e.remarks = append(e.remarks, fmt.Sprintf("restore %v", time.Since(began).Round(time.Millisecond)),
		fmt.Sprintf("%d acknowledged before it", before.Acknowledged))
	e.load.Strict.Store(true)
	for _, n := range harness.OtherNodes(e.Cluster, nodes[0]) {
		e.stopAndWipe(n)
		e.join(n)
	}
	if got := harness.ReadInbox(e.T, diary, "diary"); !slices.Equal(got, acts[:saved]) {
		e.Errorf("after the restore, the diary has %q, want %q", got, acts[:saved])
	}
	if slices.Contains(harness.ReadInbox(e.T, diary, "friend"), private) {
		e.Error("the restore has brought back what was erased")
	}
	e.healed()
}

// rollBackNode rolls a follower's data back to an earlier copy. The leader's status must report it.
func (e *env) rollBackNode(n *local.Node) {
	e.Helper()
	run := func() {
		e.startNode(n)
		harness.Eventually(e.T, func() error { return n.Ready(e.Context()) })
	}
	putBack := harness.SaveDataDir(e.T, n)
	e.load.AwaitAcks(100)
	run()
	putBack()
	run()
	harness.Eventually(e.T, func() error {
		if _, _, warnings := harness.RunAdmin(e.T, e.leader(), "admin", "status"); !strings.Contains(warnings, n.Name+" runs with an old copy") {
			return fmt.Errorf("status does not name %s: %q", n.Name, warnings)
		}
		return nil
	})
}

// restart restarts one node after the other, as docs/operations.md says.
func (e *env) restart(nodes ...*local.Node) {
	e.Helper()
	for _, n := range nodes {
		harness.MustAdmin(e.T, n, "admin", "drain")
		if err := n.Stop(e.Context()); err != nil {
			e.Error(err)
		}
		e.startNode(n)
		if status, out, errs := harness.RunParley(e.T, "health", "--wait", "60s", "--ops-listen", n.Ops); status != 0 {
			e.Fatalf("%s after a restart: %s%s", n.Name, out, errs)
		}
	}
}

// stopAndWipe stops nodes and deletes their data.
func (e *env) stopAndWipe(nodes ...*local.Node) {
	e.Helper()
	for _, n := range nodes {
		if err := n.Stop(e.Context()); err != nil {
			e.Error(err)
		}
		if err := n.Wipe(); err != nil {
			e.Fatal(err)
		}
	}
}

// wantLockedOut checks that a removed node, which may have been stolen, gets back in neither with its key
// nor with a join secret that has been changed. It leaves the node stopped, and without data.
func (e *env) wantLockedOut(n *local.Node, oldSecret string) {
	e.Helper()
	n.Kill()
	e.startNode(n, "--join")
	harness.WaitRemoved(e.T, n)
	e.stopAndWipe(n)
	e.startNode(n, "--join", "--join-secret", oldSecret)
	harness.Eventually(e.T, func() error {
		log, err := os.ReadFile(n.Log)
		if err == nil && !strings.Contains(string(log), trust.ErrCredential.Error()) {
			err = fmt.Errorf("%s does not say that its join secret is refused", n.Name)
		}
		return err
	})
	e.stopAndWipe(n)
}

// join starts nodes without data, one after the other, and waits until they have a vote.
func (e *env) join(nodes ...*local.Node) {
	e.Helper()
	for _, n := range nodes {
		e.startNode(n, "--join")
		e.awaitVote(n)
	}
}

// awaitVote waits until a node that has just been started is a reachable voter.
func (e *env) awaitVote(n *local.Node) {
	e.Helper()
	harness.Eventually(e.T, func() error {
		ctx, cancel := context.WithTimeout(e.Context(), 2*time.Second)
		defer cancel()
		if err := n.Ready(ctx); err != nil { // until then, the status may show the node that it replaces
			return err
		}
		r, err := e.monitor.client.Get(ctx, parley.Status{})
		for _, m := range r.Nodes {
			if m.ID == n.Name && m.Reachable && (m.Role == parley.RoleFollower || m.Role == parley.RoleLeader) {
				return nil
			}
		}
		return fmt.Errorf("%s has no vote: %v, %v", n.Name, r.Nodes, err)
	})
}

// startNewGeneration stops n, runs parley recover or parley restore on its data, and starts it as the
// only node of the new cluster.
func (e *env) startNewGeneration(n *local.Node, command ...string) {
	e.Helper()
	if err := n.Stop(e.Context()); err != nil {
		e.Error(err)
	}
	if status, out, errs := harness.RunParley(e.T, append(command, "--data", n.Data, "--name", n.Name)...); status != 0 {
		e.Fatalf("parley %v: %s%s", command, out, errs)
	}
	e.stopMonitor() // terms begin at 1 again
	e.monitor = startMonitor(e.load.Client)
	e.startNode(n)
}

func fullLoad(e *env) {
	const maxLog = 512e6
	length := time.Minute
	if *harness.Long {
		length = 10 * time.Minute
	}
	e.start(setup{noLoad: true})
	e.fault("full load", "")
	half := make(map[string]int64) // sizes of the logs in the first half
	most := make(map[string]int64)
	report, err := chaos.Run(e.Context(), chaos.Config{
		Dial:   func() (loadgen.Client, error) { return client.New(client.Config{Servers: e.Servers()}) },
		Steady: true, Duration: length,
		Events: func(event chaos.Event) {
			if event.Kind == chaos.EventProblem {
				e.Error(event.Detail)
			}
			if event.Kind != chaos.EventProgress {
				return
			}
			for _, n := range e.Nodes() {
				info, err := os.Stat(filepath.Join(n.Data, "group-0", "raft.db"))
				if err != nil {
					e.Error(err)
					return
				}
				most[n.Name] = info.Size() // the file never shrinks
			}
			if event.At < length/2 {
				half = maps.Clone(most)
			}
		},
	})
	e.delivery = report.Verdict
	if err != nil || !report.OK() {
		e.Errorf("%v, %v: %q", err, report.Verdict, report.Problems)
	}
	for _, n := range e.Nodes() {
		e.remarks = append(e.remarks, fmt.Sprintf("raft.db of %s: %d MB, %d MB in the first half", n.Name, most[n.Name]/1e6, half[n.Name]/1e6))
		if most[n.Name] == 0 || most[n.Name] > maxLog || *harness.Long && most[n.Name] > half[n.Name] {
			e.Errorf("raft.db of %s has %d bytes, want at most %.0f; in the first half it had %d", n.Name, most[n.Name], maxLog, half[n.Name])
		}
	}
}
