package transport

import (
	"context"
	"net"
)

// Handle serves a connection that no listener has accepted.
func (s *Server) Handle(ctx context.Context, nc net.Conn) {
	if p, conn := s.detectProtocol(ctx, nc, nil); p != nil {
		p.Handle(ctx, conn)
	}
}

// Open returns the number of open connections.
func (s *Server) Open() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.conns) == 0 && len(s.connsByKey) > 0 {
		panic("connections are counted that are closed")
	}
	return len(s.conns)
}
