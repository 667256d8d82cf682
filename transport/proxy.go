package transport

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/pires/go-proxyproto"
)

func init() {
	// Behind another load balancer, nginx pairs an IPv6 client with its own IPv4 address in a TCP6 header.
	// The library offers this option only as a global variable.
	proxyproto.V1AcceptIPv4InTCP6 = true
}

var errInvalidHeader = errors.New("invalid PROXY protocol header")

// identify returns the client behind a connection. A connection from a trusted proxy may begin with a
// PROXY protocol header, ahead of any TLS handshake. identify consumes exactly that header.
//
// The header is optional: proxies omit it when they forward HTTP requests, and in some health checks.
func (s *Server) identify(ctx context.Context, nc net.Conn) (Source, error) {
	source := newSource(nc.RemoteAddr(), s.cfg.TrustedProxies)
	tcp, ok := TCPConn(nc)
	if !source.Proxied() || !ok {
		return source, nil
	}
	_, secure := nc.(*tls.Conn)
	stop := context.AfterFunc(ctx, func() { tcp.SetReadDeadline(time.Unix(1, 0)) })
	header, err := s.readHeader(ctx, tcp, secure)
	if stop() {
		tcp.SetReadDeadline(time.Time{})
	}
	if err != nil || header == nil || header.Command == proxyproto.LOCAL {
		return source, err
	}
	source.addr = SourceOf(header.SourceAddr).addr
	if !s.track(nc, source) {
		return source, errors.New("the client has too many connections")
	}
	return source, nil
}

// readHeader reads a PROXY protocol header, or returns nil if there is none. On a TLS port (secure),
// even the first byte must arrive within the handshake timeout.
func (s *Server) readHeader(ctx context.Context, tcp *net.TCPConn, secure bool) (*proxyproto.Header, error) {
	var first [maxHeaderV1]byte
	if secure {
		if err := s.setSniffDeadline(ctx, tcp, 1); err != nil {
			return nil, err
		}
	}
	n, err := peek(tcp, first[:], 0)
	if err == nil {
		err = s.setSniffDeadline(ctx, tcp, n)
	}
	for err == nil {
		size, certain := headerSize(first[:n])
		switch {
		case certain && size == 0:
			return nil, nil
		case certain:
			return parseHeader(tcp, size)
		}
		n, err = peek(tcp, first[:], n)
	}
	return nil, err
}

// parseHeader consumes and parses a PROXY protocol header of size bytes.
func parseHeader(r io.Reader, size int) (*proxyproto.Header, error) {
	if limit := minHeaderV2 + int(proxyproto.MaxV2HeaderSize); size > limit {
		return nil, fmt.Errorf("%w: it has %d bytes, and the limit is %d: let the proxy send fewer TLVs", errInvalidHeader, size, limit)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, err
	}
	header, err := proxyproto.Read(bufio.NewReaderSize(bytes.NewReader(b), size))
	if err != nil {
		return nil, fmt.Errorf("%w %.107q: %w", errInvalidHeader, b, err)
	}
	return header, nil
}

const (
	maxHeaderV1 = 107 // bytes
	minHeaderV2 = 16  // bytes; the last two are the length of the rest
)

// headerSize returns the size of the PROXY protocol header at the start of b, or 0 if there is none.
// certain reports whether further bytes cannot change the result.
func headerSize(b []byte) (size int, certain bool) {
	v1, v2 := []byte("PROXY "), proxyproto.SIGV2
	switch {
	case bytes.HasPrefix(b, v1):
		if end := bytes.IndexByte(b, '\n'); end >= 0 {
			return end + 1, true
		}
		return maxHeaderV1, len(b) >= maxHeaderV1
	case bytes.HasPrefix(b, v2):
		if len(b) < minHeaderV2 {
			return 0, false
		}
		return minHeaderV2 + int(binary.BigEndian.Uint16(b[minHeaderV2-2:])), true
	}
	return 0, !bytes.HasPrefix(v1, b) && !bytes.HasPrefix(v2, b)
}

// proxiedConn is a connection that a trusted proxy has opened.
type proxiedConn struct {
	net.Conn
	source Source
}

func (p *proxiedConn) RemoteAddr() net.Addr { return p.source }

// NetConn returns the connection that this one wraps.
func (p *proxiedConn) NetConn() net.Conn { return p.Conn }

// CloseWrite half-closes the connection, if the underlying one supports that.
func (p *proxiedConn) CloseWrite() error { return closeWrite(p.Conn) }

// proxiedTCP is like proxiedConn, for plain TCP. It remains a [syscall.Conn], which gateways need to
// wait for idle clients without holding a buffer.
type proxiedTCP struct {
	*net.TCPConn
	source Source
}

func (p *proxiedTCP) RemoteAddr() net.Addr { return p.source }

// NetConn returns the connection that this one wraps.
func (p *proxiedTCP) NetConn() net.Conn { return p.TCPConn }

// withSource returns a connection with the source as its RemoteAddr.
func withSource(nc net.Conn, source Source) net.Conn {
	if !source.Proxied() {
		return nc
	}
	if tcp, ok := nc.(*net.TCPConn); ok {
		return &proxiedTCP{tcp, source}
	}
	return &proxiedConn{nc, source}
}
