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

// clocks tracks the wall clocks of the other servers, from which the cluster's time is derived.
// A server adds its time to its responses to heartbeats and vote requests, so a new leader already
// knows the clocks of a majority. The leader's heartbeats pass all clocks on to the followers, one
// of which may be the next leader.
//
// Each clock is stored as an offset from this process's monotonic clock. So it keeps advancing while
// its server is unreachable, and does not jump with this node's wall clock. Because of network
// latency, the estimate of another clock is slightly behind, and never ahead.
type clocks struct {
	self  raft.ServerID
	wall  func() time.Time // the wall clock of this node
	start time.Time

	mu     sync.Mutex
	others map[raft.ServerID]int64 // each server's estimated clock at the time start, in Unix nanoseconds
}

func newClocks(self raft.ServerID, wall func() time.Time) *clocks {
	return &clocks{self: self, wall: wall, start: time.Now(), others: make(map[raft.ServerID]int64)}
}

// majority returns the latest time that the clocks of a majority of the voters have reached. For
// three voters, that is the median. It returns the zero time if too few clocks are known.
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

// learn records the clocks that another server has encoded with encodeOwn or encodeAll.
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

// encodeOwn encodes the current time of this server's clock, for a response to the leader or a candidate.
func (c *clocks) encodeOwn() []byte { return appendClock(nil, c.self, c.wall().UnixNano()) }

// encodeAll encodes the current time of all known clocks, for a heartbeat.
func (c *clocks) encodeAll() []byte {
	b := c.encodeOwn()
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, at := range c.others {
		b = appendClock(b, id, at+int64(time.Since(c.start)))
	}
	return b
}

// appendClock appends a server ID, a zero byte, and a time in Unix nanoseconds as 8 big-endian bytes.
func appendClock(b []byte, id raft.ServerID, unixNano int64) []byte {
	b = append(b, id...)
	b = append(b, 0)
	return binary.BigEndian.AppendUint64(b, uint64(unixNano))
}
