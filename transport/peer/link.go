package peer

import (
	"bufio"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/wire/mux"
)

const (
	// minRedial and maxRedial bound the exponential backoff between attempts to connect to a node.
	minRedial = 25 * time.Millisecond
	maxRedial = time.Second
)

// Peer is another node, to which commands and calls are forwarded. A goroutine of the
// Network keeps its one connection open. It is safe for concurrent use.
type Peer struct {
	n     *Network
	name  string
	wake  chan struct{} // signals run to skip the backoff
	files *filePool

	far           atomic.Bool // see SetFar
	spares        chan *conn  // unused connections for Raft
	dialingSpares atomic.Bool

	mu      sync.Mutex
	conn    *mux.Conn     // nil while there is no connection
	err     error         // why conn is nil
	attempt chan struct{} // closed when the next attempt has ended
}

func newPeer(n *Network, name string) *Peer {
	return &Peer{
		n: n, name: name, files: newFilePool(),
		wake:    make(chan struct{}, 1),
		spares:  make(chan *conn, spareConns),
		attempt: make(chan struct{}),
		err:     errors.New("not connected yet"),
	}
}

// Start forwards a command. It never waits for a connection. Without one, it calls done at
// once with CodeNotLeader, and the command was not sent. If the connection is lost, done
// gets CodeInterrupted, and the command may still take effect.
//
// Commands arrive in the order of the calls. Across a reconnect, that holds only for the numbered
// commands of a session: the other node may read the old connection after the new one.
//
// After the command was sent, the end of ctx has no effect. If the other node is silent, the
// connection closes after Config.IdleTimeout.
func (p *Peer) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	if err := ctx.Err(); err != nil {
		done(parley.Result{}, err)
		return
	}
	conn, err := p.current()
	if err != nil {
		p.notify()
		done(parley.Result{}, err)
		return
	}
	conn.Do(r, done)
}

// Interrupt stops waiting for the answers to the forwarded commands, which fail with CodeInterrupted. The
// connection and its calls go on.
func (p *Peer) Interrupt() {
	if conn, err := p.current(); err == nil {
		conn.Interrupt(parley.Errorf(parley.CodeInterrupted, "%s is no longer the leader", p.name))
	}
}

// Call sends a call to the node and waits for the reply. Without a connection, it first
// waits for one attempt to connect.
func (p *Peer) Call(ctx context.Context, method string, body []byte) ([]byte, error) {
	p.mu.Lock()
	conn, attempt := p.conn, p.attempt
	p.mu.Unlock()
	if conn == nil {
		p.notify()
		select {
		case <-attempt:
		case <-p.n.ctx.Done():
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	conn, err := p.current()
	if err != nil {
		return nil, err
	}
	return conn.Call(ctx, method, body)
}

// Err returns the reason why there is no connection, or nil if there is one.
func (p *Peer) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == nil {
		return p.err
	}
	return nil
}

// current returns the connection, or an error that says why there is none.
func (p *Peer) current() (*mux.Conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == nil {
		return nil, parley.Errorf(parley.CodeNotLeader, "no connection to %s: %v", p.name, p.err)
	}
	return p.conn, nil
}

// notify makes the next attempt to connect start now, without the delay.
func (p *Peer) notify() { pause.Notify(p.wake) }

// run keeps a connection open until the Network closes.
func (p *Peer) run() {
	ctx := p.n.ctx
	// A TCP proxy or a tunnel accepts at once, however far away the node is, and the round trip cannot be
	// measured without a connection. So after a slow handshake, the next attempt gets the time of a far node.
	mayBeFar := false
	for fails := 0; ctx.Err() == nil; fails++ {
		conn, err := p.connect(ctx, mayBeFar)
		mayBeFar = errors.Is(err, errSlowHandshake)
		p.set(conn, err)
		if err == nil {
			p.n.log.Debug("connected to node", "peer", p.name)
			began := time.Now()
			err = p.waitClosed(ctx, conn)
			p.closeSpares() // they are probably broken, too
			if time.Since(began) > maxRedial {
				fails = 0
			}
		}
		if ctx.Err() != nil {
			break
		}
		p.n.log.Debug("no connection to node, retrying", "peer", p.name, "error", err)
		p.backOff(ctx, fails)
	}
	p.set(nil, errors.New("this node is shutting down"))
}

// connect opens the connection for commands and calls.
func (p *Peer) connect(ctx context.Context, mayBeFar bool) (*mux.Conn, error) {
	c, err := p.n.dialAs(ctx, p.name, kindForward, mayBeFar || p.n.isFar(p.name))
	if err != nil {
		return nil, err
	}
	return mux.NewConn(c, bufio.NewReaderSize(c, 64<<10), mux.ConnConfig{
		MaxFrame:     p.n.cfg.MaxFrame,
		PingEvery:    p.n.cfg.PingEvery,
		IdleTimeout:  p.n.cfg.IdleTimeout,
		WriteTimeout: p.n.cfg.WriteTimeout,
		MaxBuffered:  maxBuffered,
	}), nil
}

// waitClosed waits until the connection has closed, and returns the reason.
func (p *Peer) waitClosed(ctx context.Context, conn *mux.Conn) error {
	select {
	case <-conn.Done():
	case <-ctx.Done():
	}
	err := conn.Err()
	if err == nil {
		err = errors.New("connection closed")
	}
	p.set(nil, err)
	conn.Close()
	return err
}

// set stores the result of an attempt, or the loss of the connection.
func (p *Peer) set(conn *mux.Conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conn, p.err = conn, err
	close(p.attempt)
	p.attempt = make(chan struct{})
}

// backOff waits before the next attempt to connect, with exponential backoff. notify cuts it short.
func (p *Peer) backOff(ctx context.Context, fails int) {
	if !pause.For(ctx, minRedial) || len(p.n.addrs.addrs(p.name)) > 0 && fails == 0 {
		return
	}
	var after <-chan time.Time
	if len(p.n.addrs.addrs(p.name)) > 0 { // without an address, a retry is useless
		t := time.NewTimer(pause.Backoff(fails, minRedial, maxRedial))
		defer t.Stop()
		after = t.C
	}
	select {
	case <-after:
	case <-p.wake:
	case <-ctx.Done():
	}
}
