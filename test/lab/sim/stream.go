package sim

import (
	"sync"
	"time"
)

// stream is one direction of a TCP connection. Its messages arrive in order. Any number of them
// can be in transit, so a long line delays them but does not limit their rate. Once one is lost,
// all later ones are lost, too.
type stream struct {
	net      *Net
	from, to string

	mu     sync.Mutex
	queue  []segment
	moving bool // a goroutine is delivering the queue

	// Only the goroutine that delivers the queue uses these.
	survived <-chan struct{} // the last cut that the connection has outlasted
	broken   bool
}

// segment is a message in a stream.
type segment struct {
	transit
	sent   time.Time
	arrive func(fate)
}

// newStream returns a stream from one host to another.
func (n *Net) newStream(from, to string) *stream { return &stream{net: n, from: from, to: to} }

// send returns at once. It calls arrive when the message has arrived or is lost. The calls are made
// one at a time, in the order of the messages.
func (s *stream) send(arrive func(fate)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = append(s.queue, segment{s.net.depart(s.from, s.to), time.Now(), arrive})
	if !s.moving {
		s.moving = true
		go s.move()
	}
}

// move delivers the queue until it is empty.
func (s *stream) move() {
	for {
		s.mu.Lock()
		segments := s.queue
		s.queue = nil
		s.moving = len(segments) > 0
		s.mu.Unlock()
		if len(segments) == 0 {
			return
		}
		for _, m := range segments {
			f := s.await(m)
			s.net.count(string(f))
			m.arrive(f)
		}
	}
}

// await sleeps until a message arrives or is lost. The first message that meets a cut decides the
// fate of all that wait behind it.
func (s *stream) await(m segment) fate {
	time.Sleep(time.Until(m.sent.Add(m.delay)))
	switch {
	case s.broken:
		return lost
	case m.cut == nil:
		return arrives
	case m.cut == s.survived:
		return late
	}
	f := m.outlastCut()
	s.survived, s.broken = m.cut, f == lost
	return f
}
