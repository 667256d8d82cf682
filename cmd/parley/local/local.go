// Package local runs a cluster of `parley serve` processes on this machine. It can kill,
// pause, stop and restart them, and delete their data. `parley dev`, `parley chaos` and
// tests use it.
package local

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Config says which processes to run and where.
type Config struct {
	Binary string // the parley binary; "": the running one
	Dir    string // holds the join secret, and the data and logs of all nodes; made if missing
	Nodes  int    // number of nodes, named n1, n2, …; 0: 3

	// The ports of the first node; the other nodes get the following ones. 0 picks free ports
	// outside the ephemeral range, so that a killed node can get its port again.
	ClientPort, PeerPort, OpsPort int

	IRC        bool     // the nodes also serve IRC, on free ports
	Hosts      []string // each node's address; nil: 127.0.0.1 for all
	ClientHost string   // the address of all nodes for clients; "": as in Hosts
	Args       []string // further flags for every `parley serve`

	// Wrap, if set, changes the command line of a node, for instance to run it in a network
	// namespace. The wrapper must exec the node, so that the PID stays the same.
	Wrap func(node string, argv []string) []string

	// Dial, if set, connects to the nodes. It is needed if this process cannot reach them
	// directly. See [Cluster.Dial].
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)

	// OnExit, if set, is called when a process has exited. It must not wait for the cluster.
	OnExit func(Exit)

	StopTimeout time.Duration // time between SIGTERM and SIGKILL; 0: 20 s
}

// Exit describes how a node's process exited.
type Exit struct {
	Node   *Node
	PID    int
	Err    error         // nil: status 0
	Wanted bool          // Kill or Stop caused it
	After  time.Duration // how long it ran
}

// Cluster is a set of node processes. It is safe for concurrent use. Close ends all of its
// processes and goroutines.
type Cluster struct {
	cfg    Config
	nodes  []*Node
	secret string      // the nodes' --join-secret
	starts chan func() // run on the one thread whose death kills the processes

	close      sync.Once
	closing    chan struct{} // closed: no process may start
	noStarts   chan struct{} // closed: no start is pending
	killed     chan struct{} // closed: all processes have exited
	goroutines sync.WaitGroup
}

// New prepares the directory, the join secret and the ports. It starts no process.
func New(cfg Config) (*Cluster, error) {
	if cfg.Nodes == 0 {
		cfg.Nodes = 3
	}
	if cfg.StopTimeout == 0 {
		cfg.StopTimeout = 20 * time.Second
	}
	if cfg.Binary == "" {
		exe, err := os.Executable()
		if err != nil {
			return nil, err
		}
		cfg.Binary = exe
	}
	if cfg.Dial == nil {
		cfg.Dial = new(net.Dialer).DialContext
	}
	if cfg.Dir == "" {
		return nil, errors.New("local: no directory given")
	}
	if cfg.Nodes < 1 || cfg.Nodes > 99 {
		return nil, fmt.Errorf("local: %d nodes: must be 1 to 99", cfg.Nodes)
	}
	if cfg.Hosts != nil && len(cfg.Hosts) != cfg.Nodes {
		return nil, fmt.Errorf("local: %d hosts for %d nodes", len(cfg.Hosts), cfg.Nodes)
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, err
	}
	c := &Cluster{
		cfg: cfg, starts: make(chan func()),
		closing: make(chan struct{}), noStarts: make(chan struct{}), killed: make(chan struct{}),
	}
	if err := c.layOut(); err != nil {
		return nil, err
	}
	var err error
	if c.secret, err = loadJoinSecret(filepath.Join(cfg.Dir, "join-secret")); err != nil {
		return nil, err
	}
	c.goroutines.Go(c.starter)
	return c, nil
}

