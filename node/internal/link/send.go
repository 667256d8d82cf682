package link

import (
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// extendHeader appends the recipient's server ID to the Addr of a message's header, followed by the
// version of the state and the newest version that this binary supports.
//
// Raft itself routes by address only. But a node whose data was wiped has the same address and a new
// server ID, and it must not answer for the votes and entries of its predecessor.
func (t *Transport) extendHeader(h raft.RPCHeader, id raft.ServerID) raft.RPCHeader {
	version := uint64(0)
	if f := t.version.Load(); f != nil {
		version = (*f)()
	}
	h.Addr = slices.Concat(h.Addr, []byte{0}, []byte(id), []byte{0, byte(version), byte(t.cfg.MaxVersion)})
	return h
}

// distance returns the round trip to a far server, and 0 for any other.
func (t *Transport) distance(target raft.ServerAddress) time.Duration {
	if t.cfg.Distance == nil {
		return 0
	}
	return t.cfg.Distance(string(target))
}

// AppendEntries implements raft.Transport. Heartbeats are not retried.
// Entries are retried until they arrive or are no longer wanted. That hides the failures from Raft,
// which would back off exponentially.
func (t *Transport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if isHeartbeat(args) {
		if distance := t.distance(target); distance > 0 || t.isLossy(id) {
			return t.farHeartbeat(id, target, distance, args, resp)
		}
		return t.sendHeartbeat(id, target, args, resp)
	}
	if t.matched(id) { // otherwise Raft is still searching for the place where the logs match
		t.addBacklog(args)
	}
	for {
		if t.refused.Load() {
			return errRefused
		}
		// Build the request anew for each attempt: with an in-memory transport, the receiver modifies it.
		req := t.entriesRequest(id, args)
		*resp = raft.AppendEntriesResponse{}
		had := t.confirmedIndex(id) // read before sending, because a response can be overtaken by a later one
		err := t.Transport.AppendEntries(id, target, &req, resp)
		if err == nil {
			t.recordResponse(id, had, args, resp)
			return nil
		}
		if wanted := t.wanted.Load(); wanted == nil || !(*wanted)(args.Term, id) {
			return err
		}
		timer := time.NewTimer(retryEvery)
		select {
		case <-t.nextContact(id): // the follower is back
		case <-timer.C:
		case <-t.closing:
		}
		timer.Stop()
	}
}

// sendHeartbeat sends a heartbeat when the schedule allows. It also exchanges clocks with the follower.
func (t *Transport) sendHeartbeat(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	t.sleep(t.schedule.wait(id, time.Now()))
	if t.refused.Load() {
		return errRefused
	}
	req := *args
	req.RPCHeader = t.extendHeader(args.RPCHeader, id)
	req.Addr = append(req.Addr, t.clocks.encodeAll()...)
	*resp = raft.AppendEntriesResponse{}
	begun := time.Now()
	err := t.Transport.AppendEntries(id, target, &req, resp)
	t.schedule.sent(id, begun, time.Now(), err)
	if err == nil {
		t.clocks.learn(resp.Addr)
		t.recordContact(id)
		t.recordDelay(id, time.Since(begun))
	}
	return err
}

// sleep waits for d, or until Refuse is called.
func (t *Transport) sleep(d time.Duration) {
	if d <= 0 {
		return
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.refusing:
	}
}

// entriesRequest returns the request to send in place of Raft's. Its header also has the checksum of
// the preceding entry, and its commit index is capped at what this node has on disk.
//
// The commit index is also capped at the request's last entry, because hashicorp/raft would commit what a
// follower has beyond that, too. A pipeline can leave such entries, and a later leader may have replaced them.
func (t *Transport) entriesRequest(id raft.ServerID, args *raft.AppendEntriesRequest) raft.AppendEntriesRequest {
	req := *args
	req.RPCHeader = t.extendHeader(args.RPCHeader, id)
	if entry := t.entry.Load(); entry != nil {
		// The terms differ if this leader was deposed, and the entry has been overwritten.
		if e := (*entry)(args.PrevLogEntry); e.Term == args.PrevLogTerm {
			req.Addr = binary.BigEndian.AppendUint32(req.Addr, e.Sum)
		}
	}
	if durable := t.durable.Load(); durable != nil {
		req.LeaderCommitIndex = (*durable)(args.LeaderCommitIndex)
	}
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, args.PrevLogEntry+uint64(len(args.Entries)))
	return req
}

func (t *Transport) confirmedIndex(id raft.ServerID) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.follower(id).confirmed
}

