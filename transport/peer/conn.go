package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// conn is an authenticated connection with a node. If it fails for any reason other than a timeout or
// its own Close, it asks the crashDetector to probe that node.
type conn struct {
	*tls.Conn
	raw     *socket // beneath TLS
	n       *Network
	node    string
	key     string // the ID of the key that the node has proved
	kind    kind
	inbound bool   // the other node has dialed
	addr    string // the address that this node has dialed; "" if inbound

	midMessage bool      // on an inbound Raft connection: part of a message has arrived
	deadline   time.Time // on an outbound Raft connection: the last one set by SetDeadline

	closing atomic.Bool // this side has closed it, or its loss was reported
	once    sync.Once
	onClose func() // called by the first Close, nil for none
}

// Read implements [net.Conn]. It fails if an inbound Raft message stalls for Config.IdleTimeout. Raft
// does nothing else while it reads a snapshot, not even vote, so it must not wait for a frozen sender.
func (c *conn) Read(b []byte) (int, error) {
	inboundRaft := c.kind == kindRaft && c.inbound
	if inboundRaft {
		var end time.Time
		if c.midMessage {
			end = time.Now().Add(c.n.cfg.IdleTimeout)
		}
		if err := c.SetReadDeadline(end); err != nil {
			return 0, err
		}
	}
	k, err := c.Conn.Read(b)
	if inboundRaft {
		c.midMessage = true
	}
	if err != nil {
		c.checkEnd(err)
	}
	return k, err
}

// Write implements [net.Conn].
func (c *conn) Write(b []byte) (written int, err error) {
	if c.kind == kindRaft && c.inbound {
		c.midMessage = false // Raft answers each message before it reads the next one
	}
	if c.kind == kindRaft && !c.inbound && len(b) >= progressBytes {
		written, err = c.writeWithProgress(b)
	} else {
		written, err = c.Conn.Write(b)
	}
	if err != nil {
		c.checkEnd(err)
	}
	return written, err
}

