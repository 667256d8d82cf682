package link

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// schedule coalesces a leader's heartbeats. With a timeout of 250 ms, Raft would send one to each
// follower every 25 to 50 ms, on independent timers, which is most of an idle leader's work. The
// schedule sends them to all followers at the same moment, and less often.
//
// It applies only to followers that respond promptly. One that is slow or unreachable gets
// heartbeats as often as Raft sends them.
type schedule struct {
	every time.Duration // the interval between heartbeats; 0 turns the schedule off
	start time.Time     // the origin of the schedule: heartbeats go out a whole number of intervals after it

	mu   sync.Mutex
	last map[raft.ServerID]time.Time // when each promptly responding server was last sent a heartbeat
}

// promptLimit is the longest round trip of a heartbeat that still counts as a prompt response.
const promptLimit = 10 * time.Millisecond

func newSchedule(every time.Duration) *schedule {
	return &schedule{every: every, start: time.Now(), last: make(map[raft.ServerID]time.Time)}
}

// wait returns how long the next heartbeat to a server must wait.
func (s *schedule) wait(id raft.ServerID, now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	last, ok := s.last[id]
	if !ok || s.every <= 0 {
		return 0
	}
	beats := last.Sub(s.start)/s.every + 1
	return s.start.Add(beats * s.every).Sub(now)
}

// sent records the result of a heartbeat.
func (s *schedule) sent(id raft.ServerID, begun, now time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil || now.Sub(begun) > promptLimit {
		delete(s.last, id)
		return
	}
	s.last[id] = begun
}

// forget deletes what is known about a server.
func (s *schedule) forget(id raft.ServerID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.last, id)
}
