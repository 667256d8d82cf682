package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/cmd/parley/chaos/check"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/node"
)

// Cluster is a cluster in this process. Each node has a host of its own.
type Cluster struct {
	net            *Net
	dir            string
	names          []string // the members; a change replaces the slice, under mu
	spares         []string // the hosts on which Add can start further nodes
	members        []string // --members, if it differs from names
	log            *slog.Logger
	replicas       *check.Replicas
	flushes        *flushes // nil if fsync cannot be intercepted on this machine
	trailing       uint64   // node.Config.TrailingLogs
	wrongClockHost string   // the host whose clock is wrong

	upload  chan struct{} // makes the load send a file now; may be nil
	flipped bool          // a fault has changed a bit on a disk

	mu       sync.Mutex
	hosts    map[string]*host
	secret   string // the join secret of hosts that begin without data
	problems []string
	ending   sync.WaitGroup // killed processes that have not shut down yet
	copies   copies
}

// host is a simulated machine, which runs at most one node at a time.
type host struct {
	name   string
	dir    string // data directory of the latest process
	starts int
	port   *Port      // nil: no process
	node   *node.Node // nil: no process
	join   bool       // it has lost its data once: it must join
	secret string     // its --join-secret

	voteDelay atomic.Int64 // a time.Duration; see SlowVotes
}

// joinSecret is the --join-secret of all nodes, until Recover changes it.
const joinSecret = "the secret of the simulation"

// logBytes is the limit of each log. It is low, so that old entries are deleted all the time.
const logBytes = 64 << 10

// spareHosts is how many nodes can be added to a cluster.
const spareHosts = 2

// NewCluster returns a cluster of the nodes n1, n2 and so on, on a network of its own. No node runs
// yet. Their data will be in dir, which must exist.
func NewCluster(seed uint64, dir string, nodes int, topology Topology, log *slog.Logger) *Cluster {
	c := &Cluster{
		net: NewNet(rand.New(rand.NewPCG(seed, 3))), dir: dir, log: log, replicas: check.NewReplicas(),
		hosts: make(map[string]*host), secret: joinSecret,
		copies: copies{rng: rand.New(rand.NewPCG(seed, 2)), tries: make(map[string]int)},
	}
	for i := range nodes {
		c.names = append(c.names, fmt.Sprint("n", i+1))
	}
	for i := range spareHosts {
		c.spares = append(c.spares, fmt.Sprint("n", nodes+i+1))
	}
	topology.Apply(c.net, slices.Concat(c.names, c.spares))
	return c
}

// wrongClock returns the time of a clock that jumps every few seconds: it is a year behind, right,
// or a year ahead.
func wrongClock() time.Time {
	now := time.Now()
	return now.AddDate(int(now.Unix()/4%3)-1, 0, 0)
}

// config returns the configuration of a process on a host.
func (c *Cluster) config(m *host) node.Config {
	clock := time.Now
	if m.name == c.wrongClockHost {
		clock = wrongClock
	}
	members := c.members
	if members == nil {
		members = c.names
	}
	return node.Config{
		Name: m.name, Dir: m.dir, Members: members, Join: m.join, Network: m.port, LogStageBytes: 1 << 20, // small, so that it gets full
		JoinSecret: m.secret, ClientAddr: m.name + ":3000", PeerAddr: m.name + peerPort,
		SnapshotInterval: 2 * time.Second, TrailingLogs: c.trailing, Clock: clock,
		LogBytes: logBytes,
		Logger:   c.log.With("node", m.name, "start", m.starts),

		WrapStableStore: func(s raft.StableStore) raft.StableStore { return slowStableStore{s, &m.voteDelay} },
	}
}

// host returns a host. All hosts exist from the beginning.
func (c *Cluster) host(name string) *host {
	m := c.hosts[name]
	if m == nil {
		m = &host{name: name, dir: filepath.Join(c.dir, name+".0"), secret: c.secret}
		c.hosts[name] = m
	}
	return m
}

// Start runs a process on a host, on the data that the last one has left.
func (c *Cluster) Start(name string) error {
	c.mu.Lock()
	m := c.host(name)
	m.starts++
	port := c.net.Listen(name, c.replicas.Leads)
	m.port = port
	cfg := c.config(m)
	c.mu.Unlock()
	n, err := node.Open(context.Background(), cfg)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		port.Kill()
		m.port = nil
		return err
	}
	m.node = n
	port.Serve(n)
	return nil
}

// running returns the names of the hosts with a process.
func (c *Cluster) running() (names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range c.names {
		if m := c.hosts[name]; m != nil && m.node != nil {
			names = append(names, name)
		}
	}
	return names
}

func (c *Cluster) node(name string) *node.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m := c.hosts[name]; m != nil {
		return m.node
	}
	return nil
}

// leader returns a node that believes to lead, or "".
func (c *Cluster) leader() string {
	for _, name := range c.running() {
		if n := c.node(name); n != nil {
			if l, _ := n.Leadership(); l.Self {
				return name
			}
		}
	}
	return ""
}

