package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
)

const ms = time.Millisecond

// withLeader is withCluster, with a user "ann", and with n1 leading after all round trips are known.
func withLeader(t *testing.T, nodes int, topology Topology, test func(t *testing.T, c *Cluster)) {
	t.Helper()
	withCluster(t, nodes, topology, func(t *testing.T, c *Cluster) {
		time.Sleep(5 * time.Second) // until the nodes have measured their round trips
		makeLeader(t, c, "n1")
		timeCommand(t, c, "n1", parley.CreateUser{Name: "ann"})
		time.Sleep(time.Second) // until the pipelines are open
		test(t, c)
	})
}

// timeCommand runs a command at a node, and returns the time that it took. It may be called from any goroutine.
func timeCommand(t *testing.T, c *Cluster, name string, command parley.Command) time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	begun := time.Now()
	r, err := parley.NewSession(c.node(name)).Do(ctx, command)
	if err != nil || r.Code != parley.CodeOK {
		t.Errorf("%T at %s: %v, %v", command, name, r.Err(), err)
	}
	return time.Since(begun)
}

func sendAt(t *testing.T, c *Cluster, name string) time.Duration {
	return timeCommand(t, c, name, parley.Send{To: "ann", Body: "hello"})
}

// readAt makes one attempt at a linearizable read, and returns the time that it took.
func readAt(t *testing.T, c *Cluster, name string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	begun := time.Now()
	_, err := c.node(name).Get(ctx, parley.Inbox{User: "ann"})
	return time.Since(begun), err
}

func termOf(t *testing.T, c *Cluster, name string) uint64 {
	r, err := c.node(name).Get(t.Context(), parley.Status{})
	if err != nil {
		t.Fatal(err)
	}
	return r.Nodes[slices.IndexFunc(r.Nodes, func(n parley.Node) bool { return n.ID == name })].Term
}

// isolate cuts all lines of a node, without closing any connection.
func isolate(c *Cluster, name string) (repair func()) { return c.net.Isolate(name, c.names) }

// Under load, a request does not wait for those before it. A send takes the round trip to the leader and the
// leader's to a majority, a read at a follower only the first, and delivery only the way from the leader on top.
func TestFarRequestsTakeTheLeastRoundTrips(t *testing.T) {
	t.Parallel()
	withLeader(t, 3, World, func(t *testing.T, c *Cluster) {
		floors := map[string]time.Duration{
			"send at n1": 80 * ms, "send at n2": 160 * ms, "send at n3": 230 * ms,
			"read at n1": 80 * ms, "read at n2": 80 * ms, "read at n3": 150 * ms,
			"delivery at n2": 120 * ms, "delivery at n3": 155 * ms,
		}
		var mu sync.Mutex
		took := make(map[string][]time.Duration)
		record := func(what string, d time.Duration) {
			mu.Lock()
			defer mu.Unlock()
			took[what] = append(took[what], d)
		}
		ctx, stopWatches := context.WithCancel(t.Context())
		var watches, requests sync.WaitGroup
		for _, name := range []string{"n2", "n3"} {
			watches.Go(func() {
				for m, err := range c.node(name).Watch(ctx, "ann", 0) {
					if err != nil {
						return
					}
					if sent, err := time.Parse(time.RFC3339Nano, m.Body); err == nil {
						record("delivery at "+name, time.Since(sent))
					}
				}
			})
		}
		time.Sleep(time.Second) // until the watches have begun
		for i := range 90 {
			name := c.names[i%3]
			send := parley.Send{To: "ann", Body: "hello"}
			if name == "n1" {
				send.Body = time.Now().Format(time.RFC3339Nano)
			}
			requests.Go(func() { record("send at "+name, timeCommand(t, c, name, send)) })
			requests.Go(func() {
				d, err := readAt(t, c, name)
				if err != nil {
					t.Errorf("read at %s: %v", name, err)
				}
				record("read at "+name, d)
			})
			time.Sleep(23 * ms) // shorter than any round trip, so that requests overlap
		}
		requests.Wait()
		stopWatches()
		watches.Wait()
		for what, floor := range floors {
			slices.Sort(took[what])
			if median := took[what][len(took[what])/2]; median > floor+floor/10 {
				t.Errorf("%s: the median is %v, and the floor %v", what, median, floor)
			}
		}
	})
}

// The two nodes at the ends of the longest line keep one leader, also if packets are lost.
func TestFarSurvivorsKeepTheirLeader(t *testing.T) {
	t.Parallel()
	withLeader(t, 3, World, func(t *testing.T, c *Cluster) {
		c.Crash("n1", true)
		sendAt(t, c, "n2")
		term := termOf(t, c, "n2")
		defer c.net.Lose("n2", "n3", 0.01)()
		defer c.net.Lose("n3", "n2", 0.01)()
		for range 10 {
			time.Sleep(6 * time.Second) // a minute in all, mostly with nothing but heartbeats
			sendAt(t, c, "n3")
		}
		if now := termOf(t, c, "n2"); now != term {
			t.Errorf("%d elections in a minute", now-term)
		}
	})
}

// A command or a read that a follower has forwarded to a silent leader does not wait for the timeout of that
// connection. Far followers agree on one successor, so that a single election is enough.
func TestSilentLeaderIsReplacedQuickly(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		topology Topology
		nodes    int
		limit    time.Duration
	}{
		{World, 3, 1800 * ms},
		{World, 5, 1800 * ms},
		{LAN, 3, idleTimeout - 100*ms}, // Raft's own timers may come first, and split the vote
	} {
		t.Run(fmt.Sprint(x.topology.Name, x.nodes), func(t *testing.T) {
			withLeader(t, x.nodes, x.topology, func(t *testing.T, c *Cluster) {
				defer isolate(c, "n1")()
				var requests sync.WaitGroup
				for _, name := range c.names[1:] {
					requests.Go(func() {
						if took := sendAt(t, c, name); took > x.limit {
							t.Errorf("a send at %s took %v, limit %v", name, took, x.limit)
						}
					})
					requests.Go(func() {
						if took, _ := readAt(t, c, name); took > x.limit { // it may fail, for the client to retry
							t.Errorf("a read at %s took %v, limit %v", name, took, x.limit)
						}
					})
				}
				requests.Wait()
			})
		})
	}
}

