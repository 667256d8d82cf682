package peer

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/trust"
	"github.com/parley-chat/parley/wire/mux"

	"github.com/parley-chat/parley/internal/pause"
)

// accept accepts connections until the listener is closed.
func (n *Network) accept() {
	for {
		raw, err := n.ln.Accept()
		switch {
		case err == nil:
			n.startHandshake(raw)
		case errors.Is(err, net.ErrClosed):
			return
		default: // probably out of file descriptors, which can be temporary
			n.log.Error("peer port cannot accept", "error", err)
			pause.For(n.ctx, 100*time.Millisecond)
		}
	}
}

// handshake is an inbound connection that is not authenticated yet.
type handshake struct {
	raw    net.Conn
	source netip.Prefix // see sourceOf
}

// sourceOf returns what counts as one address in the limits of the peer port: an IPv4 address, or an IPv6 /64,
// because one host can use all of it. An address that is not IP gets the zero prefix.
func sourceOf(from net.Addr) netip.Prefix {
	addr, _ := netip.ParseAddrPort(from.String())
	ip := addr.Addr().Unmap()
	source, _ := ip.Prefix(min(ip.BitLen(), 64))
	return source
}

// startHandshake starts the handshake of an inbound connection. If too many are in progress, it evicts
// one from the address that has the most. A real node needs only milliseconds, so attackers cannot keep
// it out by holding connections open.
func (n *Network) startHandshake(raw net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.handshakes) >= n.cfg.MaxHandshakes {
		i := n.handshakeToEvictLocked()
		n.handshakes[i].raw.Close()
		n.handshakes = slices.Delete(n.handshakes, i, i+1)
	}
	if len(n.handshakes)+len(n.conns) >= maxConns || !n.spawnLocked(func() { n.serve(raw) }) {
		raw.Close()
		return
	}
	n.handshakes = append(n.handshakes, handshake{raw, sourceOf(raw.RemoteAddr())})
}

// handshakeToEvictLocked returns the index of the oldest handshake of the address that has the most.
// The caller holds mu.
func (n *Network) handshakeToEvictLocked() (oldest int) {
	count := make(map[netip.Prefix]int)
	for _, h := range n.handshakes {
		count[h.source]++
	}
	for i, h := range n.handshakes {
		if count[h.source] > count[n.handshakes[oldest].source] {
			oldest = i
		}
	}
	return oldest
}

// endHandshake removes a handshake from the list. It returns an error if the handshake was evicted.
func (n *Network) endHandshake(raw net.Conn) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	before := len(n.handshakes)
	n.handshakes = slices.DeleteFunc(n.handshakes, func(h handshake) bool { return h.raw == raw })
	if len(n.handshakes) == before && !n.closed {
		return fmt.Errorf("its address has most of the connections that are not authenticated: limit %d for all",
			n.cfg.MaxHandshakes)
	}
	return nil
}

// serve does the handshake of a connection, and then serves it.
func (n *Network) serve(raw net.Conn) {
	c, err := n.handshake(raw)
	if err == nil && c.kind == kindJoin {
		err = n.serveJoin(c.Conn)
		raw.Close()
		if err = cmp.Or(n.endHandshake(raw), err); err != nil {
			n.logRefusal(raw.RemoteAddr(), err)
		}
		return
	}
	if err == nil {
		err = raw.SetDeadline(time.Time{})
	}
	err = cmp.Or(n.endHandshake(raw), err)
	if err == nil && !n.track(c) {
		err = net.ErrClosed
	}
	if err != nil {
		raw.Close()
		n.logRefusal(raw.RemoteAddr(), err)
		return
	}
	n.log.Debug("node connected", "peer", c.node, "kind", c.kind, "from", raw.RemoteAddr())
	if p := n.existingPeer(c.node); p != nil {
		p.notify() // the node is up, so redial it without the backoff
	}
	switch c.kind {
	case kindRaft:
		n.stream.deliver(c)
	case kindFiles:
		n.serveFiles(c)
	default:
		n.forward(c)
	}
}

