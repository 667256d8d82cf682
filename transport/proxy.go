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

// identify returns who has opened a connection. If that was a trusted proxy, it may begin with a header
// of the PROXY protocol, also before a TLS handshake. identify takes exactly that header.
//
// A proxy sends no header if it forwards HTTP requests, or for some health checks.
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

// readHeader reads the header of the PROXY protocol, or returns nil if there is none. A client with TLS
// must begin at once.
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
			b := make([]byte, size)
			if _, err = io.ReadFull(tcp, b); err != nil {
				return nil, err
			}
			header, err := proxyproto.Read(bufio.NewReaderSize(bytes.NewReader(b), size))
			if err != nil {
				return nil, fmt.Errorf("the PROXY protocol's header %.107q of a trusted proxy is not valid: %w", b, err)
			}
			return header, nil
		}
		n, err = peek(tcp, first[:], n)
	}
	return nil, err
}

const (
	maxHeaderV1 = 107 // bytes
	minHeaderV2 = 16  // bytes; the last two are the length of the rest
)

// headerSize returns the size of the header with which a connection begins, or 0 if there is none. It is
// certain when no further byte can change the answer.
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

// CloseWrite closes the direction to the client, if the connection can do that.
func (p *proxiedConn) CloseWrite() error { return closeWrite(p.Conn) }

// proxiedTCP is proxied for TCP without TLS. It is a [syscall.Conn], which gateways need to use little
// memory for idle clients.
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
