package link

import (
	"bytes"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// clocks knows the wall clocks of the other servers. A server says what its clock shows when it
// answers a heartbeat or a candidate. So a leader knows the clocks of a majority from the
// beginning. Its heartbeats tell them to the others, one of whom may lead next.
//
// Another server's clock is kept as its difference to the monotonic clock of this process. So it
// advances while that server is away, and does not jump with the wall clock of this node.
// A message takes time, so the clock of another server is known a little late, never early.
type clocks struct {
	self  raft.ServerID
	wall  func() time.Time // the wall clock of this node
	start time.Time

	mu     sync.Mutex
	others map[raft.ServerID]int64 // what the clock showed at start, in nanoseconds since 1970
}

func newClocks(self raft.ServerID, wall func() time.Time) *clocks {
	return &clocks{self: self, wall: wall, start: time.Now(), others: make(map[raft.ServerID]int64)}
}

// majority returns the latest time that the clocks of a majority of the voters have reached. Of
// three clocks, this is the middle one. It returns the zero time if too few clocks are known.
func (c *clocks) majority(voters []raft.ServerID) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.others, func(id raft.ServerID, _ int64) bool { return !slices.Contains(voters, id) })
	var times []int64
	for _, at := range c.others {
		times = append(times, at+int64(time.Since(c.start)))
	}
	if slices.Contains(voters, c.self) {
		times = append(times, c.wall().UnixNano())
	}
	slices.Sort(times)
	i := len(times) - (len(voters)/2 + 1)
	if i < 0 {
		return time.Time{}
	}
	return time.Unix(0, times[i])
}

// learn records clocks that another server has sent with own or all.
func (c *clocks) learn(sent []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		id, rest, ok := bytes.Cut(sent, []byte{0})
		if !ok || len(rest) < 8 {
			return
		}
		if id := raft.ServerID(id); id != c.self {
			c.others[id] = int64(binary.BigEndian.Uint64(rest)) - int64(time.Since(c.start))
		}
		sent = rest[8:]
	}
}

// encodeOwn returns what the clock of this server shows.
func (c *clocks) encodeOwn() []byte { return appendClock(nil, c.self, c.wall().UnixNano()) }

// encodeAll returns what all known clocks show.
func (c *clocks) encodeAll() []byte {
	b := c.encodeOwn()
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, at := range c.others {
		b = appendClock(b, id, at+int64(time.Since(c.start)))
	}
	return b
}

func appendClock(b []byte, id raft.ServerID, shows int64) []byte {
	return binary.BigEndian.AppendUint64(append(append(b, id...), 0), uint64(shows))
}