// The survivors do not wait for the turn of a node that is down, although it would be the first to campaign.
func TestNobodyWaitsForACandidateThatIsDown(t *testing.T) {
	t.Parallel()
	withLeader(t, 5, World, func(t *testing.T, c *Cluster) {
		c.Crash("n2", true)
		time.Sleep(5 * time.Second) // until the others have noticed that n2 is down
		defer isolate(c, "n1")()
		if took, limit := sendAt(t, c, "n3"), 1800*ms; took > limit {
			t.Errorf("a send took %v, limit %v", took, limit)
		}
	})
}

// A leader that has lost its near follower depends on the far one, and begins to pipeline.
func TestEntriesArePipelinedWhenTheNearFollowerIsDown(t *testing.T) {
	t.Parallel()
	withLeader(t, 3, OneFar, func(t *testing.T, c *Cluster) {
		c.Crash("n2", true)
		time.Sleep(5 * time.Second) // until n1 has noticed that n2 is down
		took := make([]time.Duration, 50)
		var sends sync.WaitGroup
		for i := range took {
			sends.Go(func() { took[i] = sendAt(t, c, "n1") })
			time.Sleep(23 * ms) // shorter than the round trip, so that sends overlap
		}
		sends.Wait()
		slices.Sort(took)
		if median, floor := took[len(took)/2], 200*ms; median > floor+floor/10 {
			t.Errorf("the median of a send is %v, and the floor %v", median, floor)
		}
	})
}

// One follower that does not hear the leader cannot depose it. If that lasts longer than here, the leader
// hands over by itself, to a node that reaches both.
func TestOneDeafFollowerCausesNoElection(t *testing.T) {
	t.Parallel()
	withLeader(t, 3, World, func(t *testing.T, c *Cluster) {
		term := termOf(t, c, "n1")
		repair := c.net.Cut("n1", "n2")
		time.Sleep(6 * time.Second) // several election timeouts
		repair()
		sendAt(t, c, "n2")
		if now := termOf(t, c, "n1"); now != term {
			t.Errorf("the term went from %d to %d", term, now)
		}
	})
}

// The lease of a far leader is extended, but not forever: its clients must learn to look elsewhere.
func TestIsolatedFarLeaderStepsDown(t *testing.T) {
	t.Parallel()
	withLeader(t, 3, World, func(t *testing.T, c *Cluster) {
		defer isolate(c, "n1")()
		time.Sleep(1500 * ms) // longer than the extended lease
		if l, _ := c.node("n1").Leadership(); l.Self {
			t.Error("n1 still leads")
		}
	})
}

// No read relies on the lease. While it lasts, a deposed leader answers none, neither its own nor that of a
// follower that still believes in it: of five nodes, these two are no majority.
func TestDeposedFarLeaderAnswersNoRead(t *testing.T) {
	t.Parallel()
	withLeader(t, 5, LAN, func(t *testing.T, c *Cluster) {
		majority := []string{"n2", "n3", "n4"}
		for _, name := range majority {
			c.net.SetDelay("n1", name, 150*ms)
		}
		time.Sleep(15 * time.Second) // until n1 has noticed the distance
		makeLeader(t, c, "n1")
		sendAt(t, c, "n1")
		time.Sleep(time.Second) // until all logs are equal

		for _, name := range majority {
			for _, behind := range []string{"n1", "n5"} {
				defer c.net.Cut(behind, name)()
				defer c.net.Cut(name, behind)()
			}
			c.net.port(name).ReportCrash("n1")
		}
		if !within(time.Second, func() bool { return slices.Contains(majority, leaderAt(c, "n3")) }) {
			t.Fatal("the majority elects no leader")
		}
		sendAt(t, c, "n3")
		if leaderAt(c, "n1") != "n1" || leaderAt(c, "n5") != "n1" {
			t.Fatal("the lease of n1 has expired already, so this test proves nothing")
		}
		var reads sync.WaitGroup
		for _, name := range []string{"n1", "n5"} {
			reads.Go(func() {
				if _, err := readAt(t, c, name); err == nil {
					t.Errorf("%s has answered a read without the last message", name)
				}
			})
		}
		reads.Wait()
	})
}

func leaderAt(c *Cluster, name string) string {
	l, _ := c.node(name).Leadership()
	return l.ID
}

// A far node that has missed many small files does not spend two round trips on each of them in turn.
func TestFarNodeCopiesFilesInParallel(t *testing.T) {
	t.Parallel()
	withLeader(t, 3, OneFar, func(t *testing.T, c *Cluster) {
		const count, roundTrip = 100, 200 * ms
		timeCommand(t, c, "n1", parley.CreateUser{Name: uploader})
		c.Crash("n3", true)
		var files check.Files
		client := NewClient(c.net, "client", []string{"n1"}, rand.New(rand.NewPCG(1, 0)))
		session := parley.NewSession(client)
		for range count {
			if err := client.sendFile(session, &files, 100); err != nil {
				t.Fatal(err)
			}
		}
		startNodes(t, c, "n3")
		var err error
		copied := func() bool {
			err = c.checkFiles(&files)
			return err == nil
		}
		if !within(count*roundTrip*3/2, copied) {
			t.Error(err)
		}
	})
}
