package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/test/lab/netns"
)

// The nodes of a far cluster, as indexes. n4 stands beside n3, and runs only once it has been added.
const (
	n1 = iota
	n2
	n3
	n4
)

var (
	farHosts     = []string{"n1", "n2", "n3", "n4"}
	initialNodes = []int{n1, n2, n3}
	followers    = []int{n2, n3}
)

// roundTrips are the round trips n1–n2, n1–n3 and n2–n3. It implements flag.Value.
type roundTrips [3]time.Duration

func (r *roundTrips) String() string {
	return fmt.Sprintf("%d,%d,%d", r[0].Milliseconds(), r[1].Milliseconds(), r[2].Milliseconds())
}

// Set parses three numbers of milliseconds.
func (r *roundTrips) Set(text string) error {
	parts := strings.Split(text, ",")
	if len(parts) != len(r) {
		return errors.New("want three numbers, such as 80,150,230")
	}
	for i, part := range parts {
		ms, err := strconv.Atoi(part)
		if err != nil || ms < 1 || ms > 2000 {
			return fmt.Errorf("%q: want 1 to 2000 ms", part)
		}
		r[i] = time.Duration(ms) * time.Millisecond
	}
	return nil
}

func (r roundTrips) describe() string {
	return fmt.Sprintf("n1–n2 %v, n1–n3 %v, n2–n3 %v", r[0], r[1], r[2])
}

func (r roundTrips) between(a, b int) time.Duration {
	a, b = min(a, n3), min(b, n3) // n4 is where n3 is
	if a == b {
		return 0
	}
	return r[a+b-1]
}

// commitFloor is the least time in which n1, the leader, can hear from a majority.
func (r roundTrips) commitFloor() time.Duration { return min(r.between(n1, n2), r.between(n1, n3)) }

// deliveryFloor is the least time in which a message gets from one node to the leader, is committed,
// and gets from there to a node. If both nodes are the same, that is also the floor of a send.
func (r roundTrips) deliveryFloor(from, to int) time.Duration {
	return r.between(from, n1)/2 + r.commitFloor() + r.between(n1, to)/2
}

// lines describes all lines of a cluster. The zero value has no delay and no limits.
type lines struct {
	trips roundTrips
	loss  float64 // fraction of packets
	mbit  float64
}

func cleanLines(s farSettings) lines { return lines{trips: s.trips, mbit: 100} }
func lossyLines(s farSettings) lines { return lines{trips: s.trips, loss: 0.01, mbit: 20} }

// farCluster is a running cluster of a system in a network of its own, with a client beside each node.
type farCluster struct {
	labCluster
	wan     *netns.WAN
	earlier netns.Traffic                    // what was sent before the last setLines
	logf    func(format string, args ...any) // reports progress
	formed  bool                             // the initial nodes have formed the cluster
}

// startFarCluster starts three nodes, and returns when n1 leads and each client has sent a message.
func startFarCluster(
	ctx context.Context, sys farSystem, workDir, logDir string, l lines, logf func(string, ...any),
) (*farCluster, error) {
	dir, err := os.MkdirTemp(workDir, "")
	if err != nil {
		return nil, err
	}
	c := &farCluster{labCluster: labCluster{farSystem: sys, dir: dir}, logf: logf}
	if c.wan, err = netns.NewWAN(farHosts...); err != nil {
		return nil, err
	}
	c.setLines(l)
	cfg := local.Config{
		Binary: sys.binary, Args: sys.args, Dir: dir, Nodes: len(farHosts),
		ClientPort: 3000, PeerPort: 7000, OpsPort: 8080, Wrap: c.wrap, Dial: c.dialLocally,
	}
	for _, host := range farHosts {
		cfg.Hosts = append(cfg.Hosts, c.wan.Addr(host))
	}
	if c.Cluster, err = local.New(cfg); err != nil {
		return nil, errors.Join(err, c.wan.Close())
	}
	err = c.form(ctx)
	if err == nil {
		err = c.settle(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, c.close(logDir, sys.name+", start"))
	}
	return c, nil
}

