package matrix

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/lab/netns"
)

// networkScenarios returns the scenarios with partitions and packet loss. Each node runs in a
// network namespace of its own, and the clients in two further ones.
func networkScenarios() []scenario {
	scenarios := []scenario{
		{
			name:   "net-minority-leader",
			sample: true,
			fault:  "the leader is cut off from the other nodes, not from clients, three times",
			expect: "another node leads within 10 s; the old leader acknowledges no command and answers no query",
			run:    func(e *env) { minorityLeader(e, repetitions(3)) },
		},
		{
			name:   "net-split-3-2",
			fault:  "five nodes split into three and two, the leader being on either side, twice",
			expect: "the three commit within 10 s; the two acknowledge no command and answer no query",
			run:    splitFive,
		},
		{
			name:   "net-leader-mute",
			fault:  "what the leader sends to the other nodes is lost, what they send arrives",
			expect: "commits within 10 s; the term grows by at most 3 within a minute (20 s, unless LONG=1)",
			run:    func(e *env) { oneWay(e, "leader mute", true, true) },
		},
		{
			name:   "net-leader-deaf",
			fault:  "what the other nodes send to the leader is lost, what it sends arrives",
			expect: "the same",
			run:    func(e *env) { oneWay(e, "leader deaf", true, false) },
		},
		{
			name:   "net-follower-mute",
			fault:  "what a follower sends to the other nodes is lost, what they send arrives",
			expect: "the same",
			run:    func(e *env) { oneWay(e, "follower mute", false, true) },
		},
		{
			name:   "net-follower-deaf",
			fault:  "what the other nodes send to a follower is lost, what it sends arrives",
			expect: "the same",
			run:    func(e *env) { oneWay(e, "follower deaf", false, false) },
		},
		{
			name:   "net-bridge",
			fault:  "the leader and a follower cannot reach each other, but the third node reaches both",
			expect: "the same",
			run:    func(e *env) { bridge(e, false) },
		},
		{
			name:   "net-refused",
			fault:  "the same, but a firewall between the two answers that the port is closed, as if the process were dead",
			expect: "the same",
			run:    func(e *env) { bridge(e, true) },
		},
		{
			name:   "net-client-cut",
			fault:  "clients are cut off from the leader only, three times",
			expect: "they have acknowledgements within 10 s, through other nodes",
			run:    clientCut,
		},
		{
			name:   "net-follower-cut",
			fault:  "a follower is cut off and healed, three times",
			expect: "no pause in writing of more than 5 s; it has caught up within 30 s",
			run:    followerCut,
		},
		{
			name: "net-readers",
			fault: "the leader, and then a follower in both directions and in each, is cut off from the other nodes, " +
				"not from its readers; then a follower with readers gets a slow disk",
			expect: "within 8 s, the Go client and the web client continue at another node, and gRPC and JSON streams " +
				"end with UNAVAILABLE; IRC clients get a notice and stay connected; the web client names the sick node",
			needs: []requirement{needFUSE},
			run:   cutReaders,
		},
		{
			name:   "net-loss-10",
			fault:  "10 % of all packets are lost, for 20 s",
			expect: "no pause in writing of more than 10 s",
			run:    func(e *env) { losePackets(e, 10, 10*time.Second) },
		},
		{
			name:  "net-loss-30",
			fault: "30 % of all packets between nodes are lost, for 20 s",
			run:   func(e *env) { losePackets(e, 30, 0) },
		},
		{
			name:   "net-256-kbit",
			fault:  "no node sends more than 256 kbit/s, for 20 s",
			expect: "no pause in writing of more than 10 s",
			run:    limitBandwidth,
		},
		{
			name:  "net-flapping",
			fault: "the leader's links fail and come back, each for 50 to 600 ms, for 20 s",
			run:   flapping,
		},
	}
	for i := range scenarios {
		scenarios[i].needs = append(scenarios[i].needs, needNetwork)
	}
	return scenarios
}

var needNetwork = requirement{"root, `ip`, `nft`, `tc`", func() string {
	n, err := netns.New("a")
	if err != nil {
		return err.Error()
	}
	_ = n.Close() // nothing runs in it
	return ""
}}

