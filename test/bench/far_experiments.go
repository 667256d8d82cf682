package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/internal/pause"
)

// An experiment measures one or two rows of the table in a new cluster, in which n1 leads. It is the
// same for all systems.
type experiment struct {
	name  string
	rows  []string
	lines func(farSettings) lines // with which the cluster starts
	run   func(context.Context, *farCluster, farSettings) ([]reading, error)
}

var (
	withoutExperiment  = experiment{"without", []string{"without"}, cleanLines, measureWithoutN1}
	lossyExperiment    = experiment{"lossy", []string{"lossy"}, lossyLines, measureLossy}
	busyExperiment     = experiment{"busy", []string{"send", "read"}, cleanLines, measureBusy}
	sendersExperiment  = experiment{"senders", []string{"senders"}, cleanLines, measureSenders}
	failoverExperiment = experiment{"failover", []string{"failover"}, cleanLines, measureFailovers}
	joinExperiment     = experiment{"join", []string{"join"}, func(farSettings) lines { return lines{} }, measureJoin}
	uploadExperiment   = experiment{"upload", []string{"upload"}, lossyLines, measureUploads}
)

// measureWithoutN1 kills n1, gives the others time for the one election that they need, and counts
// those that follow.
func measureWithoutN1(ctx context.Context, c *farCluster, s farSettings) ([]reading, error) {
	c.Nodes()[n1].Kill()
	pause.For(ctx, 10*time.Second)
	return countElections(ctx, c, "without", followers, 1, s.withoutFor)
}

func measureLossy(ctx context.Context, c *farCluster, s farSettings) ([]reading, error) {
	return countElections(ctx, c, "lossy", initialNodes, 0.3, s.lossyFor)
}

// countElections counts by how much the Raft term grows while the nodes have a light load.
func countElections(
	ctx context.Context, c *farCluster, row string, nodes []int, rate float64, duration time.Duration,
) ([]reading, error) {
	_, before, err := c.awaitLeader(ctx, nodes)
	if err != nil {
		return nil, err
	}
	load, err := c.runChatLoad(ctx, nodes, rate, duration)
	if err != nil {
		return nil, err
	}
	leader, after, err := c.awaitLeader(ctx, nodes)
	if err != nil {
		return nil, err
	}
	m := reading{row: row, value: float64(after - before), text: fmt.Sprint(after - before)}
	m.notef("term %d, then %d; %s leads", before, after, farHosts[leader])
	for _, i := range nodes {
		m.notef("send at %s: %v", farHosts[i], &load.sends[i])
		m.notef("read at %s: %v", farHosts[i], &load.reads[i])
	}
	return []reading{m}, nil
}

// measureBusy measures latencies with 10 sends and 10 reads a second at each node, and a reader at each.
func measureBusy(ctx context.Context, c *farCluster, s farSettings) ([]reading, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var deliveries [3][3]samples // by the nodes of the sender and of the reader
	for _, to := range initialNodes {
		err := c.clients[to].watch(ctx, func(body string) {
			if from, age, ok := parseStamp(body); ok {
				deliveries[from][to].add(age, nil)
			}
		})
		if err != nil {
			return nil, fmt.Errorf("watching at %s: %w", farHosts[to], err)
		}
	}
	checkLeader, err := c.watchLeader(ctx)
	if err != nil {
		return nil, err
	}
	load, err := c.runChatLoad(ctx, initialNodes, 10, s.busyFor)
	if err != nil {
		return nil, err
	}
	pause.For(ctx, 2*time.Second+s.trips.deliveryFloor(n2, n3)) // for the last deliveries
	send, read := judgeSends(load, &deliveries, s.trips), judgeReads(load, s.trips)
	if err := checkLeader(&send, &read); err != nil {
		return nil, err
	}
	return []reading{send, read}, nil
}

