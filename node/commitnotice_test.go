package node

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
)

// Followers learn at once what is committed, although Raft would tell them only
// much later.
func TestFollowersLearnOfCommits(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, func(cfg *Config) { cfg.CommitTimeout = time.Hour })
	leader := c.leader()
	must(t, leader, parley.CreateUser{Name: "anna"})
	for range 5 {
		must(t, leader, parley.Send{To: "anna", Body: "hello"})
		want := leader.fsm.Applied()
		for name, n := range c.nodes {
			eventually(t, name+" has applied it", func() bool { return n.fsm.Applied() >= want })
		}
	}
}

func noticeBody(term, index uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, term), index)
}

// A follower ignores a commit notice that is not from the leader of its term.
func TestNoticesAreChecked(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	leader, follower := c.leader(), c.follower()
	term := follower.raft.CurrentTerm()
	const index = 1_000_000
	for name, x := range map[string]struct {
		from string
		term uint64
	}{
		"another term":   {leader.cfg.Name, term + 1},
		"not the leader": {"n9", term},
	} {
		err := follower.noticesIn.handle(x.from, noticeBody(x.term, index))
		follower.noticesIn.mu.Lock()
		accepted := follower.noticesIn.latest.index == index
		follower.noticesIn.mu.Unlock()
		if err != nil || accepted {
			t.Errorf("%s: accepted %v, %v", name, accepted, err)
		}
	}
	if err := follower.noticesIn.handle(leader.cfg.Name, []byte("too short")); err == nil {
		t.Error("a short notice is no error")
	}
}

// A notice may overtake its entries. Then it must not commit what an earlier leader has left at their indexes.
func TestNoticeCommitsOnlyEntriesOfItsTerm(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, patient)
	leader, follower := c.leader(), c.follower()
	c.f.isolate(follower.cfg.Name, true)

	// The test plays two later leaders. The first one leaves an entry, and the second one commits another at its index.
	header := leader.rpcHeader()
	term := follower.raft.CurrentTerm() + 1
	follower.link.Inject(&raft.AppendEntriesRequest{RPCHeader: header, Term: term}, nil)
	eventually(t, "the first term has begun", func() bool { return follower.follows(term, leader.server) })
	last := follower.store.EntryID(follower.raft.LastIndex())
	left := &raft.Log{Index: last.Index + 1, Term: term, Type: raft.LogNoop}
	follower.link.Inject(&raft.AppendEntriesRequest{
		RPCHeader: header, Term: term, PrevLogEntry: last.Index, PrevLogTerm: last.Term, Entries: []*raft.Log{left},
	}, nil)
	follower.link.Inject(&raft.AppendEntriesRequest{RPCHeader: header, Term: term + 1}, nil)
	eventually(t, "the second term has begun", func() bool { return follower.follows(term+1, leader.server) })

	done := follower.noticesIn.commit(commitNotice{term: term + 1, index: left.Index + 1})
	follower.link.Inject(&raft.AppendEntriesRequest{RPCHeader: header, Term: term + 1}, nil) // Raft is done with the notice
	if commit := follower.raft.CommitIndex(); done || commit >= left.Index {
		t.Errorf("done %v, commit index %d, and entry %d is of an earlier term", done, commit, left.Index)
	}
}
