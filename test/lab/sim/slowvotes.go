package sim

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// SlowVotes makes a host take d to store a term or a vote, until the returned function is called.
//
// That is the part of a slow disk that elections feel. Other writes cannot be delayed: they hold mutexes, and
// virtual time stands still while a goroutine waits for one.
func (c *Cluster) SlowVotes(name string, d time.Duration) (repair func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delay := &c.host(name).voteDelay
	delay.Add(int64(d))
	return func() { delay.Add(-int64(d)) }
}

// slowStableStore delays the calls for which a node writes to its disk.
type slowStableStore struct {
	raft.StableStore
	delay *atomic.Int64 // a time.Duration
}

// Set implements raft.StableStore.
func (s slowStableStore) Set(key, value []byte) error {
	time.Sleep(time.Duration(s.delay.Load()))
	return s.StableStore.Set(key, value)
}

// SetUint64 implements raft.StableStore.
func (s slowStableStore) SetUint64(key []byte, value uint64) error {
	if string(key) == "CurrentTerm" { // the term of a vote is written later, together with its candidate
		time.Sleep(time.Duration(s.delay.Load()))
	}
	return s.StableStore.SetUint64(key, value)
}
