package matrix

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/netns"
)

// farScenarios returns the scenarios for nodes that are far apart. The nodes have no flags for that.
func farScenarios() []scenario {
	scenarios := []scenario{
		{
			name: "far-kill",
			fault: "with round trips of 80, 150 and 230 ms, each node in turn is made the leader, and its connections " +
				"are reset; then the leader is killed twice, and cut off silently twice",
			expect: "each transfer succeeds and says so; a reset causes no election; another node commits within 10 s, " +
				"and stays the leader; a leader that is cut off answers nothing",
			run: farKill,
		},
		{
			name: "far-lossy",
			fault: "the same lines lose 1 % of the packets and have 20 Mbit/s; the farthest node misses 2 MB, then it " +
				"loses its data and joins again, and then it gets an upload of 5 MB",
			expect: "no election; the node catches up, and the upload succeeds, each within 3 minutes; " +
				"every node serves the file",
			run: farLossy,
		},
		{
			name:   "far-five",
			fault:  "five nodes are 30 to 230 ms apart; the leader and a follower are killed, and then two are cut off silently",
			expect: "another node commits within 10 s, and stays the leader; the nodes that are cut off answer nothing",
			run:    farFive,
		},
	}
	for i := range scenarios {
		scenarios[i].needs = []requirement{needLongLines}
	}
	return scenarios
}

var needLongLines = requirement{"root, `ip`, `ss`, /dev/net/tun", func() string {
	w, err := netns.NewWAN("a")
	if err != nil {
		return err.Error()
	}
	_ = w.Close() // nothing runs in it
	return ""
}}

// farPositions places the hosts along one line: the round trip between two is their distance.
// n1 is in the middle, and the clients are beside it.
var farPositions = map[string]time.Duration{
	"n2": 0, "n4": 50 * time.Millisecond, "n1": 80 * time.Millisecond, clientHost: 80 * time.Millisecond,
	"n5": 180 * time.Millisecond, "n3": 230 * time.Millisecond,
}

// cleanLine and lossyLine are lines without their round trip, which follows from farPositions.
var (
	cleanLine = netns.Line{Jitter: 0.05, Mbit: 100}
	lossyLine = netns.Line{Jitter: 0.05, Mbit: 20, Loss: 0.01}
	deadLine  = netns.Line{Loss: 1}
)

// farEnv is an env whose nodes are connected by long lines.
type farEnv struct {
	*env
	wan *netns.WAN
}

// startFar starts a cluster on clean lines, with a load whose history is checked.
func startFar(e *env, nodes, rate int) farEnv {
	e.Helper()
	hosts := append(nodeHosts(nodes), clientHost)
	w, err := netns.NewWAN(hosts...)
	if err != nil {
		e.Fatal(err)
	}
	e.Cleanup(func() {
		if err := w.Close(); err != nil {
			e.Error(err)
		}
	})
	f := farEnv{e, w}
	f.setLines(hosts, hosts, cleanLine)
	e.startOn(&w.Hosts, setup{nodes: nodes, rate: rate, linearizability: true})
	return f
}

// setLines sets the lines from each host of one group to each of another.
func (e farEnv) setLines(side, other []string, line netns.Line) {
	for _, a := range side {
		for _, b := range other {
			if a != b {
				line.RoundTrip = (farPositions[a] - farPositions[b]).Abs()
				e.wan.SetLine(a, b, line)
			}
		}
	}
}

// leadership is who leads in which term.
type leadership struct {
	node *local.Node
	term uint64
}

func (l leadership) String() string { return fmt.Sprintf("%s in term %d", l.node.Name, l.term) }

// awaitLeadership waits until a node leads in the highest term that any running node has. It asks
// each node about itself, because one that is cut off knows nothing of the others.
func (e farEnv) awaitLeadership() (l leadership) {
	e.Helper()
	harness.Eventually(e.T, func() error {
		states := make([]parley.Node, len(e.Nodes()))
		var asking sync.WaitGroup
		for i, n := range e.Nodes() {
			if n.PID() != 0 {
				asking.Go(func() { states[i] = e.askOwnState(n) })
			}
		}
		asking.Wait()
		l = leadership{}
		for _, m := range states {
			l.term = max(l.term, m.Term)
		}
		for _, m := range states {
			if m.Role == parley.RoleLeader && m.Term == l.term {
				l.node = e.Node(m.ID)
				return nil
			}
		}
		return fmt.Errorf("no leader among %+v", states)
	})
	return l
}

// askOwnState returns what a node says about itself, or the zero value if it does not answer.
func (e farEnv) askOwnState(n *local.Node) parley.Node {
	cl := harness.NewClientWith(e.T, e.pinnedConfig(n))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(e.Context(), 5*time.Second)
	defer cancel()
	status, _ := cl.Get(ctx, parley.Status{})
	for _, m := range status.Nodes {
		if m.ID == n.Name {
			return m
		}
	}
	return parley.Node{}
}