func (t *Transport) matched(id raft.ServerID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.follower(id).matched
}

// recordResponse tracks the highest committed index that a follower has acknowledged. had is that
// index as of when the request was sent. If the follower's log now ends before it, its data must
// have been rolled back, and OnOldCopy is called.
func (t *Transport) recordResponse(
	id raft.ServerID, had uint64, sent *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) {
	t.mu.Lock()
	f := t.follower(id)
	f.matched = resp.Success
	lost := !resp.Success && resp.Term == sent.Term && resp.LastLog < had
	switch {
	case lost:
		f.confirmed = resp.LastLog
	case resp.Success:
		f.confirmed = max(f.confirmed, min(sent.PrevLogEntry+uint64(len(sent.Entries)), sent.LeaderCommitIndex))
	}
	t.mu.Unlock()
	if lost {
		t.cfg.OnOldCopy(id, had, resp.LastLog)
	}
}

// isHeartbeat reports whether a request is a heartbeat, which carries no entries and no log
// position. raft.NetworkTransport recognizes them in the same way.
func isHeartbeat(a *raft.AppendEntriesRequest) bool {
	return a.PrevLogEntry == 0 && a.PrevLogTerm == 0 && len(a.Entries) == 0 && a.LeaderCommitIndex == 0
}

// RequestVote implements raft.Transport.
func (t *Transport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	if t.refused.Load() {
		return errRefused
	}
	if err := t.mayVote(args); err != nil {
		return err
	}
	req := *args
	req.RPCHeader = t.extendHeader(args.RPCHeader, id)
	err := retryOnClosedConn(func() error { return t.Transport.RequestVote(id, target, &req, resp) })
	if err == nil {
		t.clocks.learn(resp.Addr)
		t.recordContact(id) // if this node wins, the first response to a heartbeat is a round trip away
	}
	return err
}

// RequestPreVote implements raft.WithPreVote.
func (t *Transport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if t.refused.Load() {
		return errRefused
	}
	if err := t.mayVote(args); err != nil {
		return err
	}
	req := *args
	req.RPCHeader = t.extendHeader(args.RPCHeader, id)
	return retryOnClosedConn(func() error { return t.prevotes.RequestPreVote(id, target, &req, resp) })
}

// retryOnClosedConn retries a request for a vote that failed on a stale connection. Raft's transport
// pools idle connections to a node, and does not notice when that node restarts or is cut off for a while.
func retryOnClosedConn(request func() error) (err error) {
	const idleConns = 5 // three in the pool, and two spares for a far node
	stale := []error{io.EOF, syscall.ECONNRESET, syscall.EPIPE, syscall.ETIMEDOUT}
	for range idleConns + 1 {
		err = request()
		if !slices.ContainsFunc(stale, func(e error) bool { return errors.Is(err, e) }) {
			break
		}
	}
	return err
}

// InstallSnapshot implements raft.Transport.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	if t.refused.Load() {
		return errRefused
	}
	req := *args
	req.RPCHeader = t.extendHeader(args.RPCHeader, id)
	// A transfer that breaks off counts as a snapshot, but an attempt to reach a node that is down does not.
	data = &firstReadHook{Reader: data, hook: func() { t.cfg.OnInstall(id) }}
	return t.Transport.InstallSnapshot(id, target, &req, resp, data)
}

// firstReadHook is a reader that calls hook before its first read.
type firstReadHook struct {
	io.Reader
	hook func() // nil once it has been called
}

func (r *firstReadHook) Read(p []byte) (int, error) {
	if r.hook != nil {
		r.hook()
		r.hook = nil
	}
	return r.Reader.Read(p)
}

// TimeoutNow implements raft.Transport.
func (t *Transport) TimeoutNow(
	id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	if t.refused.Load() {
		return errRefused
	}
	req := *args
	req.RPCHeader = t.extendHeader(args.RPCHeader, id)
	return t.Transport.TimeoutNow(id, target, &req, resp)
}

// nextContact returns a channel that is closed when the server responds to the next heartbeat.
func (t *Transport) nextContact(id raft.ServerID) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.follower(id)
	if f.responded == nil {
		f.responded = make(chan struct{})
	}
	return f.responded
}

// recordContact notes that a server has responded to a heartbeat, or to a request for its vote.
func (t *Transport) recordContact(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.follower(id)
	f.lastResponse = time.Now()
	if f.responded != nil {
		close(f.responded)
		f.responded = nil
	}
}