// watchLeader returns a function that marks readings as spoiled unless n1 has led since now. The floors
// hold only for that leader.
func (c *farCluster) watchLeader(ctx context.Context) (check func(...*reading) error, err error) {
	_, before, err := c.awaitLeader(ctx, initialNodes)
	return func(readings ...*reading) error {
		leader, after, err := c.awaitLeader(ctx, initialNodes)
		if err == nil && (leader != n1 || after != before) {
			for _, m := range readings {
				m.flaw = fmt.Sprintf("%d elections, %s leads", after-before, farHosts[leader])
			}
		}
		return err
	}, err
}

// judgeSends returns the send or delivery whose median is worst in relation to its floor.
func judgeSends(load *chatLoad, deliveries *[3][3]samples, trips roundTrips) reading {
	m := reading{row: "send"}
	worst := -1.0
	consider := func(what string, s *samples, floor time.Duration) {
		p50 := s.percentile(50)
		ratio := float64(p50) / float64(floor)
		m.notef("%-10s %.2f × %s: %v", what, ratio, formatTime(floor), s)
		if ratio > worst {
			worst = ratio
			m.value, m.text = p50.Seconds(), fmt.Sprintf("%s (%s)", formatTime(p50), what)
			m.reference, m.referenceText = floor.Seconds(), formatTime(floor)
		}
	}
	for _, from := range initialNodes {
		consider("send at "+farHosts[from], &load.sends[from], trips.deliveryFloor(from, from))
		sent, failed := load.sends[from].counts()
		if sent == 0 || failed > 0 {
			m.flaw = fmt.Sprintf("%d of %d sends at %s failed", failed, sent, farHosts[from])
		}
		for _, to := range initialNodes {
			path := farHosts[from] + " to " + farHosts[to]
			consider(path, &deliveries[from][to], trips.deliveryFloor(from, to))
			if delivered, _ := deliveries[from][to].counts(); delivered < sent-failed {
				m.flaw = fmt.Sprintf("%d of %d delivered from %s", delivered, sent-failed, path)
			}
		}
	}
	return m
}

// judgeReads returns the median at each follower. The table compares them with etcd's.
func judgeReads(load *chatLoad, trips roundTrips) reading {
	m := reading{row: "read"}
	for _, i := range initialNodes {
		floor := trips.between(i, n1)
		if i == n1 {
			floor = trips.commitFloor()
		} else {
			m.parts = append(m.parts, part{"at " + farHosts[i], load.reads[i].percentile(50)})
		}
		m.notef("read at %s: %v; one round trip is %s", farHosts[i], &load.reads[i], formatTime(floor))
		if all, failed := load.reads[i].counts(); all == 0 || failed > 0 {
			m.flaw = fmt.Sprintf("%d of %d reads at %s failed", failed, all, farHosts[i])
		}
	}
	m.text = fmt.Sprintf("%v, %v", m.parts[0], m.parts[1])
	return m
}

// measureSenders measures the throughput of 64 senders at the leader, on four connections. Each sends
// its next message when the previous one is acknowledged.
func measureSenders(ctx context.Context, c *farCluster, s farSettings) ([]reading, error) {
	const connections, senders = 4, 64
	checkLeader, err := c.watchLeader(ctx)
	if err != nil {
		return nil, err
	}
	var acknowledged, failed atomic.Int64
	var running sync.WaitGroup
	defer running.Wait()
	sending, stop := context.WithCancel(ctx)
	defer stop()
	for range connections {
		cl, err := c.newClient(n1)
		if err != nil {
			return nil, err
		}
		for range senders / connections {
			running.Go(func() {
				pause.For(sending, rand.N(300*time.Millisecond)) // people do not send in step
				for sending.Err() == nil {
					if cl.send(sending, bulkRoom, randomText(messageBytes)) == nil {
						acknowledged.Add(1)
					} else if pause.For(sending, 50*time.Millisecond) {
						failed.Add(1)
					}
				}
			})
		}
	}
	pause.For(ctx, farWarmup)
	before, began := acknowledged.Load(), time.Now()
	pause.For(ctx, s.sendersFor)
	rate := float64(acknowledged.Load()-before) / time.Since(began).Seconds()
	stop()
	floor := senders / s.trips.commitFloor().Seconds()
	m := reading{
		row: "senders", value: rate, text: fmt.Sprintf("%.0f/s", rate),
		reference: floor, referenceText: fmt.Sprintf("%.0f/s", floor),
	}
	if n := failed.Load(); n > 0 {
		m.flaw = fmt.Sprintf("%d sends failed", n)
	}
	if err := checkLeader(&m); err != nil {
		return nil, err
	}
	return []reading{m}, nil
}