// The network namespaces of clients: one for the main load, and one for further clients.
const (
	clientHost  = "clients"
	client2Host = "clients2"
)

// startNet starts a cluster in a network of its own.
func startNet(e *env, s setup) *netns.Net {
	e.Helper()
	setDefault(&s.nodes, 3)
	n, err := netns.New(append(nodeHosts(s.nodes), clientHost, client2Host)...)
	if err != nil {
		e.Fatal(err)
	}
	e.Cleanup(func() {
		if err := n.Close(); err != nil {
			e.Error(err)
		}
	})
	e.startOn(&n.Hosts, s)
	return n
}

// nodeHosts returns the names of the hosts for a number of nodes. They are those of the nodes.
func nodeHosts(nodes int) (hosts []string) {
	for i := range nodes {
		hosts = append(hosts, fmt.Sprint("n", i+1))
	}
	return hosts
}

// startOn starts a cluster with each node on its host, and the load on clientHost.
func (e *env) startOn(hosts *netns.Hosts, s setup) {
	e.Helper()
	s.configure = func(cfg *local.Config) {
		for _, h := range nodeHosts(s.nodes) {
			cfg.Hosts = append(cfg.Hosts, hosts.Addr(h))
		}
		cfg.ClientPort, cfg.PeerPort, cfg.OpsPort = 3000, 7000, 8080
		cfg.Wrap, cfg.Dial = hosts.Command, hosts.Dialer(clientHost)
	}
	e.start(s)
}

// cut injects network faults, and counts them as one.
func (e *env) cut(n *netns.Net, kind string, faults ...netns.Fault) {
	e.Helper()
	e.fault(kind, "%v", faults)
	if err := n.Set(faults...); err != nil {
		e.Fatal(err)
	}
}

// heal removes all network faults.
func (e *env) heal(n *netns.Net) {
	e.Helper()
	if err := n.Set(); err != nil {
		e.Fatal(err)
	}
	e.note("healed")
	e.healed()
}

func nodeNames(nodes []*local.Node) (all []string) {
	for _, n := range nodes {
		all = append(all, n.Name)
	}
	return all
}

// pinnedClient is a client that can reach only one node. While that node is in a minority, it must
// answer neither a command nor a query.
type pinnedClient struct {
	e      *env
	node   *local.Node
	client *client.Client
	stream check.Stream
	cancel context.CancelFunc
	done   chan int // receives the number of attempts
}

// pinnedConfig configures a client that can reach only one node.
func (e *env) pinnedConfig(n *local.Node) client.Config {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != n.Client { // the client may have learned of other nodes
			return nil, errors.New("this client is pinned to one node")
		}
		return e.Dial(ctx, network, addr)
	}
	return client.Config{Servers: []string{n.Client}, Any: true, Dial: dial}
}

// startPinnedClient starts a client that sends to n and reads from it until stop is called.
func (e *env) startPinnedClient(n *local.Node) *pinnedClient {
	e.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	h := &pinnedClient{
		e: e, node: n, cancel: cancel, done: make(chan int, 1),
		client: harness.NewClientWith(e.T, e.pinnedConfig(n)),
		stream: check.Stream{From: fmt.Sprintf("pinned%d-%s", sumOf(e.faults), n.Name), To: e.load.Users[0]},
	}
	go h.run(ctx)
	return h
}

func (h *pinnedClient) run(ctx context.Context) {
	s, refused := h.client.Session(), 0
	for ctx.Err() == nil {
		n := h.e.load.Log.Send(h.stream)
		try, cancel := context.WithTimeout(ctx, time.Second)
		r, err := s.Do(try, parley.Send{From: h.stream.From, To: h.stream.To, Body: check.Body(h.stream, n)})
		if err == nil && ctx.Err() == nil {
			h.e.Errorf("%s is cut off and answers a send: %+v", h.node.Name, r)
		}
		r, err = h.client.Get(try, parley.Inbox{User: h.stream.To, Limit: -1})
		if err == nil && ctx.Err() == nil {
			h.e.Errorf("%s is cut off and answers a read: %+v", h.node.Name, r)
		}
		cancel()
		refused++
	}
	h.done <- refused
}