// wantNoElection calls do, and fails the run if the leader or the term is another one afterwards.
func (e farEnv) wantNoElection(when string, do func()) {
	e.Helper()
	before := e.awaitLeadership()
	do()
	if after := e.awaitLeadership(); after != before {
		e.note("a needless election %s", when)
		e.Errorf("a needless election %s: first %v, then %v", when, before, after)
	}
}

// transferTo makes a node the leader with parley admin transfer, unless it leads already.
func (e farEnv) transferTo(n *local.Node) {
	e.Helper()
	from := e.awaitLeadership().node
	if from == n {
		return
	}
	e.fault("transfer", "from %s to %s", from.Name, n.Name)
	status, stdout, stderr := harness.RunAdmin(e.T, from, "admin", "transfer", n.Name)
	if status != 0 || strings.TrimSpace(stdout) != "leader "+n.Name {
		e.Errorf("transfer from %s to %s: exit status %d: %s%s", from.Name, n.Name, status, stdout, stderr)
	}
	if now := e.awaitLeadership(); now.node != n {
		e.Errorf("after the transfer from %s to %s, the leader is %v", from.Name, n.Name, now)
	}
	e.load.AwaitAcks(100)
}

// resetConnections resets all connections between the leader and one follower after the other.
func (e farEnv) resetConnections(leader *local.Node) {
	e.Helper()
	for _, follower := range harness.OtherNodes(e.Cluster, leader) {
		e.wantNoElection(fmt.Sprintf("after a reset between %s and %s", leader.Name, follower.Name), func() {
			e.fault("reset", "between %s and %s", leader.Name, follower.Name)
			connections, err := e.wan.Reset(leader.Name, follower.Name)
			if err != nil || connections == 0 {
				e.Fatalf("%d connections were reset: %v", connections, err)
			}
			time.Sleep(3 * time.Second) // for an election, if there is one
		})
	}
}

// killAndRestart kills the leader, which is the first of the nodes, and the others. It starts them
// again once the survivors have shown that they keep a leader.
func (e farEnv) killAndRestart(nodes ...*local.Node) {
	e.Helper()
	e.fault("kill leader", "%v", nodeNames(nodes))
	for _, n := range nodes {
		n.Kill()
	}
	e.wantStableSuccessor(nodes[0])
	for _, n := range nodes {
		e.startNode(n)
	}
	e.awaitRecovery()
}

// cutAndReconnect is like killAndRestart, but it cuts the nodes off from the rest, silently. Clients
// still reach them, so they would notice a stale read.
func (e farEnv) cutAndReconnect(nodes ...*local.Node) {
	e.Helper()
	lost := nodeNames(nodes)
	rest := slices.DeleteFunc(nodeNames(e.Nodes()), func(name string) bool { return slices.Contains(lost, name) })
	e.fault("leader cut off", "%v", lost)
	e.setLines(lost, rest, deadLine)
	var pinned []*pinnedClient
	for _, n := range nodes {
		pinned = append(pinned, e.startPinnedClient(n))
	}
	e.wantStableSuccessor(nodes[0])
	for _, p := range pinned {
		p.stop()
	}
	e.setLines(lost, rest, cleanLine)
	e.awaitRecovery()
}

// wantStableSuccessor waits until another node than old leads and commits, and checks that it goes
// on doing so for 10 s (a minute with -long).
func (e farEnv) wantStableSuccessor(old *local.Node) {
	e.Helper()
	length := 10 * time.Second
	if *harness.Long {
		length = time.Minute
	}
	time.Sleep(500 * time.Millisecond) // for acknowledgements that were in flight
	if !e.load.AcksWithin(time.Until(e.lastFault.Add(commitsWithin))) {
		e.Fatalf("%v after the loss of %s, nothing is acknowledged", commitsWithin, old.Name)
	}
	took := time.Since(e.lastFault).Round(100 * time.Millisecond)
	e.remarks = append(e.remarks, fmt.Sprintf("%s replaced in %v", old.Name, took))
	e.wantNoElection("without "+old.Name, func() {
		if gap := e.longestGap(func() { time.Sleep(length) }); gap > 5*time.Second {
			e.Errorf("without %s, nothing was acknowledged for %v", old.Name, gap)
		}
	})
}

// awaitRecovery waits until all nodes have caught up after a fault was repaired.
func (e farEnv) awaitRecovery() {
	e.Helper()
	e.healed()
	e.awaitReady()
	e.awaitCaughtUp(healsWithin)
	e.load.AwaitAcks(200)
}

func farKill(env *env) {
	e := startFar(env, 3, 200)
	for _, name := range []string{"n3", "n2", "n1"} {
		e.transferTo(e.Node(name))
		e.resetConnections(e.Node(name))
	}
	for _, lose := range []func(...*local.Node){e.killAndRestart, e.cutAndReconnect} {
		e.transferTo(e.Node("n1")) // without it, the survivors are farthest apart
		lose(e.Node("n1"))
		lose(e.awaitLeadership().node)
	}
}

func farFive(env *env) {
	e := startFar(env, 5, 200)
	for _, lose := range []func(...*local.Node){e.killAndRestart, e.cutAndReconnect} {
		leader := e.awaitLeadership().node
		rest := harness.OtherNodes(e.Cluster, leader)
		lose(leader, rest[e.rng.IntN(len(rest))])
	}
}