// disconnect closes the connections of a process for good.
func (c *Cluster) disconnect(name string) (m *host, n *node.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m = c.hosts[name]
	n = m.node
	if n == nil {
		return m, nil
	}
	m.port.Kill()
	m.port, m.node = nil, nil
	return m, n
}

// Crash simulates kill -9. At one moment, it closes the connections of the process and copies its
// directory. The old node can still change the old directory, but the next process uses the copy.
// If report is true, the other nodes learn of the crash at once.
func (c *Cluster) Crash(name string, report bool) {
	c.awaitWrite(name)
	m, n := c.disconnect(name)
	if n == nil {
		return
	}
	now, err := c.copies.take(m.dir)
	c.replace(m, n, now, err, report)
}

// PowerLoss cuts the power of several hosts at one moment, if possible during an fsync. Messages
// that they have just sent do not arrive. The synced parts of their files are left, and a random
// part of the rest. PowerLoss returns false if fsync cannot be intercepted on this machine.
func (c *Cluster) PowerLoss(rng *rand.Rand, report bool, names ...string) bool {
	disks := c.track(rng, names, &outage{left: rng.IntN(12), onBegin: c.cutPower(names)})
	if disks == nil {
		return false
	}
	pause.Notify(c.upload) // otherwise the power is seldom lost during an upload
	if rng.IntN(3) == 0 {  // during a checkpoint
		for _, name := range names {
			n := c.node(name)
			c.ending.Go(func() { n.Digest() })
		}
	}
	for i := 0; i < 100 && !disks[0].over(); i++ {
		time.Sleep(time.Duration(rng.Int64N(int64(4 * time.Millisecond))))
	}
	c.finishPowerLoss(names, disks, report)
	return true
}

// PowerLossAfter is like PowerLoss, but cuts the power when wait returns. Nothing is left of what the hosts
// have written meanwhile without syncing it. No node may start or stop during wait.
func (c *Cluster) PowerLossAfter(rng *rand.Rand, names []string, wait func()) bool {
	disks := c.track(rng, names, &outage{left: math.MaxInt, total: true, onBegin: c.cutPower(names)})
	if disks == nil {
		return false
	}
	wait()
	c.finishPowerLoss(names, disks, false)
	return true
}

// cutPower returns a function after which no message of the hosts' current processes arrives.
func (c *Cluster) cutPower(names []string) func() {
	var ports []*Port
	for _, name := range names {
		ports = append(ports, c.net.port(name))
	}
	return func() {
		for _, p := range ports {
			p.powerLost.Store(true)
		}
	}
}

// finishPowerLoss ends the processes on the hosts, and leaves them what has survived on their disks.
func (c *Cluster) finishPowerLoss(names []string, disks []*disk, report bool) {
	c.flushes.finish(disks...)
	for i, name := range names {
		m, n := c.disconnect(name)
		c.copies.note("as a loss of power leaves it", disks[i].lost)
		c.replace(m, n, disks[i].after, disks[i].err, report)
	}
}

// DiskError makes one of a node's next fsyncs fail, and all later ones. The node must then exit
// (fail-stop), and its data are left as after a power loss. The returned function ends the
// fault, and reports whether the node has exited.
func (c *Cluster) DiskError(rng *rand.Rand, report bool, name string) (ended func() bool) {
	disks := c.track(rng, []string{name}, &outage{left: rng.IntN(12), refuse: syscall.EIO})
	if disks == nil {
		return nil
	}
	d, n := disks[0], c.node(name)
	enough, gone := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(gone)
		select {
		case <-n.Done():
		case <-enough:
			if d.over() && !within(exitsWithin, func() bool { return n.Err() != nil }) {
				c.problem("%s keeps running although its disk has failed", name)
			}
		}
		c.flushes.finish(d)
		if n.Err() == nil {
			return
		}
		m, _ := c.disconnect(name)
		c.copies.note("as a failed disk leaves it", d.lost)
		c.replace(m, n, d.after, d.err, report)
	}()
	return func() bool {
		close(enough)
		<-gone
		return c.node(name) == nil
	}
}

// exitsWithin is how soon a node must exit after its disk has failed.
const exitsWithin = 10 * time.Second

// track begins to track the disks of nodes. It returns nil if that is not possible.
func (c *Cluster) track(rng *rand.Rand, names []string, what *outage) (disks []*disk) {
	if c.flushes == nil {
		return nil
	}
	for _, name := range names {
		disks = append(disks, &disk{
			dir: c.dirOf(name) + string(filepath.Separator), outage: what, rng: rand.New(rand.NewPCG(rng.Uint64(), 0)),
		})
	}
	synctest.Wait() // until no node writes
	if err := c.flushes.track(disks...); err != nil {
		c.problem("reading the data of %v: %v", names, err)
		return nil
	}
	return disks
}

// replace gives a host a copy of its data for the next process, and shuts down the old
// process.
func (c *Cluster) replace(m *host, n *node.Node, now image, err error, report bool) {
	to, old := filepath.Join(c.dir, fmt.Sprintf("%s.%d", m.name, m.starts)), m.dir
	if err == nil {
		err = now.write(to)
	}
	if err != nil {
		c.problem("copying the data of %s: %v", m.name, err)
	}
	m.dir = to
	if report {
		c.reportCrash(m.name)
	}
	failed := n.Err() != nil // because of the fault
	c.ending.Go(func() { c.shutDown(n, m.name, old, failed) })
}