// writeWithProgress writes a large Raft request in pieces, and extends the deadline after each one. Raft sets one
// deadline for the whole request, which a follower behind a slow line could never meet.
func (c *conn) writeWithProgress(b []byte) (written int, err error) {
	for piece := range slices.Chunk(b, progressBytes) {
		k, err := c.Conn.Write(piece)
		written += k
		if extended := time.Now().Add(raftTimeout); err == nil && extended.After(c.deadline) {
			err = c.Conn.SetDeadline(extended)
		}
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// SetDeadline implements [net.Conn]. It remembers Raft's deadline, which is much longer for a snapshot,
// so that Write does not shorten it.
func (c *conn) SetDeadline(t time.Time) error {
	if c.kind == kindRaft && !c.inbound {
		c.deadline = t
	}
	return c.Conn.SetDeadline(t)
}

func (c *conn) checkEnd(err error) {
	ne, ok := errors.AsType[net.Error](err)
	timedOut := ok && ne.Timeout()
	// If a forwarded frame gets stuck, the other end may time out first, and close the connection.
	if c.addr != "" && (c.kind == kindRaft && timedOut || c.kind == kindForward && !c.closing.Load()) {
		c.n.suspectPath(c.addr)
	}
	if timedOut {
		return
	}
	if !c.closing.Swap(true) && c.kind != kindFiles { // file connections are routinely closed when idle
		c.n.crashes.connectionLost(c.node, closedByPeer(err))
	}
}

// closedByPeer reports whether err means that the other end, or its kernel, has closed the
// connection.
func closedByPeer(err error) bool {
	for _, e := range []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// Close closes the connection and removes it from the Network. It sends no TLS close_notify, because
// that could block, and the protocols on top do not need it.
func (c *conn) Close() error {
	err := c.closeRaw()
	c.once.Do(func() {
		c.n.mu.Lock()
		delete(c.n.conns, c)
		c.n.mu.Unlock()
		if c.onClose != nil {
			c.onClose()
		}
	})
	return err
}

// closeRaw closes the socket, so that the user of the connection gets an error.
func (c *conn) closeRaw() error {
	c.closing.Store(true)
	return c.raw.Close()
}

// dial connects to a node. It tries all its addresses, which share Config.DialTimeout.
func (n *Network) dial(ctx context.Context, name string, k kind) (*conn, error) {
	return n.dialAs(ctx, name, k, n.isFar(name))
}

// farFactor multiplies Config.DialTimeout for a node that is far away, or whose distance is unknown. Long
// lines lose packets, and TCP resends a lost SYN only after a second.
const farFactor = 3

// errSlowHandshake means that an address has accepted the connection, but TLS and the preface took too long.
var errSlowHandshake = fmt.Errorf("no handshake in time: %w", context.DeadlineExceeded)

// errSegmentSizeChanged ends an attempt to connect that would only run into its timeout; see mtu.go.
var errSegmentSizeChanged = errors.New("the path needs another segment size")

// dialAs is like dial, but the caller says whether the node gets the time of a far one.
func (n *Network) dialAs(ctx context.Context, name string, k kind, far bool) (*conn, error) {
	if _, ok := n.trusted().ByName(name); !ok {
		return nil, fmt.Errorf("%s is not in this node's list of nodes", name)
	}
	addrs := n.addrs.addrs(name)
	if len(addrs) == 0 {
		return nil, fmt.Errorf("no address known for %s", name)
	}
	timeout := n.cfg.DialTimeout
	if far {
		timeout *= farFactor
	}
	var errs []error
	for _, addr := range addrs {
		c, err := n.dialAddr(ctx, name, addr, k, timeout/time.Duration(len(addrs)))
		if err == nil {
			n.addrs.setGood(name, addr)
			return c, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// dialAddr tries one address of a node.
func (n *Network) dialAddr(ctx context.Context, name, addr string, k kind, timeout time.Duration) (*conn, error) {
	t, raw, err := n.connect(ctx, addr, timeout, func(t *tls.Conn) error { return n.sendPreface(t, name, k) })
	if op, ok := err.(*net.OpError); ok && op.Op == "dial" {
		return nil, err // it names the address
	}
	if err != nil {
		return nil, fmt.Errorf("%s at %s: %w", name, addr, err)
	}
	c := &conn{Conn: t, raw: raw, n: n, node: name, key: remoteKey(t), kind: k, addr: addr}
	if !n.track(c) {
		raw.Close()
		return nil, net.ErrClosed
	}
	return c, nil
}

// connect opens a TLS connection with any key, and calls greet, which decides whether to keep it. TCP's
// handshake must end within timeout, and shows how far away the node is. TLS and greet need up to three more
// round trips, so they get four on top of timeout.
func (n *Network) connect(
	ctx context.Context, addr string, timeout time.Duration, greet func(*tls.Conn) error,
) (*tls.Conn, *socket, error) {
	path := n.paths.get(addr)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(path.current, func() { cancel(errSegmentSizeChanged) })()
	t, raw, err := n.connectWith(ctx, addr, n.tls, path.segmentSize, timeout, greet)
	if errors.Is(err, errSlowHandshake) {
		n.suspectPath(addr)
	}
	return t, raw, err
}

// connectWith is connect with a given configuration and maximum segment size, which is 0 for the default.
func (n *Network) connectWith(
	ctx context.Context, addr string, cfg *tls.Config, segmentSize int, timeout time.Duration, greet func(*tls.Conn) error,
) (*tls.Conn, *socket, error) {
	begun := time.Now()
	d := net.Dialer{Timeout: timeout, KeepAliveConfig: keepAlive()}
	if segmentSize > 0 {
		d.Control = func(_, _ string, raw syscall.RawConn) error { return limitSegments(raw, segmentSize) }
	}
	tcp, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, nil, err
	}
	timeout = min(timeout+4*time.Since(begun), n.cfg.HandshakeTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errSlowHandshake)
	defer cancel()
	raw := &socket{Conn: tcp, segmentSize: segmentSize}
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	t := tls.Client(raw, cfg)
	if err = failFast(tcp); err == nil {
		err = t.HandshakeContext(ctx)
	}
	if err == nil {
		err = greet(t)
	}
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		raw.Close()
		return nil, nil, err
	}
	return t, raw, nil
}

// sendPreface checks the key of the other end, sends the preface, and waits for the answer.
func (n *Network) sendPreface(t *tls.Conn, name string, k kind) error {
	if err := n.trusted().Check(name, remoteKey(t)); err != nil {
		return err
	}
	werr := preface{generation: n.generation(), kind: k, from: n.cfg.Name}.write(t)
	generation, err := readAnswer(t)
	err = cmp.Or(err, werr) // the first is more exact: TLS 1.3 reports a rejected certificate there
	if k == kindForward {   // also after a refusal: a recovered node trusts none of the old ones
		err = cmp.Or(n.checkGeneration(name, generation), err)
	}
	return err
}

// generation returns the generation of this node's data, or 0 before Serve.
func (n *Network) generation() uint64 {
	if !n.isServing() {
		return 0
	}
	return n.handler.Generation()
}

// checkGeneration passes the generation of another node to the handler. Before Serve there is no
// handler, so the check is deferred until then, and the connection is accepted.
func (n *Network) checkGeneration(node string, generation uint64) error {
	if n.isServing() {
		return n.handler.CheckGeneration(node, generation)
	}
	if generation == 0 { // it cannot be later than this node's
		return nil
	}
	n.spawn(func() {
		select {
		case <-n.serving:
			_ = n.handler.CheckGeneration(node, generation) // on an error, the handler has stopped the node
		case <-n.ctx.Done():
		}
	})
	return nil
}

func (n *Network) isServing() bool {
	select {
	case <-n.serving:
		return true
	default:
		return false
	}
}

// track adds a connection to the Network. It returns false if the Network is closed, or if the other
// node has left the list since the handshake.
func (n *Network) track(c *conn) bool {
	n.mu.Lock()
	open := !n.closed
	if open {
		n.conns[c] = struct{}{}
	}
	n.mu.Unlock()
	if open && n.trusted().Check(c.node, c.key) != nil { // SetNodes catches any later removal
		c.Close()
		return false
	}
	if open {
		n.crashes.connected(c.node)
	}
	return open
}
