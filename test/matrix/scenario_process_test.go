package matrix

import (
	"context"
	"fmt"
	"maps"
	"net"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/test/internal/harness"
)

// processScenarios returns the scenarios in which processes are killed, paused or restarted.
func processScenarios() []scenario {
	return []scenario{
		{
			name:   "kill-leader",
			fault:  "the leader is killed (`kill -9`) under load, five times",
			expect: "another node leads and commits within 10 s",
			run:    killLeader,
		},
		{
			name:   "kill-follower",
			fault:  "a follower is killed under load, five times",
			expect: "commits go on",
			run:    killFollower,
		},
		{
			name:   "kill-all",
			fault:  "all nodes are killed at the same moment, three times",
			sample: true,
			run:    killAll,
		},
		{
			name:  "pause-leader-3s",
			fault: "the leader is paused (SIGSTOP) for 3 s and resumed, three times",
			expect: "another node leads within 10 s; the old leader acknowledges nothing afterwards and serves no stale " +
				"read, not even to queries that wait in its sockets",
			run: func(e *env) { pauseLeader(e, 3, 3*time.Second) },
		},
		{
			name:   "pause-leader-30s",
			fault:  "the same for 30 s, once",
			expect: "the same",
			run:    func(e *env) { pauseLeader(e, 1, 30*time.Second) },
		},
		{
			name:   "stop-leader",
			fault:  "the leader is shut down gracefully (SIGTERM) and started again, three times",
			expect: "exit status 0 within 20 s, no pause in writing of more than 5 s",
			run:    stopLeader,
		},
		{
			name:   "rolling-restart",
			fault:  "each node in turn is shut down gracefully and started again, once the previous one is ready; two rounds",
			expect: "no pause in writing of more than 5 s",
			run:    rollingRestart,
		},
		{
			name:   "restart-b-kill-c",
			fault:  "a follower that was down is started, and at once the other one is killed, three times",
			expect: "commits within 10 s",
			run:    restartBKillC,
		},
		{
			name: "restart-storm",
			fault: "about every second a random node is killed, and restarted within 1.5 s, for a minute (ten with " +
				"LONG=1); half of the runs have five nodes",
			expect: "9 of 10 seconds in which a majority serves, and has served for a second, see a commit; all nodes " +
				"are ready within 10 s of the last kill",
			run: restartStorm,
		},
		{
			name:   "slow-follower",
			fault:  "a follower is paused for 150 ms of every 200 ms, for 20 s",
			expect: "p99 of sending at most twice that before or after (or 50 ms), it has caught up within 60 s",
			run:    slowFollower,
		},
	}
}

func killLeader(e *env) {
	e.start(setup{linearizability: true})
	for range 5 {
		n := e.leader()
		e.fault("kill leader", "%s", n.Name)
		n.Kill()
		e.awaitNewLeader(n, commitsWithin)
		e.startNode(n)
		e.awaitReady()
	}
	e.healed()
}

func killFollower(e *env) {
	e.start(setup{linearizability: true})
	for range 5 {
		n := e.follower()
		e.fault("kill follower", "%s", n.Name)
		n.Kill()
		e.load.AwaitAcks(1000)
		e.startNode(n)
		e.awaitReady()
	}
	e.healed()
}

func killAll(e *env) {
	e.start(setup{})
	for range repetitions(3) {
		e.load.AwaitAcks(500 + e.rng.Int64N(1500))
		e.fault("kill all", "")
		e.Kill()
		if err := e.Start(); err != nil {
			e.Fatal(err)
		}
		e.awaitReady()
	}
	e.healed()
}

func pauseLeader(e *env, times int, d time.Duration) {
	e.start(setup{linearizability: true})
	for range times {
		n := e.leader()
		e.fault(fmt.Sprintf("pause leader %v", d), "%s", n.Name)
		began := time.Now()
		if err := n.Pause(); err != nil {
			e.Fatal(err)
		}
		e.awaitNewLeader(n, commitsWithin)
		time.Sleep(time.Until(began.Add(d)))
		if err := n.Resume(); err != nil {
			e.Fatal(err)
		}
		e.healed()
		e.awaitReady()
		e.load.AwaitAcks(500)
	}
}

// longestGap calls do, and returns the longest time without an acknowledgement meanwhile.
func (e *env) longestGap(do func()) time.Duration {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel() // also if do calls Fatal
	gap := make(chan time.Duration, 1)
	go func() {
		var longest time.Duration
		last, since := e.load.Acked.Load(), time.Now()
		for pause.For(ctx, 5*time.Millisecond) {
			if now := e.load.Acked.Load(); now != last {
				longest = max(longest, time.Since(since))
				last, since = now, time.Now()
			}
		}
		gap <- max(longest, time.Since(since))
	}()
	do()
	cancel()
	return <-gap
}

func stopLeader(e *env) {
	e.start(setup{linearizability: true})
	for range 3 {
		n := e.leader()
		e.fault("stop leader", "%s", n.Name)
		e.stopGracefully(n)
		e.awaitNewLeader(n, commitsWithin)
		e.startNode(n)
		e.awaitReady()
	}
	e.healed()
}

// stopGracefully stops a node with SIGTERM, and checks that commits pause for at most 5 s meanwhile.
func (e *env) stopGracefully(n *local.Node) {
	e.Helper()
	gap := e.longestGap(func() {
		if err := n.Stop(context.Background()); err != nil {
			e.Error(err)
		}
	})
	if gap > 5*time.Second {
		e.Errorf("nothing was acknowledged for %v while %s stopped", gap, n.Name)
	}
}

