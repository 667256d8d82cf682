package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"syscall"
	"time"
)

// Protocol is one of the protocols that share a port.
type Protocol struct {
	// Name is the protocol's name in the metrics.
	Name string
	// First is the prefix that every client of this protocol sends first. An empty prefix matches all
	// clients that no earlier protocol in [Config.Protocols] has matched.
	First string
	// Handle serves a connection.
	Handle Handler
}

// detectProtocol returns the protocol that the client speaks, and a connection from which the handler
// can read all of the client's bytes. If only is not nil, it is used without sniffing. The protocol is
// nil if the connection has ended or matches none.
//
// This is a separate function so that its frame is not on the stack of an idle connection.
func (s *Server) detectProtocol(ctx context.Context, nc net.Conn, only *Protocol) (*Protocol, net.Conn) {
	source, err := s.identify(ctx, nc)
	if secure, ok := nc.(*tls.Conn); ok && err == nil {
		err = s.handshake(ctx, secure, source)
	}
	p := only
	if p == nil && err == nil {
		p, nc, err = s.sniff(ctx, nc)
	}
	healthCheck := errors.Is(err, io.EOF) || source.isProxy() && errors.Is(err, syscall.ECONNRESET)
	switch {
	case err == nil && p != nil:
		s.metrics.protocols.WithLabelValues(p.Name).Inc()
		return p, withSource(nc, source)
	case errors.Is(err, errInvalidHeader):
		if ok, dropped := s.invalidHeaders.Allow(time.Now()); ok {
			s.log.Warn("refused a connection from a trusted proxy; check the proxy's configuration",
				"proxy", source, "error", err, "unlogged_before", dropped)
		}
	case !healthCheck:
		s.log.Debug("connection ended before its protocol was known", "client", source, "error", err)
	}
	return nil, nil
}

// sniff waits until the first bytes of a connection identify its protocol. The returned connection
// still begins with these bytes.
func (s *Server) sniff(ctx context.Context, nc net.Conn) (p *Protocol, conn net.Conn, err error) {
	stop := context.AfterFunc(ctx, func() { nc.SetReadDeadline(time.Unix(1, 0)) })
	conn = nc
	if tcp, ok := nc.(*net.TCPConn); ok && canPeek {
		p, err = s.sniffByPeek(ctx, tcp)
	} else {
		p, conn, err = s.sniffByRead(ctx, nc)
	}
	if stop() { // otherwise ctx has ended, and the handler notices that by itself
		nc.SetReadDeadline(time.Time{})
	}
	return p, conn, err
}

// sniffByPeek identifies the protocol without consuming any bytes.
func (s *Server) sniffByPeek(ctx context.Context, tcp *net.TCPConn) (*Protocol, error) {
	first := make([]byte, s.longestFirst)
	for n := 0; ; {
		if p, certain := s.match(first[:n]); certain {
			return p, nil
		}
		err := s.setSniffDeadline(ctx, tcp, n)
		if err == nil {
			n, err = peek(tcp, first, n)
		}
		if err != nil {
			return nil, err
		}
	}
}

// sniffByRead identifies the protocol of a connection that cannot peek. It consumes the first bytes,
// and returns a connection that replays them.
func (s *Server) sniffByRead(ctx context.Context, nc net.Conn) (*Protocol, net.Conn, error) {
	first := make([]byte, s.longestFirst)
	var err error
	for n := 0; ; {
		if p, certain := s.match(first[:n]); certain {
			return p, &replayConn{Conn: nc, head: first[:n]}, nil
		}
		if err == nil {
			err = s.setSniffDeadline(ctx, nc, n)
		}
		if err != nil {
			return nil, nil, err
		}
		var more int
		more, err = nc.Read(first[n:])
		n += more
	}
}

// match returns the protocol of a connection that begins with b, or nil if there is none. certain
// reports whether further bytes cannot change the result.
func (s *Server) match(b []byte) (p *Protocol, certain bool) {
	for i := range s.cfg.Protocols {
		p := &s.cfg.Protocols[i]
		n := min(len(b), len(p.First))
		if string(b[:n]) == p.First[:n] {
			return p, n == len(p.First)
		}
	}
	return nil, true
}

// setSniffDeadline sets the deadline for the rest of the prefix, once n > 0 bytes have arrived. A
// client may be silent before its first byte for any time.
func (s *Server) setSniffDeadline(ctx context.Context, nc net.Conn, n int) error {
	if n == 0 {
		return nil
	}
	if err := nc.SetReadDeadline(time.Now().Add(s.cfg.HandshakeTimeout)); err != nil {
		return err
	}
	// If ctx has ended, the call above may have overwritten the deadline that interrupts the read.
	return context.Cause(ctx)
}

// replayConn is a connection whose reads first return head, the bytes that sniffing has consumed.
type replayConn struct {
	net.Conn
	head []byte
}

func (r *replayConn) Read(p []byte) (int, error) {
	if len(r.head) == 0 {
		return r.Conn.Read(p)
	}
	n := copy(p, r.head)
	if r.head = r.head[n:]; len(r.head) == 0 {
		r.head = nil
	}
	return n, nil
}

// NetConn returns the connection that this one wraps.
func (r *replayConn) NetConn() net.Conn { return r.Conn }

// CloseWrite half-closes the connection, if the underlying one supports that.
func (r *replayConn) CloseWrite() error { return closeWrite(r.Conn) }
