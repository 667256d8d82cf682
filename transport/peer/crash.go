package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/parley-chat/parley/internal/pause"
)

// crashDetector finds out which nodes have crashed. When a connection with a node ends, it
// probes the node's port. If the process has crashed but the host runs, the port refuses
// connections at once, long before any timeout.
//
// A host that stops together with its process, such as a container, does not answer. That
// counts as a crash only if the other end had closed a connection. Otherwise the network may
// have failed. For a far node it never counts, because one lost packet would look the same.
//
// One check of a node runs at a time. Each crash is reported once, until the node connects
// again.
type crashDetector struct {
	n       *Network
	crashed chan string

	mu     sync.Mutex
	checks map[string]*nodeCheck
}

// nodeCheck is the crashDetector's state for one node.
type nodeCheck struct {
	running  bool // a goroutine is probing the node
	again    bool // another connection was lost during that probe
	closed   bool // the other end has closed a connection
	reported bool // the crash was reported
}

func newCrashDetector(n *Network) *crashDetector {
	return &crashDetector{n: n, crashed: make(chan string, 64), checks: make(map[string]*nodeCheck)}
}

// connectionLost is called when a connection with a node has ended. closed says whether the
// other end closed it. It does not block.
func (d *crashDetector) connectionLost(node string, closed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.checks[node]
	if c == nil {
		c = &nodeCheck{}
		d.checks[node] = c
	}
	c.closed = c.closed || closed
	switch {
	case c.reported:
	case c.running:
		c.again = true
	default:
		c.running = d.n.spawn(func() { d.check(node, c) })
	}
}

// connected is called when a node has authenticated on a new connection. It rearms the crash report.
func (d *crashDetector) connected(node string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if c := d.checks[node]; c != nil {
		c.reported, c.closed = false, false
	}
}

// check probes a node. It repeats this if another connection was lost in the meantime.
func (d *crashDetector) check(node string, c *nodeCheck) {
	for more := true; more; {
		crashed := d.hasCrashed(node, c)
		d.mu.Lock()
		if crashed && !c.reported {
			c.reported = true
			d.report(node)
		}
		more = c.again && !c.reported && d.n.ctx.Err() == nil
		c.again = false
		c.running = more
		d.mu.Unlock()
	}
}

func (d *crashDetector) report(node string) {
	select {
	case d.crashed <- node:
		d.n.log.Debug("node crashed: its connections ended, and its port refuses new ones", "peer", node)
	default:
		d.n.log.Warn("node crashed, but the queue of crash reports is full", "peer", node)
	}
}

// hasCrashed reports whether the process of a node has crashed. It probes the address at
// which the node was last reached, or all known addresses if it never was.
func (d *crashDetector) hasCrashed(node string, c *nodeCheck) bool {
	far := d.n.isFar(node)
	timeout := d.n.cfg.ProbeTimeout
	if far {
		timeout = d.n.cfg.DialTimeout
	}
	addrs := d.n.addrs.reached(node)
	for _, addr := range addrs {
		ctx, cancel := context.WithTimeout(d.n.ctx, timeout)
		found := probe(ctx, addr)
		cancel()
		d.mu.Lock()
		crashed := found == portClosed || found == portSilent && !far && c.closed && d.n.ctx.Err() == nil
		d.mu.Unlock()
		if !crashed {
			return false
		}
	}
	return len(addrs) > 0
}

// portState is how a port reacts to a connection attempt.
type portState int

const (
	portSilent portState = iota // no answer
	portClosed                  // refused, because no process listens
	portOpen
)

// probe tests a port until ctx ends. If a connection is accepted but ends at once, the kernel may still
// be tearing the process down, so probe tries again.
func probe(ctx context.Context, addr string) portState {
	var d net.Dialer
	for {
		c, err := d.DialContext(ctx, "tcp", addr)
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
			return portClosed
		case err != nil && !errors.Is(err, syscall.ECONNRESET):
			return portSilent
		case err == nil && staysOpen(ctx, c):
			return portOpen
		}
		if !pause.For(ctx, 2*time.Millisecond) {
			return portOpen // the port has reacted
		}
	}
}

// staysOpen reports whether the other end keeps a silent connection open for 50 ms, or until ctx
// ends.
func staysOpen(ctx context.Context, c net.Conn) bool {
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if err := c.SetReadDeadline(time.Now().Add(50 * time.Millisecond)); err != nil {
		return ctx.Err() != nil
	}
	_, err := io.ReadFull(c, make([]byte, 1))
	return err == nil || errors.Is(err, os.ErrDeadlineExceeded) || ctx.Err() != nil
}
