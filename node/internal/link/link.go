// Package link wraps the transport that carries Raft's messages between nodes. It adds what
// hashicorp/raft lacks:
//
//   - A message reaches only the server ID that it is meant for, not a new server at the same address.
//   - The checksums of entries are verified on arrival.
//   - Heartbeats are answered even while a follower waits for its disk.
//   - A follower that comes back gets its entries at once, without Raft's backoff.
//   - A far follower gets its entries through a pipeline. It has more time to respond to heartbeats, and so
//     does one whose link loses packets.
//   - Servers exchange the times of their wall clocks.
//   - A binary that is too old for the state's version gets no entries and no votes.
//   - A node whose data was rolled back to an old copy is detected.
//   - A node that has missed a change of the members votes for candidates that it does not know.
package link

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/node/internal/store"
)

// Config configures a Transport.
type Config struct {
	Inner  raft.Transport // the wrapped transport, which must implement raft.WithPreVote
	Server raft.ServerID  // the ID of this server
	// HeartbeatEvery is the interval of a leader's heartbeats to followers that respond promptly.
	// 0 means as often as Raft sends them. It must be a fraction of Raft's heartbeat timeout.
	HeartbeatEvery time.Duration
	// Distance returns the round trip to the named node if that is far away, and otherwise 0. If it is nil,
	// no node is far away.
	Distance func(name string) time.Duration
	// LeaseExtension returns for how long after its last response a follower at the given distance is
	// reported to Raft as responsive. It is required with Distance.
	LeaseExtension func(distance time.Duration) time.Duration
	// ReadEntry reads this node's log, to add entries to a request that has MaxEntries of them, Raft's maximum.
	// If it is nil, none are added.
	ReadEntry  func(index uint64, e *raft.Log) error
	MaxEntries int
	OnInstall  func(raft.ServerID) // called when the transfer of a snapshot to a server begins
	OnRefusal  func()              // called when this server has refused its vote to a candidate
	Clock      func() time.Time    // the wall clock of this node
	// MayVote returns an error if a candidate whose log ends with last must not get a vote in the given
	// term. It is also asked when this server is the candidate. The term is 0 for a pre-vote.
	MayVote func(term uint64, last store.EntryID) error
	// Membership decides about candidates that are no voters in this node's log, and tells which servers
	// can be forgotten.
	Membership Membership
	// OnOldCopy is called when a follower has lost committed entries: it had acknowledged the log up
	// to index had, and now its log ends at index has.
	OnOldCopy func(id raft.ServerID, had, has uint64)
	// MaxVersion is the newest version of the state that this binary supports.
	MaxVersion uint64
	// OnNewer is called when another server's state has a version above MaxVersion.
	OnNewer func(version uint64)
	Logger  *slog.Logger
}

// Transport is a raft.Transport with pre-votes. Its goroutines deliver arriving messages
// to Raft from Start until Close. Close does not close the inner transport.
type Transport struct {
	raft.Transport // Config.Inner
	prevotes       raft.WithPreVote
	cfg            Config

	queue    chan raft.RPC  // accepted messages other than heartbeats, waiting for Raft in order
	queued   atomic.Int64   // the number of messages in queue, or on their way from it to out
	out      chan raft.RPC  // the channel from which Raft consumes messages
	refused  atomic.Bool    // Refuse was called, so no more messages are sent or accepted
	refuse   sync.Once      // closes refusing
	refusing chan struct{}  // closed by Refuse
	closing  chan struct{}  // closed by Close
	relayed  sync.WaitGroup // the goroutines that Close waits for
	schedule *schedule
	clocks   *clocks

	// wanted reports whether entries of a term should still be sent to a server. It is nil until
	// Raft has started.
	wanted atomic.Pointer[func(term uint64, id raft.ServerID) bool]

	// following reports whether this node follows the given leader in the given term. It is nil
	// until Raft has started.
	following atomic.Pointer[func(term uint64, leader raft.ServerID) bool]

	// applied returns the index of the last entry applied here. It is nil until the state is open.
	applied atomic.Pointer[func() uint64]

	// version returns the version of the state. It is nil until the state is open.
	version atomic.Pointer[func() uint64]

	// durable caps the commit index that is sent to followers at what this node has on disk. If it
	// is nil, there is no cap.
	durable atomic.Pointer[func(commit uint64) uint64]

	// entry returns the ID of an entry in this node's log. It is nil until Raft has started.
	entry atomic.Pointer[func(index uint64) store.EntryID]

	// check compares an entry from the leader with this node's log. It is nil until Raft has started.
	check atomic.Pointer[func(leader string, term uint64, e store.EntryID) error]

	mu         sync.Mutex
	followers  map[raft.ServerID]*follower
	fromLeader time.Time // when the last message of a leader arrived
	leaderTerm uint64    // the highest term of such a message
}

