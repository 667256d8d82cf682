package node

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// noticeAfter is how long the leader waits for another entry before it sends a commit notice.
const noticeAfter = time.Millisecond

// commitNotice says that the leader of term has committed its log up to index, and that the entry at
// index is of that term.
type commitNotice struct{ term, index uint64 }

// noticeSender tells followers promptly what is committed. Raft would tell them only with the next
// entry or after the commit timeout, and their watches would get new messages that late.
//
// Under load few notices are sent, because each entry carries the commit index. One goroutine waits for
// commits. Each notice has a goroutine for each follower, so that it does not wait for the one before.
type noticeSender struct {
	n    *Node
	wake chan struct{}

	mu       sync.Mutex
	notice   commitNotice
	proposed uint64 // how many entries had been proposed when the notice's entry was applied
}

func newNoticeSender(n *Node) *noticeSender {
	return &noticeSender{n: n, wake: make(chan struct{}, 1)}
}

// schedule has a notice sent, unless the count of proposed entries soon exceeds the given one.
func (s *noticeSender) schedule(notice commitNotice, proposed uint64) {
	s.mu.Lock()
	s.notice, s.proposed = notice, proposed
	s.mu.Unlock()
	pause.Notify(s.wake)
}

// due returns the latest notice, and reports whether it is needed because no entry has been proposed since.
func (s *noticeSender) due() (commitNotice, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.notice, s.proposed == s.n.proposer.proposed.Load()
}

func (s *noticeSender) run(ctx context.Context) {
	var sent commitNotice
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
		pause.For(ctx, noticeAfter)
		notice, due := s.due()
		if !due || notice == sent {
			continue
		}
		sent = notice
		for _, name := range s.n.peerNames() {
			s.n.background(func() { s.send(ctx, name, notice) })
		}
	}
}

// send sends a notice to one follower. It gives up after the commit timeout and ignores errors, because by
// then Raft tells the follower anyway.
func (s *noticeSender) send(ctx context.Context, name string, notice commitNotice) {
	ctx, cancel := context.WithTimeout(ctx, s.n.cfg.CommitTimeout)
	defer cancel()
	body := binary.BigEndian.AppendUint64(nil, notice.term)
	body = binary.BigEndian.AppendUint64(body, notice.index)
	_, _ = s.n.cfg.Network.Peer(name).Call(ctx, callCommitted, body)
}

// noticeReceiver passes the leader's commit notices on to a follower's Raft. A notice can overtake its
// entry, which has another connection and must be flushed. So one goroutine waits for that entry.
type noticeReceiver struct {
	n    *Node
	wake chan struct{}

	mu     sync.Mutex
	latest commitNotice
}

func newNoticeReceiver(n *Node) *noticeReceiver {
	return &noticeReceiver{n: n, wake: make(chan struct{}, 1)}
}

// handle accepts a notice from the named node. It ignores one that is not from the current leader.
func (r *noticeReceiver) handle(from string, body []byte) error {
	if len(body) != 16 {
		return parley.Errorf(parley.CodeBadRequest, "%s from %s has %d bytes, not 16", callCommitted, from, len(body))
	}
	notice := commitNotice{term: binary.BigEndian.Uint64(body), index: binary.BigEndian.Uint64(body[8:])}
	if addr, _ := r.n.raft.LeaderWithID(); string(addr) != from || r.n.raft.CurrentTerm() != notice.term {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if notice.index > r.latest.index { // notices can overtake each other, too
		r.latest = notice
		pause.Notify(r.wake)
	}
	return nil
}

// run commits what the latest notice names. While entries are missing, it retries with exponential backoff.
func (r *noticeReceiver) run(ctx context.Context) {
	var retry <-chan time.Time
	var backoff time.Duration
	for {
		select {
		case <-r.wake:
			backoff = noticeAfter
		case <-retry:
			backoff *= 2
		case <-ctx.Done():
			return
		}
		r.mu.Lock()
		notice := r.latest
		r.mu.Unlock()
		retry = nil
		if !r.commit(notice) && backoff < r.n.cfg.CommitTimeout {
			retry = time.After(backoff)
		}
	}
}

// commit commits as much of what a notice names as this node has. It returns false if more may arrive.
//
// It hands Raft an AppendEntries request without entries. That names an entry of the leader's term as its
// predecessor, so by Raft's log matching property, this log equals the leader's up to there.
func (r *noticeReceiver) commit(notice commitNotice) (done bool) {
	n := r.n
	addr, leader := n.raft.LeaderWithID()
	if leader == "" || !n.follows(notice.term, leader) || n.raft.CommitIndex() >= notice.index {
		return true
	}
	index := min(notice.index, n.raft.LastIndex())
	if index <= n.raft.CommitIndex() || n.store.EntryID(index).Term != notice.term {
		return false
	}
	n.link.Inject(&raft.AppendEntriesRequest{
		RPCHeader:    raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader), Addr: []byte(addr)},
		Term:         notice.term,
		PrevLogEntry: index, PrevLogTerm: notice.term, LeaderCommitIndex: index,
	}, n.quit)
	return index == notice.index
}
