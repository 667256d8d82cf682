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

// noticeAfter is the time without a new entry after which a leader sends a notice.
const noticeAfter = time.Millisecond

// commitNotices tell followers that the last entry is committed. Raft tells them with the next
// entry, or after the commit timeout, and until then their watches wait for new mail.
//
// Under load there are no notices, because entries follow each other. One goroutine waits, and
// at most one for each follower sends.
type commitNotices struct {
	n    *Node
	wake chan struct{}

	mu      sync.Mutex
	last    committedEntry
	sending map[string]bool // followers that a goroutine is telling
}

// committedEntry is an entry that was applied here in its own term.
type committedEntry struct{ number, term, index uint64 }

func newCommitNotices(n *Node) *commitNotices {
	return &commitNotices{n: n, wake: make(chan struct{}, 1), sending: make(map[string]bool)}
}

// applied is called with an entry that was applied in its term, if it is the newest one.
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

// due returns the last entry, and whether none has been proposed after it.
func (t *commitNotices) due() (committedEntry, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last, t.last.number == t.n.proposer.lastNumber.Load()
}

// startSending starts a goroutine that tells a follower, unless one runs.
func (t *commitNotices) startSending(ctx context.Context, name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sending[name] {
		return // its goroutine checks again at its end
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

// continueSending reports whether a follower must be told more. If not, its goroutine ends.
func (t *commitNotices) continueSending(name string, told committedEntry) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	more := t.last != told && t.last.number == t.n.proposer.lastNumber.Load() && !t.n.stopped()
	if !more {
		delete(t.sending, name)
	}
	return more
}

// send tells one follower. It returns false if the follower does not have the entry yet. An
// unreachable follower does not matter, because Raft tells it too.
func (t *commitNotices) send(ctx context.Context, name string, c committedEntry) bool {
	ctx, cancel := context.WithTimeout(ctx, t.n.roundTimeout())
	defer cancel()
	body := binary.BigEndian.AppendUint64(nil, c.term)
	body = binary.BigEndian.AppendUint64(body, c.index)
	reply, err := t.n.cfg.Network.Peer(name).Call(ctx, callCommitted, body)
	return err != nil || len(reply) == 0
}

// handleCommitted answers call. It gives Raft the message that the leader's Raft would send
// with the next entry. Raft itself checks whether it has the committed entry. The reply is
// not empty if this node does not have the entry yet.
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
