package node

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/pause"
)

// noticeAfter is how long the leader waits for another entry before it sends a commit notice.
const noticeAfter = time.Millisecond

// commitNotices tells followers promptly that the last entry is committed. Raft would tell them only
// with the next entry or after the commit timeout, and their watches would get new messages that late.
//
// Under load no notices are sent, because each entry carries the commit index of those before it.
// One goroutine waits for commits, and at most one for each follower sends notices.
type commitNotices struct {
	n    *Node
	wake chan struct{}

	mu      sync.Mutex
	last    committedEntry
	sending map[string]bool // the followers to which a goroutine is sending notices
}

// committedEntry is an entry that this leader has proposed and applied in the same term. number is
// its sequence number in the proposer.
type committedEntry struct{ number, term, index uint64 }

func newCommitNotices(n *Node) *commitNotices {
	return &commitNotices{n: n, wake: make(chan struct{}, 1), sending: make(map[string]bool)}
}

// applied schedules a commit notice for the newest proposed entry, which has just been applied.
func (t *commitNotices) applied(c committedEntry) {
	t.mu.Lock()
	t.last = c
	t.mu.Unlock()
	pause.Notify(t.wake)
}

func (t *commitNotices) run(ctx context.Context) {
	for {
		select {
		case <-t.wake:
		case <-ctx.Done():
			return
		}
		pause.For(ctx, noticeAfter)
		if _, due := t.due(); !due {
			continue
		}
		for _, s := range t.n.servers() {
			if s.ID != t.n.server {
				t.startSending(ctx, string(s.Address))
			}
		}
	}
}

// due returns the last applied entry, and reports whether it needs a notice because no entry has
// been proposed since.
func (t *commitNotices) due() (committedEntry, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last, t.last.number == t.n.proposer.lastNumber.Load()
}

// startSending starts a goroutine that sends commit notices to a follower, unless one is running.
// If the follower lacks the entry, it retries with exponential backoff until the commit timeout.
func (t *commitNotices) startSending(ctx context.Context, name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sending[name] {
		return // the running goroutine looks for a newer entry before it exits
	}
	t.sending[name] = t.n.background(func() {
		var told committedEntry
		for again := noticeAfter; t.continueSending(name, told); {
			c, _ := t.due()
			if t.send(ctx, name, c) || again > t.n.cfg.CommitTimeout {
				told, again = c, noticeAfter
				continue
			}
			pause.For(ctx, again)
			again *= 2
		}
	})
}

// continueSending reports whether a follower needs a newer notice than told. If not, the follower's
// goroutine must exit.
func (t *commitNotices) continueSending(name string, told committedEntry) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	more := t.last != told && t.last.number == t.n.proposer.lastNumber.Load() && !t.n.stopped()
	if !more {
		delete(t.sending, name)
	}
	return more
}

// send sends one commit notice. It returns false if the follower does not have the entry yet, so
// that the notice should be retried. Errors are ignored, because Raft will tell the follower anyway.
func (t *commitNotices) send(ctx context.Context, name string, c committedEntry) bool {
	ctx, cancel := context.WithTimeout(ctx, t.n.roundTimeout())
	defer cancel()
	body := binary.BigEndian.AppendUint64(nil, c.term)
	body = binary.BigEndian.AppendUint64(body, c.index)
	reply, err := t.n.cfg.Network.Peer(name).Call(ctx, callCommitted, body)
	return err != nil || len(reply) == 0
}

// handleCommitted handles a commit notice on a follower. It hands Raft an AppendEntries request
// without entries that carries the new commit index, and Raft checks that its log matches. The reply
// is not empty if this node does not have the entry yet.
func (n *Node) handleCommitted(from string, body []byte) (reply []byte, err error) {
	if len(body) != 16 {
		return nil, parley.Errorf(parley.CodeBadRequest, "%s from %s has %d bytes, not 16", callCommitted, from, len(body))
	}
	term, index := binary.BigEndian.Uint64(body), binary.BigEndian.Uint64(body[8:])
	addr, leader := n.raft.LeaderWithID()
	if string(addr) != from || n.raft.CurrentTerm() != term || n.raft.LastIndex() < index {
		return []byte{1}, nil
	}
	if n.fsm.Applied() >= index {
		return nil, nil
	}
	n.link.Inject(&raft.AppendEntriesRequest{
		RPCHeader:    raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader), Addr: []byte(addr)},
		Term:         term,
		PrevLogEntry: index, PrevLogTerm: term, LeaderCommitIndex: index,
	}, n.quit)
	return nil, nil
}
