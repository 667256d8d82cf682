package transport

import (
	"maps"
	"net"
	"time"

	"github.com/parley-chat/parley/internal/fair"
)

// backlog tracks the bytes in a connection's kernel buffers. They pile up when the client does not
// read, or sends faster than the node reads.
type backlog struct {
	memory fair.Account
	unsent int  // bytes that the client's TCP has not acknowledged
	stuck  bool // unsent did not change between the last two sweeps
}

// sweepInterval returns the time between two sweeps. It grows with the number of connections, so that
// sweeping costs less than one percent of a processor.
func sweepInterval(conns int) time.Duration {
	return max(time.Second, time.Duration(conns)*250*time.Microsecond)
}

// startSweep schedules sweep, which then repeats while there are connections. The caller holds mu.
func (s *Server) startSweep() {
	if s.sweeper == nil {
		s.sweeper = time.AfterFunc(sweepInterval(len(s.conns)), s.sweep)
	}
}

// sweep charges each connection's kernel buffers to the memory quota of its client, and resets the
// connections that exceed it.
func (s *Server) sweep() {
	s.mu.Lock()
	conns := maps.Clone(s.conns)
	s.mu.Unlock()
	type buffered struct {
		tcp              *net.TCPConn
		received, unsent int
	}
	found := make(map[net.Conn]buffered)
	done := 0
	batch := max(128, len(conns)/8)
	for nc := range conns {
		done++
		if done%batch == 0 { // without pauses, a message to a large room would take 50% longer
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
		size := 2 * (now.received + now.unsent) // the kernel's overhead about doubles it
		b.memory.Settle(size)
		if !b.memory.Cover(size) {
			s.log.Debug("closing a connection, because it takes too much memory of the kernel",
				"client", source, "error", b.memory.Err(size))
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

// forgetBacklog releases the quota charged for a connection's kernel buffers. The caller holds mu.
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

// setReset sets whether closing the connection sends a TCP reset (SO_LINGER 0). After a normal close,
// the kernel keeps unsent data for minutes and tries to deliver it. A reset frees it at once.
func setReset(tcp *net.TCPConn, reset bool) {
	linger := -1
	if reset {
		linger = 0
	}
	_ = tcp.SetLinger(linger) // the connection may be closed already
}
