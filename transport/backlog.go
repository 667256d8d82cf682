package transport

import (
	"maps"
	"net"
	"time"

	"github.com/parley-chat/parley/internal/fair"
)

// backlog is what the kernel buffers for a connection, because the client does not read, or sends more than
// the node takes.
type backlog struct {
	memory fair.Account
	unsent int  // bytes that the client's TCP has not confirmed
	stuck  bool // these did not change for a while
}

// sweepInterval is the time between two looks at the kernel's buffers. With thousands of connections it is longer,
// so that it never costs one percent of a processor.
func sweepInterval(conns int) time.Duration {
	return max(time.Second, time.Duration(conns)*250*time.Microsecond)
}

// startSweep makes sure that sweep runs as long as there are connections. mu is held.
func (s *Server) startSweep() {
	if s.sweeper == nil {
		s.sweeper = time.AfterFunc(sweepInterval(len(s.conns)), s.sweep)
	}
}

// sweep lets clients pay for what the kernel buffers for them. Connections for which there is no memory end.
func (s *Server) sweep() {
	s.mu.Lock()
	conns := maps.Clone(s.conns)
	s.mu.Unlock()
	type buffered struct {
		tcp              *net.TCPConn
		received, unsent int
	}
	found := make(map[net.Conn]buffered)
	done, part := 0, max(128, len(conns)/8)
	for nc := range conns {
		if done++; done%part == 0 { // all at once would delay a message to a large room by half
			time.Sleep(15 * time.Millisecond)
		}
		if tcp, ok := TCPConn(nc); ok {
			if received, unsent := kernelBytes(tcp); received+unsent > 0 {
				found[nc] = buffered{tcp, received, unsent}
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for nc := range s.backlogs {
		if found[nc].tcp == nil {
			s.forgetBacklog(nc)
		}
	}
	for nc, now := range found {
		source, open := s.conns[nc]
		if !open {
			continue
		}
		b := s.backlogs[nc]
		if b == nil {
			b = &backlog{memory: fair.Account{Budget: s.cfg.Memory, Who: source.QuotaKey()}}
			s.backlogs[nc] = b
		}
		if stuck := now.unsent > 0 && now.unsent == b.unsent; stuck != b.stuck {
			b.stuck = stuck
			setReset(now.tcp, stuck)
		}
		b.unsent = now.unsent
		size := 2 * (now.received + now.unsent) // the kernel needs about as much for its own structures
		if b.memory.Settle(size); !b.memory.Cover(size) {
			s.log.Debug("closing a connection, because it takes too much memory of the kernel", "client", source, "error", b.memory.Err(size))
			setReset(now.tcp, true)
			now.tcp.Close()
		}
	}
	if len(s.conns) == 0 {
		s.sweeper = nil
		return
	}
	s.sweeper.Reset(sweepInterval(len(s.conns)))
}

// forgetBacklog is called when the kernel buffers nothing for a connection any more. mu is held.
func (s *Server) forgetBacklog(nc net.Conn) {
	b := s.backlogs[nc]
	if b == nil {
		return
	}
	b.memory.Settle(0)
	delete(s.backlogs, nc)
	if tcp, ok := TCPConn(nc); ok && b.stuck {
		setReset(tcp, false) // fails if the connection is closed
	}
}

// setReset decides what happens when the node closes a connection while the client does not read. Usually, the
// kernel tries for minutes to send the rest, and keeps it in memory. A reset frees the memory.
func setReset(tcp *net.TCPConn, reset bool) {
	linger := -1
	if reset {
		linger = 0
	}
	tcp.SetLinger(linger) //nolint:errcheck // the connection may be closed already
}