// follower is what a leader or a candidate knows about another server.
type follower struct {
	confirmed    uint64        // the highest committed index that it has acknowledged
	matched      bool          // it has accepted the last request with entries
	lastResponse time.Time     // when it last responded to a heartbeat or to a request for its vote
	lastLate     time.Time     // when such a response last took as long as one that TCP has had to resend
	responded    chan struct{} // closed at its next such response; nil if nobody waits for that
	beat         *heartbeat    // the heartbeat that is on its way to it in the background, or nil
}

// follower returns the state for a server. t.mu must be held.
func (t *Transport) follower(id raft.ServerID) *follower {
	if t.followers[id] == nil {
		t.forgetFormerServers()
		t.followers[id] = new(follower)
	}
	return t.followers[id]
}

// forgetFormerServers deletes the state of the servers that have left the cluster. A node that is replaced
// gets a new server ID, so each replacement would otherwise leave an entry behind. t.mu must be held.
func (t *Transport) forgetFormerServers() {
	if t.wanted.Load() == nil { // Raft may send before the node has finished starting it
		return
	}
	servers := t.cfg.Membership.Servers()
	for id := range t.followers {
		if !slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id }) {
			delete(t.followers, id)
			t.schedule.forget(id)
		}
	}
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
)

var (
	errRefused = errors.New("this node is stopping")
	errServer  = errors.New("message for another server id: the data of this node was replaced")
	errDeposed = errors.New("the sender is no longer the leader")
	errVersion = errors.New("one of the binaries is too old")
)

// retryEvery is the interval between attempts to reach a follower. Raft's own backoff grows to
// 10 s, and would keep a follower waiting that has long come back.
const retryEvery = 250 * time.Millisecond

// New returns a Transport over cfg.Inner.
func New(cfg Config) (*Transport, error) {
	prevotes, ok := cfg.Inner.(raft.WithPreVote)
	if !ok {
		return nil, errors.New("the transport has no pre-votes")
	}
	t := &Transport{
		Transport: cfg.Inner,
		prevotes:  prevotes,
		cfg:       cfg,
		queue:     make(chan raft.RPC, 64),
		out:       make(chan raft.RPC),
		refusing:  make(chan struct{}),
		closing:   make(chan struct{}),
		schedule:  newSchedule(cfg.HeartbeatEvery),
		clocks:    newClocks(cfg.Server, cfg.Clock),
		followers: make(map[raft.ServerID]*follower),
	}
	return t, nil
}

// Start begins to accept messages. Call it once, after all the Set methods. A message accepted
// before that would skip the checks, and could overwrite entries that were applied here.
func (t *Transport) Start() {
	t.relayed.Go(t.relay)
	t.relayed.Go(t.deliverQueue)
}

// SetWanted sets the function that reports whether entries of a term should still be sent to a
// server. AppendEntries retries for as long as it returns true.
func (t *Transport) SetWanted(f func(term uint64, id raft.ServerID) bool) { t.wanted.Store(&f) }

// SetFollowing sets the function that reports whether this node follows a leader in a term.
func (t *Transport) SetFollowing(f func(term uint64, leader raft.ServerID) bool) {
	t.following.Store(&f)
}

// SetApplied sets the function that returns the last applied log entry.
func (t *Transport) SetApplied(f func() uint64) { t.applied.Store(&f) }

// SetVersion sets the function that returns the version of the state.
func (t *Transport) SetVersion(f func() uint64) { t.version.Store(&f) }

// SetDurable sets the function that limits the commit index that a leader sends to its
// followers.
func (t *Transport) SetDurable(f func(commit uint64) uint64) { t.durable.Store(&f) }

// SetEntry sets the function that returns the ID of an entry in this node's log.
func (t *Transport) SetEntry(f func(index uint64) store.EntryID) { t.entry.Store(&f) }

// SetCheck sets the function that compares an entry from the leader with this node's log. If it
// returns an error, the message with that entry is refused.
func (t *Transport) SetCheck(f func(leader string, term uint64, e store.EntryID) error) {
	t.check.Store(&f)
}