// awaitWrite waits until a node sends or gets log entries, because then it is about to
// write. It waits for 20 ms at most.
func (c *Cluster) awaitWrite(name string) {
	c.mu.Lock()
	m := c.hosts[name]
	var writes <-chan struct{}
	if m.port != nil {
		writes = m.port.nextWrite()
	}
	c.mu.Unlock()
	t := time.NewTimer(20 * time.Millisecond)
	defer t.Stop()
	select {
	case <-writes:
	case <-t.C:
	}
}

// reportCrash tells the other nodes that a node has crashed.
func (c *Cluster) reportCrash(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range c.hosts {
		if m.port != nil && m.name != name {
			m.port.ReportCrash(name)
		}
	}
}

// shutDown stops the goroutines of a node whose crash was simulated, and deletes its old directory.
func (c *Cluster) shutDown(n *node.Node, name, dir string, failed bool) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	// After a disk error, the last checkpoint may fail too. But the node must still stop in time.
	if err := n.Shutdown(ctx); err != nil && (!failed || ctx.Err() != nil) {
		c.problem("%s does not shut down after a crash: %v", name, err)
	}
	if !failed {
		c.checkFailure(name, n)
	}
	if err := os.RemoveAll(dir); err != nil {
		c.problem("%v", err)
	}
}

// checkFailure reports a problem if a node has exited by itself.
func (c *Cluster) checkFailure(name string, n *node.Node) {
	if err := n.Err(); err != nil {
		c.problem("%s has exited by itself: %v", name, err)
	}
}

// Stop shuts a node down gracefully, as SIGTERM does.
func (c *Cluster) Stop(name string) {
	c.mu.Lock()
	m := c.hosts[name]
	n := m.node
	m.node = nil
	c.mu.Unlock()
	if n == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := n.Shutdown(ctx); err != nil {
		c.problem("stopping %s: %v", name, err)
	}
	c.checkFailure(name, n)
	c.mu.Lock()
	defer c.mu.Unlock()
	m.port.Kill()
	m.port = nil
}

// Wipe deletes the data of a host without a process. The next process joins the cluster.
func (c *Cluster) Wipe(name string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.hosts[name]
	if m.node != nil {
		return errors.New("it runs")
	}
	m.join, m.secret = true, c.secret
	return os.RemoveAll(m.dir)
}

// Restore makes a new generation of the cluster from a copy of a node's data. No process may run. The
// other nodes lose their data and join.
func (c *Cluster) Restore(name string, copied image) error {
	for _, other := range c.names {
		if err := c.Wipe(other); err != nil {
			return err
		}
	}
	dir := c.dirOf(name)
	if err := copied.write(dir); err != nil {
		return err
	}
	if _, err := node.Recover(node.RecoverConfig{Dir: dir, Name: name}); err != nil {
		return err
	}
	for _, name := range c.names {
		if err := c.Start(name); err != nil {
			return err
		}
	}
	return nil
}

// Recover kills a node, makes it the only member of a new generation, and starts it. The others keep running,
// with the old join secret. With the same one, a node whose answer is lost could join both clusters.
func (c *Cluster) Recover(name string) error {
	_, before := c.net.port(name).Trusted()
	c.Crash(name, true)
	c.mu.Lock()
	c.secret += "!"
	c.hosts[name].secret = c.secret
	c.mu.Unlock()
	if _, err := node.Recover(node.RecoverConfig{Dir: c.dirOf(name), Name: name}); err != nil {
		return err
	}
	if err := c.Start(name); err != nil {
		return err
	}
	c.net.keys.recordRecovery(before)
	return nil
}

// Close stops all nodes, and waits for those that were killed before.
func (c *Cluster) Close() {
	var wg sync.WaitGroup
	for _, name := range c.running() {
		wg.Go(func() { c.stopAtOnce(name) })
	}
	wg.Wait()
	c.ending.Wait()
}

// stopAtOnce stops a node without a transfer of leadership.
func (c *Cluster) stopAtOnce(name string) {
	m, n := c.disconnect(name)
	if n == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := n.Shutdown(ctx); err != nil {
		c.problem("stopping %s: %v", m.name, err)
	}
	c.checkFailure(name, n)
}

func (c *Cluster) problem(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.problems = append(c.problems, fmt.Sprintf(format, args...))
}

// Problems describes what should not have happened.
func (c *Cluster) Problems() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Concat(c.problems, c.net.keys.violations())
}

// compare records the digest of a node's state, for comparison with the other nodes.
func (c *Cluster) compare(name string) (index uint64, sum string, err error) {
	n := c.node(name)
	if n == nil {
		return 0, "", errors.New("it does not run")
	}
	index, sum, err = n.Digest()
	if err == nil {
		c.replicas.State(name, index, sum)
	}
	return index, sum, err
}

// dirOf returns the directory of a host's data.
func (c *Cluster) dirOf(name string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hosts[name].dir
}