// stop stops the client. Call it before the network is healed.
func (h *pinnedClient) stop() {
	h.e.Helper()
	h.cancel()
	if n := <-h.done; n == 0 {
		h.e.Errorf("%s was asked nothing", h.node.Name)
	}
	h.client.Close()
}

func minorityLeader(e *env, times int) {
	n := startNet(e, setup{linearizability: true})
	for range times {
		l := e.leader()
		e.cut(n, "leader in the minority", netns.Split([]string{l.Name}, nodeNames(harness.OtherNodes(e.Cluster, l)))...)
		h := e.startPinnedClient(l)
		e.awaitNewLeader(l, commitsWithin)
		time.Sleep(e.randomDuration(time.Second, 4*time.Second))
		h.stop()
		e.heal(n)
		e.awaitReady()
		e.load.AwaitAcks(500)
	}
}

func splitFive(e *env) {
	n := startNet(e, setup{nodes: 5, linearizability: true})
	for range 2 {
		l := e.leader()
		rest := harness.OtherNodes(e.Cluster, l)
		e.rng.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
		three, two := append(rest[:2:2], l), rest[2:]
		if e.rng.IntN(3) > 0 {
			three, two = rest[:3], append(rest[3:], l)
		}
		e.cut(n, "split 3/2", netns.Split(nodeNames(three), nodeNames(two))...)
		h := e.startPinnedClient(two[e.rng.IntN(2)])
		if !e.load.AcksWithin(commitsWithin) {
			e.Errorf("nothing is committed %v after %v were parted from %v", commitsWithin, nodeNames(three), nodeNames(two))
		}
		time.Sleep(e.randomDuration(2*time.Second, 6*time.Second))
		h.stop()
		e.heal(n)
		e.awaitReady()
		e.load.AwaitAcks(500)
	}
}

// oneWay drops the traffic between one node and the others in one direction: outgoing if mute is
// set, and otherwise incoming.
func oneWay(e *env, kind string, leader, mute bool) {
	n := startNet(e, setup{linearizability: true})
	node := e.leader()
	if !leader {
		node = e.follower()
	}
	var faults []netns.Fault
	for _, other := range nodeNames(harness.OtherNodes(e.Cluster, node)) {
		f := netns.Fault{From: node.Name, To: other}
		if !mute {
			f.From, f.To = f.To, f.From
		}
		faults = append(faults, f)
	}
	e.wantStableAfter(func() { e.cut(n, kind, faults...) })
	e.heal(n)
	e.awaitReady()
}

// bridge cuts the link between the leader and one follower, while the third node reaches both. With
// refuse, connections are rejected instead of dropped.
func bridge(e *env, refuse bool) {
	n := startNet(e, setup{linearizability: true})
	l := e.leader()
	faults, kind := netns.Cut(l.Name, e.follower().Name), "bridge"
	if refuse {
		kind = "refused"
		for i := range faults {
			faults[i].Refuse = true
		}
	}
	e.wantStableAfter(func() { e.cut(n, kind, faults...) })
	e.heal(n)
	e.awaitReady()
}

// wantStableAfter calls happen, and then checks for 20 s (a minute with -long) that commits never
// pause for longer than commitsWithin, and that there are few elections.
func (e *env) wantStableAfter(happen func()) {
	e.Helper()
	const most = 3 // new terms within a minute
	length := 20 * time.Second
	if *harness.Long {
		length = time.Minute
	}
	before := e.monitor.highestTerm()
	gap := e.longestGap(func() {
		happen()
		time.Sleep(length)
	})
	grown := e.monitor.highestTerm() - before
	e.remarks = append(e.remarks, fmt.Sprintf("longest pause %v, %d new terms", gap.Round(time.Millisecond), grown))
	if gap > commitsWithin {
		e.Errorf("nothing was acknowledged for %v", gap)
	}
	if grown > most {
		e.Errorf("the term grew by %d within %v, want at most %d", grown, length, most)
	}
}