// MajorityTime returns the latest time that the wall clocks of a majority of the voters have
// reached, or the zero time if too few clocks are known. The clock of an unreachable voter is
// extrapolated from its last report.
func (t *Transport) MajorityTime(voters []raft.ServerID) time.Time { return t.clocks.majority(voters) }

// LastFromLeader returns when the last heartbeat or entry of the newest leader arrived. Unlike Raft's
// LastContact, it does not lag while this node waits for its disk.
func (t *Transport) LastFromLeader() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.fromLeader
}

// recordLeader notes that a message from the leader of a term has arrived.
func (t *Transport) recordLeader(term uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if term >= t.leaderTerm {
		t.leaderTerm, t.fromLeader = term, time.Now()
	}
}

// Refuse refuses all messages from now on, in both directions.
func (t *Transport) Refuse() {
	t.refused.Store(true)
	t.refuse.Do(func() { close(t.refusing) })
}

// Close stops the Transport's goroutines. Raft must have been shut down.
func (t *Transport) Close() {
	t.Refuse()
	close(t.closing)
	t.relayed.Wait()
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.out }

// SetHeartbeatHandler implements raft.Transport. It ignores the handler, which would race with
// Raft's main loop (hashicorp/raft #695).
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// Inject delivers a locally built request to Raft as if it had come from another node, and discards
// the response. It gives up when stop is closed.
func (t *Transport) Inject(command any, stop <-chan struct{}) {
	select {
	case t.out <- raft.RPC{Command: command, RespChan: make(chan raft.RPCResponse, 1)}:
	case <-stop:
	case <-t.closing:
	}
}

// Offer is like Inject, but does nothing if Raft is busy.
func (t *Transport) Offer(command any) {
	select {
	case t.out <- raft.RPC{Command: command, RespChan: make(chan raft.RPCResponse, 1)}:
	default:
	}
}

// relay checks each arriving message, and passes it on to Raft, either directly or through the queue.
func (t *Transport) relay() {
	defer close(t.queue)
	for {
		select {
		case rpc := <-t.cfg.Inner.Consumer():
			if err := t.accept(rpc.Command); err != nil {
				t.refuseMessage(rpc, err)
				continue
			}
			if a, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
				if isHeartbeat(a) {
					t.deliverHeartbeat(t.interceptResponse(rpc), a)
					continue
				}
				if t.tryDeliver(rpc) {
					continue
				}
			}
			if _, ok := rpc.Command.(*raft.RequestVoteRequest); ok {
				rpc = t.interceptResponse(rpc)
			}
			t.queued.Add(1)
			select {
			case t.queue <- rpc:
			case <-t.closing:
				t.refuseMessage(rpc, errRefused)
			}
		case <-t.closing:
			return
		}
	}
}

func (t *Transport) deliverQueue() {
	for rpc := range t.queue {
		t.deliver(rpc)
		t.queued.Add(-1)
	}
}

// tryDeliver is the fast path that hands a message to Raft directly. It reports whether it could:
// the queue must be empty, and Raft idle.
func (t *Transport) tryDeliver(rpc raft.RPC) bool {
	if t.queued.Load() > 0 {
		return false
	}
	select {
	case t.out <- rpc:
		return true
	default:
		return false
	}
}

// interceptResponse returns rpc with a response channel that leads through this Transport. That adds
// this node's clock to Raft's response, and calls OnRefusal if Raft has refused a vote.
func (t *Transport) interceptResponse(rpc raft.RPC) raft.RPC {
	asked, fromRaft := rpc, make(chan raft.RPCResponse, 1)
	t.relayed.Go(func() {
		select {
		case answer := <-fromRaft:
			refused := false
			switch r := answer.Response.(type) {
			case *raft.AppendEntriesResponse:
				r.Addr = t.clocks.encodeOwn()
			case *raft.RequestVoteResponse:
				r.Addr = t.clocks.encodeOwn()
				refused = answer.Error == nil && !r.Granted
			}
			asked.RespChan <- answer
			if refused {
				t.cfg.OnRefusal()
			}
		case <-t.closing:
			t.refuseMessage(asked, errRefused)
		}
	})
	rpc.RespChan = fromRaft
	return rpc
}

// heartbeatTimeout is how long a heartbeat waits for Raft before the Transport answers it itself.
const heartbeatTimeout = 20 * time.Millisecond

// deliverHeartbeat delivers a heartbeat ahead of all queued messages. If Raft is busy, the heartbeat
// waits in its own goroutine.
func (t *Transport) deliverHeartbeat(rpc raft.RPC, a *raft.AppendEntriesRequest) {
	select {
	case t.out <- rpc:
	default:
		t.relayed.Go(func() { t.answerHeartbeat(rpc, a) })
	}
}

