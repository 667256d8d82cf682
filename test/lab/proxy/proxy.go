// Package proxy forwards TCP connections like a bad network. It can delay data, break a
// connection in the middle of a frame, or stop forwarding without closing the connection.
package proxy

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Fault says how the proxy disturbs connections. The zero Fault is a good network.
type Fault struct {
	// Delay delays all data in each direction.
	Delay time.Duration
	// HoldRequests and HoldAnswers stop forwarding what clients, or the server, send.
	HoldRequests, HoldAnswers bool
	// Refuse resets new connections at once.
	Refuse bool
}

// Proxy forwards the connections of one port to one server. It buffers up to 2 MiB for each
// direction of a connection. Close waits for all of its goroutines.
type Proxy struct {
	ln     net.Listener
	target func(context.Context) (net.Conn, error)
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu      sync.Mutex
	fault   Fault
	changed chan struct{} // closed when something about a fault changes
	conns   map[*conn]bool
}

// New returns a proxy on a free port of 127.0.0.1 that forwards to target (host:port).
func New(target string) (*Proxy, error) {
	return NewFunc(func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", target)
	})
}

// NewFunc is New with a function that connects to the server. It must return a *net.TCPConn.
func NewFunc(target func(context.Context) (net.Conn, error)) (*Proxy, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &Proxy{ln: ln, target: target, changed: make(chan struct{}), conns: make(map[*conn]bool)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.wg.Go(p.accept)
	return p, nil
}

// Addr returns the address of the proxy for clients.
func (p *Proxy) Addr() string { return p.ln.Addr().String() }

// Set replaces the fault of all connections, including the existing ones.
func (p *Proxy) Set(f Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault = f
	p.wake()
}

// wake makes all connections check the fault. mu is held.
func (p *Proxy) wake() {
	close(p.changed)
	p.changed = make(chan struct{})
}

// Reset breaks all connections at once. Data that were not forwarded yet are lost. Reset
// returns the number of connections.
func (p *Proxy) Reset() int {
	conns := p.all()
	for _, c := range conns {
		c.reset()
	}
	return len(conns)
}

// Tear resets each connection in the middle of the next chunk that it forwards, so only a prefix
// of that chunk arrives. It returns the number of connections.
func (p *Proxy) Tear() int {
	conns := p.all()
	for _, c := range conns {
		c.torn.Store(true)
	}
	return len(conns)
}

// Stall makes the existing connections half-open for good. The proxy no longer forwards
// requests, answers or both, as if the machine at the other end had lost its power. Stall
// returns the number of connections.
func (p *Proxy) Stall(requests, answers bool) int {
	conns := p.all()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range conns {
		c.stalled[0], c.stalled[1] = c.stalled[0] || requests, c.stalled[1] || answers
	}
	p.wake()
	return len(conns)
}

func (p *Proxy) all() (conns []*conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		conns = append(conns, c)
	}
	return conns
}

// Close stops the proxy and resets all its connections.
func (p *Proxy) Close() {
	p.cancel()
	p.ln.Close()
	p.Reset()
	p.wg.Wait()
}

// currentFault returns the current fault.
func (p *Proxy) currentFault() Fault {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fault
}

func (p *Proxy) accept() {
	for {
		in, err := p.ln.Accept()
		if err != nil {
			if p.ctx.Err() != nil {
				return
			}
			time.Sleep(10 * time.Millisecond) // the process may have no descriptors left
			continue
		}
		p.wg.Go(func() { p.serve(in.(*net.TCPConn)) })
	}
}

// serve forwards one connection until it is closed.
func (p *Proxy) serve(in *net.TCPConn) {
	c := &conn{p: p, in: in}
	c.ctx, c.cancel = context.WithCancel(p.ctx)
	defer c.reset()
	if p.currentFault().Refuse {
		return
	}
	out, err := p.target(c.ctx)
	if err != nil {
		return
	}
	c.out = out.(*net.TCPConn)
	p.mu.Lock()
	p.conns[c] = true
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		delete(p.conns, c)
		p.mu.Unlock()
	}()
	stop := context.AfterFunc(c.ctx, c.close) // unblocks pending reads and writes
	defer stop()
	var wg sync.WaitGroup
	wg.Go(func() { c.forward(c.out, c.in, false) })
	wg.Go(func() { c.forward(c.in, c.out, true) })
	wg.Wait()
}

// conn is one connection with its two ends.
type conn struct {
	p       *Proxy
	in, out *net.TCPConn
	ctx     context.Context // ends with the connection
	cancel  context.CancelFunc
	torn    atomic.Bool
	stalled [2]bool // requests, answers; guarded by Proxy.mu
}

// held reports whether a direction is not forwarded. When changed is closed, the caller
// must check again.
func (c *conn) held(answers bool) (held bool, changed <-chan struct{}) {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	if answers {
		return c.p.fault.HoldAnswers || c.stalled[1], c.p.changed
	}
	return c.p.fault.HoldRequests || c.stalled[0], c.p.changed
}

// reset breaks the connection at both ends.
func (c *conn) reset() {
	c.cancel()
	c.close()
}

func (c *conn) close() {
	for _, end := range []*net.TCPConn{c.in, c.out} {
		if end != nil {
			_ = end.SetLinger(0) // send RST instead of FIN
			_ = end.Close()
		}
	}
}

// chunk is the result of one read, and when it is due at the other end.
type chunk struct {
	bytes []byte
	end   bool // the sender has closed its direction
	due   time.Time
}

// forward copies data from src to dst until the connection is closed. It also forwards a
// half-close (FIN).
func (c *conn) forward(dst, src *net.TCPConn, answers bool) {
	chunks := make(chan chunk, 64)
	c.p.wg.Go(func() {
		defer close(chunks)
		for c.awaitForwarding(answers) {
			buf := make([]byte, 32<<10)
			n, err := src.Read(buf)
			select {
			case chunks <- chunk{buf[:n], err == io.EOF, time.Now().Add(c.p.currentFault().Delay)}:
			case <-c.ctx.Done():
				return
			}
			if err != nil {
				if err != io.EOF {
					c.reset()
				}
				return
			}
		}
	})
	for k := range chunks {
		t := time.NewTimer(time.Until(k.due))
		select {
		case <-t.C:
		case <-c.ctx.Done():
			t.Stop()
			return
		}
		if !c.awaitForwarding(answers) {
			return
		}
		if len(k.bytes) > 0 && c.torn.Load() {
			_, _ = dst.Write(k.bytes[:rand.IntN(len(k.bytes))])
			c.reset()
			return
		}
		if _, err := dst.Write(k.bytes); err != nil {
			c.reset()
			return
		}
		if k.end {
			_ = dst.CloseWrite()
		}
	}
}

// awaitForwarding blocks while a direction is held or stalled, and reports whether the connection is still
// open.
func (c *conn) awaitForwarding(answers bool) bool {
	for {
		held, changed := c.held(answers)
		if !held {
			return c.ctx.Err() == nil
		}
		select {
		case <-changed:
		case <-c.ctx.Done():
			return false
		}
	}
}