func rollingRestart(e *env) {
	e.start(setup{linearizability: true})
	for range 2 {
		for _, n := range e.Nodes() {
			e.fault("restart", "%s", n.Name)
			e.stopGracefully(n)
			e.startNode(n)
			e.awaitReady()
			e.load.AwaitAcks(200)
		}
	}
	e.healed()
}

func restartBKillC(e *env) {
	e.start(setup{linearizability: true})
	for range 3 {
		leader := e.leader()
		b, c := harness.OtherNodes(e.Cluster, leader)[0], harness.OtherNodes(e.Cluster, leader)[1]
		if e.rng.IntN(2) == 0 {
			b, c = c, b
		}
		e.fault("kill follower", "%s", b.Name)
		b.Kill()
		e.load.AwaitAcks(2000)
		time.Sleep(e.randomDuration(0, 5*time.Second)) // let the leader's reconnect backoff grow
		e.startNode(b)
		e.fault("kill follower", "%s", c.Name)
		c.Kill()
		if !e.load.AcksWithin(commitsWithin) {
			e.Fatalf("nothing is committed %v after %s came back and %s died", commitsWithin, b.Name, c.Name)
		}
		e.load.AwaitAcks(500)
		e.startNode(c)
		e.awaitReady()
	}
	e.healed()
}

// restartStorm kills and restarts random nodes. Of the seconds in which a majority serves, nine in ten
// must see a commit. The first second after the majority's return does not count: it is for the
// election, and for the backoff of the waiting clients.
func restartStorm(e *env) {
	nodes := 3 + 2*e.rng.IntN(2)
	e.start(setup{nodes: nodes})
	e.note("%d nodes", nodes)
	length := time.Minute
	if *harness.Long {
		length = 10 * time.Minute
	}
	back := make(map[*local.Node]time.Time) // killed nodes, and when to restart them
	starting := make(map[*local.Node]bool)  // restarted nodes that do not serve yet
	var lastMinority time.Time              // when no majority was seen to serve for the last time
	seconds, commits := 0, 0
	end, kill := time.Now().Add(length), time.Now()
	for time.Now().Before(end) {
		second, acked := time.Now(), e.load.Acked.Load()
		for ; time.Since(second) < time.Second; time.Sleep(5 * time.Millisecond) {
			now := time.Now()
			if now.After(kill) {
				// All is drawn for each kill, so that the seed decides the schedule.
				n, down := e.Nodes()[e.rng.IntN(nodes)], e.randomDuration(100*time.Millisecond, 1500*time.Millisecond)
				kill = now.Add(e.randomDuration(700*time.Millisecond, 1300*time.Millisecond))
				if n.PID() != 0 {
					e.fault("kill", "%s", n.Name)
					n.Kill()
					delete(starting, n)
					back[n] = now.Add(down)
				}
			}
			for n, at := range back {
				if now.After(at) {
					e.startNode(n)
					delete(back, n)
					starting[n] = true
				}
			}
			if len(back)+len(starting) > nodes/2 {
				lastMinority = time.Now()
			}
			maps.DeleteFunc(starting, func(n *local.Node, _ bool) bool { return serves(n) })
		}
		if second.Sub(lastMinority) < time.Second {
			continue
		}
		seconds++
		if e.load.Acked.Load() > acked {
			commits++
		} else {
			e.note("a second without a commit")
		}
	}
	for n := range back {
		e.startNode(n)
	}
	e.healed()
	e.remarks = append(e.remarks, fmt.Sprintf("commits in %d of %d seconds with a majority", commits, seconds))
	if commits == 0 || commits*10 < seconds*9 {
		e.Errorf("commits in only %d of %d seconds in which a majority served", commits, seconds)
	}
	ctx, cancel := context.WithTimeout(e.Context(), commitsWithin)
	defer cancel()
	if err := e.WaitReady(ctx); err != nil {
		e.Errorf("not healed %v after the last kill: %v", commitsWithin, err)
	}
}

// serves reports whether a node has finished its start. Its ports do not show that, because it opens them
// before it reads its data. It opens its admin socket last.
func serves(n *local.Node) bool {
	conn, err := net.Dial("unix", harness.AdminSocket(n))
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// slowFollower compares the p99 latency of sending before, while and after a follower is slow.
func slowFollower(e *env) {
	e.start(setup{senders: 1, mailboxes: 2})
	n := e.follower()
	measure := func(d time.Duration, every func()) time.Duration {
		stop := time.After(d)
		e.load.Latency.Reset()
		for {
			select {
			case <-stop:
				return e.load.Latency.Percentile(99)
			default:
				every()
			}
		}
	}
	before := measure(10*time.Second, func() { time.Sleep(100 * time.Millisecond) })
	e.fault("slow follower", "%s", n.Name)
	slow := measure(20*time.Second, func() {
		if err := n.Pause(); err != nil {
			e.Fatal(err)
		}
		time.Sleep(150 * time.Millisecond)
		if err := n.Resume(); err != nil {
			e.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	})
	e.healed()
	e.awaitCaughtUp(time.Minute)
	after := measure(10*time.Second, func() { time.Sleep(100 * time.Millisecond) })
	e.remarks = append(e.remarks, fmt.Sprintf("p99 of sending %v, with a slow follower %v, then %v", before, slow, after))
	if limit := max(2*before, 2*after, 50*time.Millisecond); slow > limit {
		e.Errorf("p99 of sending is %v with a slow follower, %v and %v without: want at most %v", slow, before, after, limit)
	}
}