// answerHeartbeat delivers a heartbeat, or answers it on Raft's behalf if Raft is blocked on the
// disk. Otherwise, two followers with slow disks would make their leader step down.
//
// The response is truthful: this node follows that leader in that term, and has not voted in a later
// one. Raft does not miss the heartbeat, because the entries that it is writing come from the leader, too.
func (t *Transport) answerHeartbeat(rpc raft.RPC, a *raft.AppendEntriesRequest) {
	timer := time.NewTimer(heartbeatTimeout)
	defer timer.Stop()
	select {
	case t.out <- rpc:
		return
	case <-timer.C:
	case <-t.closing:
	}
	following := t.following.Load()
	if following == nil || t.refused.Load() || !(*following)(a.Term, raft.ServerID(a.ID)) {
		t.deliver(rpc)
		return
	}
	rpc.Respond(&raft.AppendEntriesResponse{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.cfg.Server)},
		Term:      a.Term, Success: true,
	}, nil)
}

// answerStaleSnapshot acknowledges and discards a snapshot that is not newer than this node's state,
// and reports whether rpc was one. Such a snapshot was delayed, or resent after a lost response.
// Raft would roll the state back to it.
func (t *Transport) answerStaleSnapshot(rpc raft.RPC) bool {
	s, ok := rpc.Command.(*raft.InstallSnapshotRequest)
	applied := t.applied.Load()
	if !ok || applied == nil || (*applied)() < s.LastLogIndex {
		return false
	}
	t.cfg.Logger.Info("ignoring a snapshot that is older than the state",
		"from", string(s.Addr), "index", s.LastLogIndex)
	discard(rpc)
	rpc.Respond(&raft.InstallSnapshotResponse{Term: s.Term, Success: true}, nil)
	return true
}

// deliver blocks until Raft takes a message. Raft takes none after its shutdown or while the disk
// hangs, so deliver refuses the message once the Transport is refusing or closed.
func (t *Transport) deliver(rpc raft.RPC) {
	if t.answerStaleSnapshot(rpc) {
		return
	}
	select {
	case t.out <- rpc:
		return
	default:
	}
	poll := time.NewTicker(retryEvery)
	defer poll.Stop()
	for {
		select {
		case t.out <- rpc:
			return
		case <-t.closing:
			t.refuseMessage(rpc, errRefused)
			return
		case <-poll.C:
			if t.refused.Load() {
				t.refuseMessage(rpc, errRefused)
				return
			}
		}
	}
}

func (t *Transport) refuseMessage(rpc raft.RPC, err error) {
	discard(rpc)
	rpc.Respond(emptyResponse(rpc.Command), err)
}

func discard(rpc raft.RPC) {
	if rpc.Reader != nil {
		_, _ = io.Copy(io.Discard, rpc.Reader) // otherwise the rest of the snapshot would be read as messages
	}
}

func emptyResponse(command any) any {
	switch command.(type) {
	case *raft.AppendEntriesRequest:
		return &raft.AppendEntriesResponse{}
	case *raft.RequestVoteRequest:
		return &raft.RequestVoteResponse{}
	case *raft.RequestPreVoteRequest:
		return &raft.RequestPreVoteResponse{}
	case *raft.InstallSnapshotRequest:
		return &raft.InstallSnapshotResponse{}
	}
	return &raft.TimeoutNowResponse{}
}

// accept returns an error if an arriving message must not reach Raft. It also strips from the header
// what the sender's extendHeader has added.
func (t *Transport) accept(command any) error {
	if t.refused.Load() {
		return errRefused
	}
	h := header(command)
	if h == nil {
		return fmt.Errorf("unexpected command") // Raft matches this exact text
	}
	addr, server, ok := bytes.Cut(h.Addr, []byte{0})
	server, rest, _ := bytes.Cut(server, []byte{0})
	if !ok || string(server) != string(t.cfg.Server) || len(rest) < 2 {
		return fmt.Errorf("%w (the message is for %q, this is %q)", errServer, server, t.cfg.Server)
	}
	h.Addr = addr
	if err := t.checkVersions(uint64(rest[0]), uint64(rest[1])); err != nil {
		return err
	}
	if term, newest := terms(command); newest > term {
		return fmt.Errorf("message of term %d has an entry of term %d: %w", term, newest, errDeposed)
	}
	switch c := command.(type) {
	case *raft.RequestVoteRequest:
		t.admitCandidate(h, store.EntryID{Index: c.LastLogIndex, Term: c.LastLogTerm})
		return t.mayVote(c)
	case *raft.RequestPreVoteRequest:
		t.admitCandidate(h, store.EntryID{Index: c.LastLogIndex, Term: c.LastLogTerm})
		return t.mayVote(c)
	case *raft.InstallSnapshotRequest:
		t.recordLeader(c.Term)
		return t.checkEntry(h, c.Term, store.EntryID{Index: c.LastLogIndex, Term: c.LastLogTerm})
	case *raft.AppendEntriesRequest:
		t.recordLeader(c.Term)
		if isHeartbeat(c) {
			t.clocks.learn(rest[2:])
			return nil
		}
		return t.checkEntries(c, rest[2:])
	}
	return nil
}