// handshake authenticates the other node and reads what the connection is for. It reads no
// byte of Raft and no frame before it has checked the key and the preface. It leaves the
// deadline of the handshake in place.
func (n *Network) handshake(raw net.Conn) (*conn, error) {
	if err := raw.SetDeadline(time.Now().Add(n.cfg.HandshakeTimeout)); err != nil {
		return nil, err
	}
	if err := failFast(raw); err != nil {
		return nil, err
	}
	s := &socket{Conn: raw}
	t := tls.Server(s, n.tls)
	if err := t.HandshakeContext(n.ctx); err != nil {
		return nil, err
	}
	key := remoteKey(t)
	p, err := readPreface(t)
	if err == nil && p.kind != kindRaft {
		err = n.awaitServe()
	}
	list := n.trusted()
	if err == nil && p.kind != kindJoin {
		err = n.checkPreface(p, key, list)
	}
	if err := errors.Join(err, writeAnswer(t, n.generation(), list.Index, err)); err != nil {
		return nil, fmt.Errorf("%.80q with key %s: %w", p.from, key, err)
	}
	return &conn{Conn: t, raw: s, n: n, node: p.from, key: key, kind: p.kind, inbound: true}, nil
}

// checkPreface returns an error if the connection of the node with the given key is refused.
func (n *Network) checkPreface(p preface, key string, list trust.List) error {
	switch node, ok := list.ByKey(key); {
	case list.Index == 0:
		return errStarting
	case !ok:
		return errUnknownKey
	case p.from != node.Name:
		return fmt.Errorf("the node says that it is %q, but its key is that of %s", p.from, node.Name)
	case node.Name == n.cfg.Name:
		return fmt.Errorf("another node uses the key of this one, %s", node.Name)
	case p.kind == kindRaft:
		return nil
	case p.kind != kindForward && p.kind != kindFiles:
		return fmt.Errorf("unknown kind of connection (%v): that node may have a newer version", p.kind)
	}
	return n.handler.CheckGeneration(p.from, p.generation)
}

// errStarting refuses all connections until this node has its key and a list of nodes, and those that
// are not for Raft until Serve is called.
var errStarting = errors.New("the node is still starting")

// awaitServe waits until Serve is called.
func (n *Network) awaitServe() error {
	t := time.NewTimer(n.cfg.HandshakeTimeout / 2) // leaves time to send the reason
	defer t.Stop()
	select {
	case <-n.serving:
		return nil
	case <-t.C:
		return errStarting
	case <-n.ctx.Done():
		return errors.New("the node is shutting down")
	}
}

// forward serves the forwarding connection of a node.
func (n *Network) forward(c *conn) {
	defer c.Close()
	var call func(ctx context.Context, method string, body []byte) ([]byte, error)
	if n.handler.Call != nil {
		call = func(ctx context.Context, method string, body []byte) ([]byte, error) {
			return n.handler.Call(ctx, c.node, method, body)
		}
	}
	err := mux.Serve(n.ctx, c, bufio.NewReaderSize(c, 64<<10), mux.ServerConfig{
		Service:         func(string) parley.Service { return n.handler.Service },
		Call:            call,
		MaxFrame:        n.cfg.MaxFrame,
		IdleTimeout:     n.cfg.IdleTimeout,
		WriteTimeout:    n.cfg.WriteTimeout,
		MaxBuffered:     maxBuffered,
		MaxPending:      maxPending,
		MaxPendingBytes: maxBuffered,
		Logger:          n.log,
	})
	if err != nil {
		n.log.Debug("forwarding connection ended", "from", c.node, "error", err)
	}
}

// existingPeer returns the Peer of a node, or nil if nothing has asked for it yet.
func (n *Network) existingPeer(name string) *Peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.peers[name]
}

// logRefusal logs why a connection was refused.
func (n *Network) logRefusal(from net.Addr, err error) {
	switch {
	case n.ctx.Err() != nil:
		return
	case errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE):
		// A crash probe or a health check, or the dialing node has timed out.
		n.log.Debug("connection to the peer port ended before the node had identified itself", "from", from, "error", err)
		return
	case errors.Is(err, errStarting):
		n.log.Debug("connection to the peer port refused", "from", from, "error", err)
		return
	}
	level := slog.LevelWarn
	if errors.Is(err, errUnknownKey) { // normal for a moment after every join and removal
		level = slog.LevelInfo
	}
	if ok, dropped := n.logLines.Allow(time.Now()); ok {
		n.log.Log(n.ctx, level, "connection to the peer port refused", "from", from, "error", err, "unlogged_before", dropped)
	}
}