// form starts the initial nodes, connects their clients, and creates the rooms.
func (c *farCluster) form(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("no working cluster within a minute"))
	defer cancel()
	// The second start is with n4 in --members, because Parley's join secret admits only those names.
	for _, c.formed = range []bool{false, true} {
		for _, i := range initialNodes {
			if err := c.Nodes()[i].Restart(); err != nil {
				return err
			}
		}
		if err := c.WaitReady(ctx); err != nil {
			return err
		}
	}
	for _, i := range initialNodes {
		cl, err := c.newClient(i)
		if err != nil {
			return err
		}
		c.clients = append(c.clients, cl)
	}
	return retry(ctx, "preparing the rooms", c.clients[n1].prepare)
}

// wrap runs a node on its host. The initial nodes form the cluster without n4.
func (c *farCluster) wrap(node string, argv []string) []string {
	if spare := c.Nodes()[n4]; node != spare.Name && !c.formed {
		members := slices.Index(argv, "--members") + 1
		argv[members] = strings.TrimSuffix(argv[members], ","+spare.Name+"="+spare.Peer)
	}
	return c.wan.Command(node, argv)
}

// dialLocally connects to a node from its own host, so that no line is in between.
func (c *farCluster) dialLocally(ctx context.Context, network, addr string) (net.Conn, error) {
	for _, host := range farHosts {
		if strings.HasPrefix(addr, c.wan.Addr(host)+":") {
			return c.wan.Dial(ctx, host, network, addr)
		}
	}
	return nil, fmt.Errorf("no node has the address %s", addr)
}

// newClient connects a client that can reach only the node beside it. It is closed with the cluster.
func (c *farCluster) newClient(i int) (farClient, error) {
	node := c.Nodes()[i]
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != node.Client { // clients learn of the other nodes
			return nil, fmt.Errorf("this client uses only %s", node.Name)
		}
		return c.dialLocally(ctx, network, addr)
	}
	return c.openClient(dial, node)
}

func (c *farCluster) setLines(l lines) {
	c.earlier = c.countPackets()
	for a := range farHosts {
		for b := range a {
			line := netns.Line{RoundTrip: l.trips.between(a, b), Jitter: 0.05, Loss: l.loss, Mbit: l.mbit}
			c.wan.SetLine(farHosts[a], farHosts[b], line)
		}
	}
}

// settle makes n1 the leader, and waits until a message through each node is acknowledged.
func (c *farCluster) settle(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Minute, errors.New("not done within two minutes"))
	defer cancel()
	for {
		leader, _, err := c.awaitLeader(ctx, initialNodes)
		if err != nil {
			return err
		}
		if leader == n1 {
			break
		}
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		err = c.clients[leader].transfer(attempt, farHosts[n1])
		cancel()
		if err != nil {
			c.logf("moving the leadership from %s to n1: %v", farHosts[leader], err)
		}
		if !pause.For(ctx, 2*time.Second) {
			return fmt.Errorf("making n1 the leader: %w", context.Cause(ctx))
		}
	}
	for _, i := range initialNodes {
		send := func(ctx context.Context) error { return c.clients[i].send(ctx, bulkRoom, "hello") }
		if err := retry(ctx, "sending through "+farHosts[i], send); err != nil {
			return err
		}
	}
	return nil
}

// countPackets returns the number of packets that all hosts have sent, and how many of them were late.
func (c *farCluster) countPackets() (sum netns.Traffic) {
	for _, host := range farHosts {
		sent := c.wan.Sent(host)
		sum.Packets += sent.Packets
		sum.Late += sent.Late
	}
	return sum
}

// latePackets returns the fraction of the packets since setLines that this process has delivered late.
func (c *farCluster) latePackets() float64 {
	now := c.countPackets()
	return float64(now.Late-c.earlier.Late) / float64(max(now.Packets-c.earlier.Packets, 1))
}

// close removes the cluster and its network. The arguments are those of [labCluster.close].
func (c *farCluster) close(logDir, label string) error {
	return errors.Join(c.labCluster.close(logDir, label), c.wan.Close())
}
