package mux

import (
	"sync"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/wire"
)

// redirector sends redirects to all connections when another node becomes the leader. One
// goroutine, run, does this while there are connections.
type redirector struct {
	leadership parley.Leadership

	mu     sync.Mutex
	conns  map[*serverConn]struct{}
	leader parley.Leader // the last known leader
	last   parley.Leader // the result of the last check, with or without a leader
	loop   *loop         // nil: no connections
}

// loop has the channels that stop one call of run, and that signal its exit.
type loop struct{ quit, ended chan struct{} }

// add adds a connection. If another node leads, the connection gets a redirect.
func (r *redirector) add(c *serverConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.loop == nil {
		r.conns, r.leader = make(map[*serverConn]struct{}), parley.Leader{}
		r.loop = &loop{quit: make(chan struct{}), ended: make(chan struct{})}
		go r.run(r.loop)
	}
	if leader, _ := r.check(); leader.ID != "" { // without a leader, do not send it away: it may want the status
		c.redirect(leader)
	}
	r.conns[c] = struct{}{}
}

// remove removes a connection, which then gets no more redirects. For the last connection,
// it also stops run.
func (r *redirector) remove(c *serverConn) {
	r.mu.Lock()
	delete(r.conns, c)
	last := r.loop
	if len(r.conns) > 0 {
		r.mu.Unlock()
		return
	}
	r.loop, r.conns = nil, nil
	r.mu.Unlock()
	close(last.quit)
	<-last.ended
}

// run checks the leader after every change, until l is stopped.
func (r *redirector) run(l *loop) {
	defer close(l.ended)
	for {
		r.mu.Lock()
		var changed <-chan struct{}
		if r.loop == l {
			_, changed = r.check()
		}
		r.mu.Unlock()
		select {
		case <-changed:
		case <-l.quit:
			return
		}
	}
}

// check returns the leader, and sends redirects if it has changed. While clients should leave this node, it
// also sends one at each step of that time, which names no leader if none is known. The caller holds mu.
func (r *redirector) check() (parley.Leader, <-chan struct{}) {
	leader, changed := r.leadership()
	leave := leader.ShouldLeave() && leader != r.last
	r.last = leader
	if leader.ID != "" && leader != r.leader {
		r.leader = leader
	} else if !leave {
		return leader, changed
	}
	for c := range r.conns {
		c.redirect(leader)
	}
	return leader, changed
}

// redirect sends a redirect to l, unless l is this node.
func (s *serverConn) redirect(l parley.Leader) {
	if l.Self {
		return
	}
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	if s.sendClosed() || s.draining {
		return
	}
	b, err := wire.AppendFrame(s.out.tail(), &wire.Frame{Kind: wire.KindRedirect, Node: l.ID, Addr: l.Client})
	if err != nil {
		return
	}
	s.out.buf = b
	s.out.writeNow() // writeSoon would start a goroutine for each of thousands of connections
}