// lossyTransferWithin limits the transfers of far-lossy. With 1 % loss and a round trip of 150 ms, TCP
// moves about 120 KB a second, so they take up to a minute.
const lossyTransferWithin = 3 * time.Minute

func farLossy(env *env) {
	e := startFar(env, 3, 50)
	e.transferTo(e.Node("n1"))
	far := e.Node("n3")
	session := harness.NewClientWith(e.T, e.load.Client).Session()
	harness.MustDo(e.T, session, parley.CreateUser{Name: "uploader"})
	harness.MustDo(e.T, session, parley.CreateRoom{Name: "#files", By: "uploader"})
	e.fault("1 % loss", "between all nodes")
	e.setLines(nodeNames(e.Nodes()), nodeNames(e.Nodes()), lossyLine)

	length := 20 * time.Second
	if *harness.Long {
		length = 10 * time.Minute
	}
	e.wantNoElection("with 1 % loss", func() { time.Sleep(length) })
	e.wantNoElection("while a node lags", func() {
		e.fault("kill follower", "%s", far.Name)
		far.Kill()
		e.fill(session, 2e6)
		e.startAndCatchUp("caught up", far)
	})
	e.wantNoElection("while a node joins", func() {
		e.fault("wipe follower", "%s", far.Name)
		far.Kill()
		if err := far.Wipe(); err != nil {
			e.Fatal(err)
		}
		e.startAndCatchUp("joined", far, "--join")
	})
	e.wantNoElection("during an upload", func() { e.uploadAndDownload(far, 5e6) })

	e.remarks = append(e.remarks, fmt.Sprintf("%d packets of n1 lost", e.wan.Sent("n1").Lost))
	e.setLines(nodeNames(e.Nodes()), nodeNames(e.Nodes()), cleanLine)
	e.healed()
}

// fill sends size bytes to #files, in messages of 1,000 bytes.
func (e farEnv) fill(session *parley.Session, size int) {
	e.Helper()
	ctx, cancel := context.WithTimeout(e.Context(), lossyTransferWithin)
	defer cancel()
	body := strings.Repeat("x", 1000)
	outcomes := make(chan error, size/len(body))
	for range cap(outcomes) {
		session.Start(ctx, parley.Send{From: "uploader", To: "#files", Body: body}, func(r parley.Result, err error) {
			outcomes <- cmp.Or(err, r.Err())
		})
	}
	for range cap(outcomes) {
		if err := <-outcomes; err != nil {
			e.Fatalf("sending %d bytes: %v", size, err)
		}
	}
}

// startAndCatchUp starts a node, and waits until it is ready and has all that was committed by then.
func (e farEnv) startAndCatchUp(remark string, n *local.Node, args ...string) {
	e.Helper()
	began := time.Now()
	ctx, cancel := context.WithTimeout(e.Context(), lossyTransferWithin)
	defer cancel()
	e.startNode(n, args...)
	if err := n.WaitReady(ctx); err != nil {
		e.Fatalf("%v after its start: %v", lossyTransferWithin, err)
	}
	e.awaitCaughtUp(lossyTransferWithin - time.Since(began))
	e.remarks = append(e.remarks, fmt.Sprintf("%s in %v", remark, time.Since(began).Round(time.Second)))
}

// uploadAndDownload sends a file through one node, without a second attempt, and reads it from all.
func (e farEnv) uploadAndDownload(through *local.Node, size int) {
	e.Helper()
	e.note("upload of %d bytes to %s", size, through.Name)
	cfg := e.pinnedConfig(through)
	cfg.Credentials = client.Static(parley.Credentials{User: "uploader"})
	uploader := harness.NewClientWith(e.T, cfg)
	defer uploader.Close()
	began := time.Now()
	ctx, cancel := context.WithTimeout(e.Context(), lossyTransferWithin)
	defer cancel()
	var files check.Files
	upload := func(content []byte) (parley.File, error) { return uploader.Upload(ctx, "dump.bin", content) }
	message := parley.Send{From: "uploader", To: "#files"}
	if err := files.Send(ctx, uploader.Session(), message, size, upload); err != nil {
		e.Fatalf("the upload failed after %v: %v", time.Since(began).Round(time.Second), err)
	}
	e.remarks = append(e.remarks, fmt.Sprintf("uploaded in %v", time.Since(began).Round(time.Second)))
	for _, n := range e.Nodes() {
		e.note("download from %s", n.Name)
		site := harness.NewFileClient(e.T, client.Config{}, n, "uploader:")
		site.HTTP.Transport = &http.Transport{DialContext: e.Dial, DisableKeepAlives: true}
		site.HTTP.Timeout = lossyTransferWithin
		err := files.Check(func(id parley.MessageID) ([]byte, error) {
			_, content := site.Want(http.StatusOK, "", "/files/%23files/"+id.String(), "")
			return []byte(content), nil
		})
		if err != nil {
			e.Errorf("%s: %v", n.Name, err)
		}
	}
}