// mayVote applies Config.MayVote to an incoming or outgoing request for a vote or a pre-vote.
func (t *Transport) mayVote(request any) error {
	switch r := request.(type) {
	case *raft.RequestVoteRequest:
		return t.cfg.MayVote(r.Term, store.EntryID{Index: r.LastLogIndex, Term: r.LastLogTerm})
	case *raft.RequestPreVoteRequest:
		return t.cfg.MayVote(0, store.EntryID{Index: r.LastLogIndex, Term: r.LastLogTerm})
	}
	return nil
}

// checkEntries verifies the checksums of a request's entries, and compares the entries with this
// node's log. sum is the checksum of the entry that precedes them, if the leader has sent it.
func (t *Transport) checkEntries(a *raft.AppendEntriesRequest, sum []byte) error {
	before := store.EntryID{Index: a.PrevLogEntry, Term: a.PrevLogTerm}
	if len(sum) == 4 {
		before.Sum = binary.BigEndian.Uint32(sum)
	}
	if err := t.checkEntry(&a.RPCHeader, a.Term, before); err != nil {
		return err
	}
	for _, e := range a.Entries {
		if len(e.Extensions) == 0 {
			continue // the entry gets its checksum when it is stored
		}
		if err := store.Verify(e); err != nil {
			t.cfg.Logger.Error("refusing a log entry that was damaged on the way; the leader sends it again",
				"from", string(a.Addr), "error", err)
			return err
		}
		if err := t.checkEntry(&a.RPCHeader, a.Term, store.IDOf(e)); err != nil {
			return err
		}
	}
	return nil
}

func (t *Transport) checkEntry(h *raft.RPCHeader, term uint64, e store.EntryID) error {
	if check := t.check.Load(); check != nil {
		return (*check)(string(h.Addr), term, e)
	}
	return nil
}

// checkVersions returns an error unless the sender and this node each support the version of the
// other's state. version is that of the sender's state, and newest the highest that it supports.
func (t *Transport) checkVersions(version, newest uint64) error {
	here := t.version.Load()
	switch {
	case here == nil:
	case version > t.cfg.MaxVersion:
		t.cfg.OnNewer(version)
		return fmt.Errorf("%w: the state has version %d, this binary supports version %d",
			errVersion, version, t.cfg.MaxVersion)
	case newest < (*here)():
		return fmt.Errorf("%w: the state has version %d, the sender supports version %d", errVersion, (*here)(), newest)
	}
	return nil
}

// terms returns the term of a message that carries entries or a snapshot, and the term of its newest
// entry. For other messages, it returns zeros.
//
// Normally no entry is newer than the leader's term. But a leader that is deposed while it waits for
// a response may go on to send entries that it has received from its successor. They are valid, but
// this node would store them before it stores their term, which looks like corruption at the next start.
func terms(command any) (term, newest uint64) {
	switch c := command.(type) {
	case *raft.AppendEntriesRequest:
		if n := len(c.Entries); n > 0 {
			return c.Term, c.Entries[n-1].Term
		}
	case *raft.InstallSnapshotRequest:
		return c.Term, c.LastLogTerm
	}
	return 0, 0
}

func header(command any) *raft.RPCHeader {
	switch c := command.(type) {
	case *raft.AppendEntriesRequest:
		return &c.RPCHeader
	case *raft.RequestVoteRequest:
		return &c.RPCHeader
	case *raft.RequestPreVoteRequest:
		return &c.RPCHeader
	case *raft.InstallSnapshotRequest:
		return &c.RPCHeader
	case *raft.TimeoutNowRequest:
		return &c.RPCHeader
	}
	return nil
}
