package transport

import (
	"errors"
	"net"
	"sync"
)

// Listener is an in-process [net.Listener]. It hands connections that a [Server] has accepted to a
// server that insists on its own accept loop, such as those of gRPC and net/http.
type Listener struct {
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

// NewListener returns a listener for one server.
func NewListener() *Listener {
	return &Listener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

// Serve hands a connection to Accept, and waits until the connection is closed. If the listener is
// closed, Serve closes the connection.
func (l *Listener) Serve(nc net.Conn) {
	c := &notifyingConn{Conn: nc, closed: make(chan struct{})}
	select {
	case l.conns <- c:
	case <-l.closed:
		c.Close()
	}
	<-c.closed
}

// Accept implements [net.Listener].
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case nc := <-l.conns:
		return nc, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener]. The connections stay open.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements [net.Listener].
func (l *Listener) Addr() net.Addr { return addr{} }

// addr is the address of a listener without a port.
type addr struct{}

func (addr) Network() string { return "parley" }
func (addr) String() string  { return "client port" }

// notifyingConn is a connection that signals its Close by closing a channel.
type notifyingConn struct {
	net.Conn
	once   sync.Once
	closed chan struct{}
}

func (c *notifyingConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() { close(c.closed) })
	return err
}

// NetConn returns the connection that this one wraps.
func (c *notifyingConn) NetConn() net.Conn { return c.Conn }

// CloseWrite half-closes the connection, if the underlying one supports that.
func (c *notifyingConn) CloseWrite() error { return closeWrite(c.Conn) }

func closeWrite(nc net.Conn) error {
	if half, ok := nc.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
