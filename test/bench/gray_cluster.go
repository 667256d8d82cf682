package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/test/lab/netns"
	"github.com/parley-chat/parley/test/lab/slowsync"
)

// grayClient uses a chosen node of a system. Nodes are given by their indexes. It is safe for
// concurrent use, but only one watch may run at a time.
type grayClient interface {
	// write makes one attempt to store a message through a node.
	write(ctx context.Context, node int, body string) error
	// read reads through a node, with the strongest consistency that the system has.
	read(ctx context.Context, node int) error
	// watch calls deliver for each message of write that no earlier watch has delivered. It returns
	// when the node's stream ends.
	watch(ctx context.Context, node int, deliver func(body string)) error
}

// alertSender is a grayClient of a system that has the figure alertDelay.
type alertSender interface {
	// sendAlert begins at a node, and retries until its alert is stored or ctx is done.
	sendAlert(ctx context.Context, node int) error
}

// nodeClients implements write and read of grayClient with a client for each node.
type nodeClients []farClient

func (n nodeClients) write(ctx context.Context, node int, body string) error {
	return n[node].send(ctx, chatRoom, body)
}

func (n nodeClients) read(ctx context.Context, node int) error { return n[node].read(ctx) }

// clientHost is the host of all clients. No fault affects it.
const clientHost = "clients"

// grayCluster is a cluster of a system in a network of its own, in which the fault of a row is measured.
type grayCluster struct {
	labCluster
	row   grayRow
	net   *netns.Net
	dial  dialFunc                         // connects from clientHost
	disks map[string]*slowsync.Disk        // by the name of the node; empty unless the row delays syncs
	logf  func(format string, args ...any) // reports progress

	// start sets the following fields.
	sick, healthy, third int // the roles: healthy follows, and third leads unless the sick node does
	direct               grayClient
	library              farClient // knows all nodes
}

// newGrayCluster prepares the network and the disks. It starts no node. The caller must call close.
func newGrayCluster(sys farSystem, row grayRow, workDir string, logf func(string, ...any)) (*grayCluster, error) {
	dir, err := os.MkdirTemp(workDir, "")
	if err != nil {
		return nil, err
	}
	c := &grayCluster{labCluster: labCluster{farSystem: sys, dir: dir}, row: row, logf: logf}
	hosts := farHosts[:len(initialNodes)]
	if c.net, err = netns.New(append(slices.Clone(hosts), clientHost)...); err != nil {
		return nil, err
	}
	c.dial = c.net.Dialer(clientHost)
	if err := c.addDisks(hosts); err != nil {
		return nil, errors.Join(err, c.closeHosts())
	}
	cfg := local.Config{
		Binary: sys.binary, Args: sys.args, Dir: dir,
		ClientPort: 3000, PeerPort: 7000, OpsPort: 8080, Wrap: c.wrap, Dial: c.dial,
	}
	for _, host := range hosts {
		cfg.Hosts = append(cfg.Hosts, c.net.Addr(host))
	}
	if c.Cluster, err = local.New(cfg); err != nil {
		return nil, errors.Join(err, c.closeHosts())
	}
	return c, nil
}

// addDisks gives each host a disk that can become slow, if the row needs that.
func (c *grayCluster) addDisks(hosts []string) error {
	if c.row.syncDelay == 0 {
		return nil
	}
	c.disks = make(map[string]*slowsync.Disk)
	for _, host := range hosts {
		disk, err := slowsync.New()
		if err != nil {
			return err
		}
		c.disks[host] = disk
	}
	return nil
}

// wrap runs a node on its host, and with its disk.
func (c *grayCluster) wrap(node string, argv []string) []string {
	if disk := c.disks[node]; disk != nil {
		argv = disk.Command(argv)
	}
	return c.net.Command(node, argv)
}

// start starts the nodes and the clients, and assigns the roles. It returns when all clients have
// been served.
func (c *grayCluster) start(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("no working cluster within a minute"))
	defer cancel()
	if err := c.Start(); err != nil {
		return err
	}
	if err := c.WaitReady(ctx); err != nil {
		return err
	}
	for _, node := range c.Nodes() {
		cl, err := c.openClient(c.dial, node)
		if err != nil {
			return err
		}
		c.clients = append(c.clients, cl)
	}
	if err := retry(ctx, "preparing the rooms", c.clients[n1].prepare); err != nil {
		return err
	}
	if c.direct, err = c.connectGray(ctx, c); err != nil {
		return err
	}
	for _, i := range initialNodes {
		use := func(ctx context.Context) error {
			return errors.Join(c.direct.write(ctx, i, "hello"), c.direct.read(ctx, i))
		}
		if err := retry(ctx, "using "+farHosts[i], use); err != nil {
			return err
		}
	}
	if !pause.For(ctx, 2*time.Second) { // the fault must not meet a cluster that is still settling
		return context.Cause(ctx)
	}
	if err := c.assignRoles(ctx); err != nil {
		return err
	}
	// The healthy node comes first, which favours a library that stays with the first node.
	nodes := c.Nodes()
	if c.library, err = c.openClient(c.dial, nodes[c.healthy], nodes[c.third], nodes[c.sick]); err != nil {
		return err
	}
	return retry(ctx, "using all nodes", c.library.probe)
}

// assignRoles takes the leader as it is. After a transfer, a system might be reluctant to change it again.
func (c *grayCluster) assignRoles(ctx context.Context) error {
	leader, _, err := c.awaitLeader(ctx, initialNodes)
	if err != nil {
		return err
	}
	c.sick, c.healthy, c.third = nextNode(leader), nextNode(nextNode(leader)), leader
	if c.row.sickLeader {
		c.sick, c.third = c.third, c.sick
	}
	c.logf("%s leads, and %s will be sick", farHosts[leader], farHosts[c.sick])
	return nil
}

func nextNode(node int) int { return (node + 1) % len(initialNodes) }

// injectFault makes the disks and the network faulty, as the row says.
func (c *grayCluster) injectFault() error {
	for host, disk := range c.disks {
		if c.row.everyDisk || host == farHosts[c.sick] {
			disk.SetDelay(c.row.syncDelay)
		}
	}
	if c.row.network == nil {
		return nil
	}
	return c.net.Set(c.row.network(farHosts[c.sick], farHosts[c.healthy], farHosts[c.third])...)
}

// restartDelay is the time after which a node that has exited is started again, as by Parley's systemd unit.
const restartDelay = time.Second

// supervise restarts a node whenever it exits, until ctx is done. If the row kills this node, it does that instead.
func (c *grayCluster) supervise(ctx context.Context, i int) error {
	node := c.Nodes()[i]
	if c.row.killLeader && i == c.third {
		if pause.For(ctx, killDelay) {
			node.Kill()
		}
		return nil
	}
	for {
		select {
		case <-node.Exited():
		case <-ctx.Done():
			return nil
		}
		c.logf("%s has exited: %.150s", node.Name, node.LastLog())
		if !pause.For(ctx, restartDelay) {
			return nil
		}
		if err := node.Start(); err != nil {
			return fmt.Errorf("restarting: %w", err)
		}
	}
}

// close removes the cluster, its disks and its network. The arguments are those of [labCluster.close].
func (c *grayCluster) close(logDir, label string) error {
	return errors.Join(c.labCluster.close(logDir, label), c.closeHosts())
}

func (c *grayCluster) closeHosts() error {
	errs := []error{c.net.Close()}
	for _, disk := range c.disks {
		errs = append(errs, disk.Close())
	}
	return errors.Join(errs...)
}
