package link

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// schedule decides when a leader sends its heartbeats. With a timeout of 250 ms, Raft would
// send one to each follower every 25 to 50 ms, each at its own time. That is most of the work
// of an idle leader. The schedule sends them to all followers at the same time, and less often.
//
// This is only for followers that answer at once. A follower that is slow or unreachable
// gets heartbeats as often as Raft sends them.
type schedule struct {
	every time.Duration // 0: heartbeats never wait
	start time.Time     // heartbeats are sent at multiples of every after start

	mu   sync.Mutex
	last map[raft.ServerID]time.Time // when the last heartbeat was sent, if the server answered it at once
}

// promptLimit is the maximum time for an answer at once.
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