func clientCut(e *env) {
	n := startNet(e, setup{linearizability: true})
	cfg := client.Config{Servers: e.Servers(), Dial: n.Dialer(client2Host), Any: true}
	l2 := harness.StartLoad(e.T, cfg, "second-", 2, 2, 0)
	for range 3 {
		l := e.leader()
		e.cut(n, "clients cut off from the leader", netns.Cut(client2Host, l.Name)...)
		time.Sleep(100 * time.Millisecond) // for acknowledgements that were in flight
		if !l2.AcksWithin(commitsWithin) {
			e.Errorf("clients that are cut off from the leader have no acknowledgement after %v", commitsWithin)
		}
		time.Sleep(e.randomDuration(0, 3*time.Second))
		e.heal(n)
		l2.AwaitAcks(500)
	}
	e.finishExtraLoad(l2)
}

// finishExtraLoad stops and checks a second load, and adds its count to the run's remarks.
func (e *env) finishExtraLoad(l *harness.Load) {
	e.Helper()
	v := l.Finish()
	e.remarks = append(e.remarks, fmt.Sprintf("%d acknowledged to others", v.Acknowledged))
}

func followerCut(e *env) {
	n := startNet(e, setup{linearizability: true})
	for range 3 {
		l, f := e.leader(), e.follower()
		e.cut(n, "follower cut off", netns.Split([]string{f.Name}, nodeNames(harness.OtherNodes(e.Cluster, f)))...)
		gap := e.longestGap(func() { time.Sleep(e.randomDuration(time.Second, 5*time.Second)) })
		if gap > 5*time.Second {
			e.Errorf("nothing was acknowledged for %v while %s, a follower, was cut off; %s led", gap, f.Name, l.Name)
		}
		e.heal(n)
		e.awaitCaughtUp(healsWithin)
	}
}

// losePackets drops a percentage of packets for 20 s. If most is 0, it affects only the links between
// nodes. Otherwise it affects clients too, and commits must not pause for longer than most.
func losePackets(e *env, percent int, most time.Duration) {
	n := startNet(e, setup{linearizability: true})
	var faults []netns.Fault
	if most > 0 {
		faults = append(faults, netns.Fault{Loss: percent})
	} else {
		for _, a := range nodeNames(e.Nodes()) {
			for _, b := range nodeNames(e.Nodes()) {
				if a != b {
					faults = append(faults, netns.Fault{From: a, To: b, Loss: percent})
				}
			}
		}
	}
	gap := e.longestGap(func() {
		e.cut(n, fmt.Sprintf("%d %% loss", percent), faults...)
		time.Sleep(20 * time.Second)
	})
	dropped, err := n.Dropped()
	if err != nil || dropped == 0 {
		e.Errorf("%d packets were lost, %v", dropped, err)
	}
	e.remarks = append(e.remarks, fmt.Sprintf("%d packets lost, longest pause %v", dropped, gap.Round(time.Millisecond)))
	if most > 0 && gap > most {
		e.Errorf("nothing was acknowledged for %v", gap)
	}
	e.heal(n)
	e.awaitReady()
}

func limitBandwidth(e *env) {
	// Only two senders: at this rate, replicating the pending messages of four would take 10 s.
	n := startNet(e, setup{linearizability: true, senders: 2})
	limit := func(kbit int) {
		for _, node := range e.Nodes() {
			if err := n.Limit(node.Name, kbit); err != nil {
				e.Fatal(err)
			}
		}
	}
	gap := e.longestGap(func() {
		e.fault("256 kbit/s", "")
		limit(256)
		time.Sleep(20 * time.Second)
	})
	limit(0)
	e.healed()
	e.remarks = append(e.remarks, fmt.Sprintf("longest pause %v", gap.Round(time.Millisecond)))
	if gap > commitsWithin {
		e.Errorf("nothing was acknowledged for %v", gap)
	}
	e.awaitReady()
}

func flapping(e *env) {
	n := startNet(e, setup{linearizability: true})
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); {
		l := e.monitor.leader()
		if l == "" {
			l = e.Nodes()[e.rng.IntN(len(e.Nodes()))].Name
		}
		rest := nodeNames(harness.OtherNodes(e.Cluster, e.Node(l)))
		e.cut(n, "links of the leader fail", netns.Split([]string{l}, rest[:1+e.rng.IntN(2)])...)
		time.Sleep(e.randomDuration(50*time.Millisecond, 600*time.Millisecond))
		e.heal(n)
		time.Sleep(e.randomDuration(50*time.Millisecond, 600*time.Millisecond))
	}
	e.awaitReady()
}