// Run is [New] for a cluster that is to start at once. It waits until all nodes are
// ready, for a minute at most.
func Run(ctx context.Context, cfg Config) (*Cluster, error) {
	c, err := New(cfg)
	if err != nil {
		return nil, err
	}
	ready, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("the cluster was not ready within a minute"))
	defer cancel()
	if err = c.Start(); err == nil {
		err = c.WaitReady(ready)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// layOut sets the names, addresses and directories of the nodes.
func (c *Cluster) layOut() error {
	n := c.cfg.Nodes
	ports, err := c.ports()
	if err != nil {
		return err
	}
	for i := range n {
		name := "n" + strconv.Itoa(i+1)
		host := "127.0.0.1"
		if c.cfg.Hosts != nil {
			host = c.cfg.Hosts[i]
		}
		addr := func(host string, kind int) string { return net.JoinHostPort(host, strconv.Itoa(ports[kind][i])) }
		c.nodes = append(c.nodes, &Node{
			Name: name, Client: addr(cmp.Or(c.cfg.ClientHost, host), 0), Peer: addr(host, 1), Ops: addr(host, 2),
			Data: filepath.Join(c.cfg.Dir, name), Log: filepath.Join(c.cfg.Dir, name+".log"),
			c: c,
		})
		if c.cfg.IRC {
			c.nodes[i].IRC = addr(host, 3)
		}
	}
	return nil
}

// loadJoinSecret returns the secret in file. If the file is missing or empty, it stores a random
// secret there.
func loadJoinSecret(file string) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if secret := strings.TrimSpace(string(text)); secret != "" {
		return secret, nil
	}
	secret := rand.Text()
	return secret, os.WriteFile(file, []byte(secret+"\n"), 0o600)
}

// environ returns the environment for the nodes. It omits the PARLEY_* variables, which may be
// meant for this process only, and keeps the nodes from reading the machine's config file.
func environ() []string {
	env := []string{"PARLEY_CONFIG=" + os.DevNull}
	for _, kv := range os.Environ() {
		if !strings.HasPrefix(kv, "PARLEY_") {
			env = append(env, kv)
		}
	}
	return env
}

// Nodes returns the nodes n1, n2, ….
func (c *Cluster) Nodes() []*Node { return c.nodes }

// Node returns the node with this name, or nil.
func (c *Cluster) Node(name string) *Node {
	for _, n := range c.nodes {
		if n.Name == name {
			return n
		}
	}
	return nil
}

// Dial connects to a node's address, as net.Dialer.DialContext does.
func (c *Cluster) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return c.cfg.Dial(ctx, network, addr)
}

// Servers returns the client addresses of all nodes.
func (c *Cluster) Servers() []string {
	var s []string
	for _, n := range c.nodes {
		s = append(s, n.Client)
	}
	return s
}

// Members is the value of the nodes' --members flag.
func (c *Cluster) Members() string {
	var s []string
	for _, n := range c.nodes {
		s = append(s, n.Name+"="+n.Peer)
	}
	return strings.Join(s, ",")
}

// JoinSecret is the value of the nodes' --join-secret flag. The nodes get it in their environment,
// because every user of the machine can read their command lines.
func (c *Cluster) JoinSecret() string { return c.secret }

// Start starts all nodes that are not running.
func (c *Cluster) Start() error {
	for _, n := range c.nodes {
		if n.PID() != 0 {
			continue
		}
		if err := n.Start(); err != nil {
			return err
		}
	}
	return nil
}

// WaitReady waits until all started nodes are ready. It fails at once if one of them exits
// unexpectedly.
func (c *Cluster) WaitReady(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var first error
	var once sync.Once
	var wg sync.WaitGroup
	for _, n := range c.nodes {
		if n.PID() == 0 && !n.exitedUnexpectedly() {
			continue
		}
		wg.Go(func() {
			if err := n.WaitReady(ctx); err != nil {
				once.Do(func() { first = err })
				cancel() // the other nodes cannot become ready
			}
		})
	}
	wg.Wait()
	return first
}

// Stop shuts all nodes down gracefully. It kills those that have not exited after the timeout,
// or when ctx is done.
func (c *Cluster) Stop(ctx context.Context) error {
	errs := make([]error, len(c.nodes))
	var wg sync.WaitGroup
	for i, n := range c.nodes {
		wg.Go(func() { errs[i] = n.Stop(ctx) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Kill kills all nodes at about the same moment.
func (c *Cluster) Kill() {
	for _, n := range c.nodes {
		n.SendKill()
	}
	for _, n := range c.nodes {
		n.Kill()
	}
}
