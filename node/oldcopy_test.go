package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/fsm"
	"github.com/parley-chat/parley/node/internal/store"
)

// After its start, a node votes only for candidates whose logs have what the other nodes reported.
func TestVoteGuard(t *testing.T) {
	log := func(term, index uint64) store.EntryID { return store.EntryID{Index: index, Term: term} }
	b := &voteGuard{}
	if b.check(9, log(9, 99)) == nil {
		t.Error("it votes before it has asked the others")
	}
	b.open = true
	id := identity{LastEntry: log(3, 14), Committed: log(3, 10)}
	id.Term = 4
	b.learn(id)
	b.learn(identity{LastEntry: log(2, 50), Committed: log(2, 40)})
	for _, c := range []struct {
		what  string
		term  uint64
		last  store.EntryID
		later bool // lastEntryTTL has passed
		ok    bool
	}{
		{"the newest log", 5, log(3, 14), false, true},
		{"the newest log in a pre-vote", 0, log(3, 14), false, true},
		{"a term in which it may have voted", 4, log(3, 14), false, false},
		{"a log without the last entry", 5, log(3, 13), false, false},
		{"a log without the last entry, later", 5, log(3, 10), true, true},
		{"a log without a committed entry, later", 5, log(3, 9), true, false},
		{"a longer log of an earlier term, later", 0, log(2, 60), true, false},
	} {
		b.lastUntil = time.Now().Add(time.Minute)
		if c.later {
			b.lastUntil = time.Time{}
		}
		if err := b.check(c.term, c.last); (err == nil) != c.ok {
			t.Errorf("%s: %v", c.what, err)
		}
	}
}

// early is a network in which Raft messages are already waiting when the node starts.
type early struct {
	Network
	waiting chan raft.RPC
}

type earlyTransport struct {
	raft.Transport
	raft.WithPreVote
	waiting chan raft.RPC
}

func (e early) Transport() raft.Transport {
	inner := e.Network.Transport()
	return earlyTransport{inner, inner.(raft.WithPreVote), e.waiting}
}

func (e earlyTransport) Consumer() <-chan raft.RPC { return e.waiting }

// A leader keeps resending entries to a node that is down. Those that arrive while the node is still
// starting must be checked too, so that they cannot overwrite applied entries.
func TestEntriesDuringStartAreChecked(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	old := c.leader()
	must(t, old, parley.CreateUser{Name: "ann"})
	last := old.store.Committed()
	c.kill("n1")

	const term = 99
	answer, waiting := make(chan raft.RPCResponse, 1), make(chan raft.RPC, 1)
	from := fmt.Appendf(nil, "n2\x00%s\x00%c%c", old.server, old.fsm.Version(), fsm.Version) // as package link writes it
	waiting <- raft.RPC{RespChan: answer, Command: &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n2"), Addr: from},
		Term:      term, PrevLogEntry: last.Index, PrevLogTerm: term,
	}}
	n := c.start("n1", func(cfg *Config) { cfg.Network = early{cfg.Network, waiting} })
	if err := (<-answer).Error; err == nil || !strings.Contains(err.Error(), "acknowledged messages are missing") {
		t.Errorf("the leader is told %v", err)
	}
	if n.Err() == nil {
		t.Error("the node goes on with a leader that has another log")
	}
}