// measureFailovers repeatedly cuts the leader off silently, and measures until both other nodes have
// acknowledged a message that was sent after the cut.
func measureFailovers(ctx context.Context, c *farCluster, s farSettings) ([]reading, error) {
	m := reading{row: "failover"}
	var all samples
	for round := range s.failovers {
		if err := c.settle(ctx); err != nil {
			return nil, err
		}
		pause.For(ctx, 3*time.Second+rand.N(time.Second)) // so that the cut is not in step with heartbeats
		_, before, err := c.awaitLeader(ctx, initialNodes)
		if err != nil {
			return nil, err
		}
		c.wan.Isolate(farHosts[n1])
		var took [3]time.Duration
		var errs [3]error
		var probing sync.WaitGroup
		for _, i := range followers {
			probing.Go(func() { took[i], errs[i] = timeFirstAcknowledgement(ctx, c.clients[i]) })
		}
		probing.Wait()
		if err := errors.Join(errs[:]...); err != nil {
			return nil, err
		}
		leader, after, err := c.awaitLeader(ctx, followers)
		if err != nil {
			return nil, err
		}
		c.wan.Reconnect(farHosts[n1])
		all.add(max(took[n2], took[n3]), nil)
		result := fmt.Sprintf("n2 after %s, n3 after %s; %s leads, term +%d",
			formatTime(took[n2]), formatTime(took[n3]), farHosts[leader], after-before)
		m.notef("%s", result)
		c.logf("%d of %d: %s", round+1, s.failovers, result)
		rejoined, cancel := context.WithTimeout(ctx, 2*time.Minute)
		err = retry(rejoined, "sending through n1 after the cut", c.clients[n1].probe)
		cancel()
		if err != nil {
			return nil, err
		}
	}
	m.parts = []part{{"median", all.percentile(50)}}
	m.text = m.parts[0].String()
	m.notef("worst %s", formatTime(all.percentile(100)))
	return []reading{m}, nil
}

// timeFirstAcknowledgement sends a message every 50 ms without waiting for the earlier ones, so that no
// timeout of a client adds to the result. It returns the time until one is acknowledged.
func timeFirstAcknowledgement(ctx context.Context, cl farClient) (time.Duration, error) {
	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("no failover within a minute"))
	defer cancel()
	began := time.Now()
	acknowledged := make(chan time.Duration, 1)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		probes.Go(func() {
			if cl.probe(ctx) != nil {
				return
			}
			select {
			case acknowledged <- time.Since(began):
			default: // another probe was first
			}
		})
		select {
		case took := <-acknowledged:
			return took, nil
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// measureJoin fills the cluster over fast lines, slows them down, and measures how long a new node
// needs until it is ready and has all messages.
func measureJoin(ctx context.Context, c *farCluster, s farSettings) ([]reading, error) {
	const limit = 2 * time.Minute
	size := s.joinMB * 1e6
	if err := c.fill(ctx, size); err != nil {
		return nil, err
	}
	c.setLines(lines{trips: s.joinTrips, mbit: 20})
	pause.For(ctx, 5*time.Second) // the nodes get used to the distance
	if err := c.settle(ctx); err != nil {
		return nil, err
	}
	plain, err := c.timePlainTCP(ctx, n1, n4, size)
	if err != nil {
		return nil, err
	}
	goal, err := c.clients[n1].state(ctx)
	if err != nil {
		return nil, err
	}
	c.logf("plain TCP needs %s; adding n4", formatTime(plain))
	m := reading{row: "join", reference: plain.Seconds(), referenceText: "TCP " + formatTime(plain)}
	var background sync.WaitGroup
	defer background.Wait()
	joining, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// People go on writing. etcd needs that: its new member counts a snapshot as applied only once
	// an entry has followed.
	write := func() { _ = c.clients[n1].send(joining, chatRoom, randomText(messageBytes)) }
	background.Go(func() { openLoop(joining, 10, limit, []func(){write}) })
	sentBefore, began := c.wan.Sent(farHosts[n1]).Bytes, time.Now()
	if err := c.clients[n1].addNode(joining, c.Nodes()[n4]); err != nil {
		return nil, err
	}
	ready, err := c.awaitNewNode(joining, goal.Position)
	switch {
	case err == nil:
		m.value, m.text = ready.Sub(began).Seconds(), formatTime(ready.Sub(began))
	case ctx.Err() == nil && joining.Err() != nil:
		m.value, m.text = math.Inf(1), "not ready after "+formatTime(limit)
		m.notef("%v", err)
	default:
		return nil, err
	}
	m.notef("n1 sent %.1f MB", float64(c.wan.Sent(farHosts[n1]).Bytes-sentBefore)/1e6)
	return []reading{m}, nil
}

// fill sends size bytes in messages of 1,000 bytes.
func (c *farCluster) fill(ctx context.Context, size int) error {
	const bodyBytes, senders = 1000, 2000
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	send := func(ctx context.Context) error { return c.clients[n1].send(ctx, bulkRoom, randomText(bodyBytes)) }
	var taken atomic.Int64
	errs := make([]error, senders)
	var sending sync.WaitGroup
	for i := range senders {
		sending.Go(func() {
			for errs[i] == nil && taken.Add(bodyBytes) <= int64(size) {
				errs[i] = retry(ctx, "filling the cluster", send)
			}
		})
	}
	sending.Wait()
	return cmp.Or(errs...)
}

// awaitNewNode returns the time from which n4 was ready and had reached a position.
func (c *farCluster) awaitNewNode(ctx context.Context, position uint64) (ready time.Time, err error) {
	if err := c.Nodes()[n4].WaitReady(ctx); err != nil {
		return ready, err
	}
	cl, err := c.newClient(n4)
	if err != nil {
		return ready, err
	}
	err = retry(ctx, "waiting for n4", func(ctx context.Context) error {
		ready = time.Now() // before the question, whose answer may need a round trip to other nodes
		state, err := cl.state(ctx)
		if err == nil && state.Position < position {
			err = fmt.Errorf("it is at %d of %d", state.Position, position)
		}
		return err
	})
	return ready, err
}

// measureUploads uploads files of 5 MB one after the other, in turn at n1 and at n3. Its own time limit
// is so generous that only the system's limits matter.
func measureUploads(ctx context.Context, c *farCluster, s farSettings) ([]reading, error) {
	const size, limit = 5e6, 5 * time.Minute
	m := reading{row: "upload"}
	for round := range s.uploads {
		at := []int{n1, n3}[round%2]
		uploading, cancel := context.WithTimeout(ctx, limit)
		began := time.Now()
		err := c.clients[at].upload(uploading, randomBytes(size))
		cancel()
		result := fmt.Sprintf("at %s: %s", farHosts[at], formatTime(time.Since(began)))
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(err, errNoFiles):
			return []reading{{row: "upload", value: math.NaN(), text: err.Error()}}, nil
		case err != nil:
			m.value++
			result += fmt.Sprintf(", FAILED (%.200s)", err)
		}
		m.notef("%s", result)
		c.logf("%d of %d %s", round+1, s.uploads, result)
		pause.For(ctx, 5*time.Second)
	}
	m.text = fmt.Sprintf("%.0f of %d", m.value, s.uploads)
	plain, err := c.timePlainTCP(ctx, n1, n2, size)
	if err != nil {
		return nil, err
	}
	m.notef("plain TCP from n1 to n2, afterwards: %s", formatTime(plain))
	return []reading{m}, nil
}
