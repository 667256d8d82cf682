// Package link is between Raft and the transport to the other nodes. It adds what
// hashicorp/raft lacks:
//
//   - A message reaches only the server id that it is for, not a new server at the same address.
//   - Entries are checked when they arrive.
//   - Heartbeats do not wait for a follower's disk.
//   - A follower that returns gets entries at once.
//   - Servers tell each other what their wall clocks show.
//   - A program that is too old for the state gets no entries and no votes.
//   - A node with an old copy of its data is noticed.
package link

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/node/internal/store"
)

// Config says how to make a Transport.
type Config struct {
	Inner  raft.Transport // must have pre-votes
	Server raft.ServerID  // this server
	// HeartbeatEvery is the time between two heartbeats of a leader to a follower that
	// answers at once. 0 means as often as Raft sends them. Several must fit into
	// Raft's heartbeat timeout.
	HeartbeatEvery time.Duration
	OnInstall      func(raft.ServerID) // called before a snapshot is sent to a server
	OnRefusal      func()              // called when this server has refused its vote to a candidate
	Clock          func() time.Time    // the wall clock of this node
	// MayVote returns an error if this server must not vote for a log, and must not be elected with
	// it. The term is 0 for a pre-vote, which promises nothing.
	MayVote func(term uint64, last store.EntryID) error
	// OnOldCopy is called when the log of a server ends before a committed entry that it had.
	OnOldCopy func(id raft.ServerID, had, has uint64)
	// MaxVersion is the newest version of the state that this program can do.
	MaxVersion uint64
	// OnNewer is called when the state of another server has a newer version than Newest.
	OnNewer func(version uint64)
	Logger  *slog.Logger
}

// Transport is a raft.Transport with pre-votes. Its goroutines deliver arriving messages
// to Raft from Start until Close. Close does not close the inner transport.
type Transport struct {
	raft.Transport // Inner
	prevotes       raft.WithPreVote
	cfg            Config

	queue    chan raft.RPC // accepted messages except heartbeats, in order
	queued   atomic.Int64  // messages in queue, or between queue and out
	out      chan raft.RPC
	refused  atomic.Bool   // no messages are sent or accepted any more
	refuse   sync.Once     // closes refusing
	refusing chan struct{} // closed by Refuse
	closing  chan struct{} // closed by Close
	relayed  sync.WaitGroup
	schedule *schedule
	clocks   *clocks

	// wanted reports whether entries of a term must still reach a server; nil before
	// Raft has started.
	wanted atomic.Pointer[func(term uint64, id raft.ServerID) bool]

	// following reports whether this node follows a leader in a term; nil before Raft
	// has started.
	following atomic.Pointer[func(term uint64, leader raft.ServerID) bool]

	// applied returns the last log entry that was applied here; nil before there is a state.
	applied atomic.Pointer[func() uint64]

	// version returns the version of the state; nil before there is a state.
	version atomic.Pointer[func() uint64]

	// durable limits the commit index that followers hear of; nil: no limit.
	durable atomic.Pointer[func(commit uint64) uint64]

	// entry returns the ID of an entry in the log here; nil before Raft has started.
	entry atomic.Pointer[func(index uint64) store.EntryID]

	// check compares an entry of the leader of a term with the log here; nil before Raft has started.
	check atomic.Pointer[func(leader string, term uint64, e store.EntryID) error]

	mu        sync.Mutex
	answers   map[raft.ServerID]chan struct{} // closed when the server answers the next heartbeat
	confirmed map[raft.ServerID]uint64        // the last committed entry that the server has confirmed
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
)

var (
	errRefused = errors.New("this node is stopping")
	errServer  = errors.New("message for another server id: the data of this node was replaced")
	errDeposed = errors.New("the sender is no longer the leader")
	errVersion = errors.New("one of the programs is too old")
)

// retryEvery is the time between two attempts to reach a follower. Raft itself would
// wait for up to 10 s, even when the follower has returned.
const retryEvery = 250 * time.Millisecond

// New returns a Transport over cfg.Inner.
func New(cfg Config) (*Transport, error) {
	prevotes, ok := cfg.Inner.(raft.WithPreVote)
	if !ok {
		return nil, errors.New("the transport has no pre-votes")
	}
	t := &Transport{
		Transport: cfg.Inner, prevotes: prevotes, cfg: cfg,
		queue: make(chan raft.RPC, 64), out: make(chan raft.RPC), refusing: make(chan struct{}), closing: make(chan struct{}),
		schedule: newSchedule(cfg.HeartbeatEvery), clocks: newClocks(cfg.Server, cfg.Clock),
		answers: make(map[raft.ServerID]chan struct{}), confirmed: make(map[raft.ServerID]uint64),
	}
	return t, nil
}

// Start begins to accept messages. Call it once, after all functions are set. A message that is accepted
// earlier would pass no check, and could replace entries that were applied here.
func (t *Transport) Start() {
	t.relayed.Go(t.relay)
	t.relayed.Go(t.deliverQueue)
}

// SetWanted sets the function that reports whether entries must still reach a server.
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

// SetEntry sets the function that returns the ID of an entry in the log here.
func (t *Transport) SetEntry(f func(index uint64) store.EntryID) { t.entry.Store(&f) }

// SetCheck sets the function that compares an entry of the leader of a term with the log here. If it
// returns an error, the message is refused.
func (t *Transport) SetCheck(f func(leader string, term uint64, e store.EntryID) error) {
	t.check.Store(&f)
}

// MajorityTime returns the latest time that the wall clocks of a majority of the voters have
// reached, or the zero time if too few clocks are known. A voter that is away counts by its last
// known clock.
func (t *Transport) MajorityTime(voters []raft.ServerID) time.Time { return t.clocks.majority(voters) }

// Refuse refuses all messages from now on, in both directions.
func (t *Transport) Refuse() {
	t.refused.Store(true)
	t.refuse.Do(func() { close(t.refusing) })
}

// Close ends the Transport. Raft must have been shut down.
func (t *Transport) Close() {
	t.Refuse()
	close(t.closing)
	t.relayed.Wait()
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.out }

// SetHeartbeatHandler implements raft.Transport. It ignores the handler, which would change
// Raft's state at the same time as Raft's main loop (hashicorp/raft #695).
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// Inject delivers a message to Raft as if it had arrived. It returns early when stop is
// closed.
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

// tryDeliver delivers entries without the queue, if the queue is empty and Raft is idle.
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

// interceptResponse makes Raft's answer to a leader or a candidate pass here. It adds the clock of this
// node, and reports refusals.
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

// heartbeatTimeout is the maximum time for Raft to accept a heartbeat.
const heartbeatTimeout = 20 * time.Millisecond

// deliverHeartbeat delivers a heartbeat before all queued messages. While Raft is busy, the
// heartbeat waits on its own goroutine.
func (t *Transport) deliverHeartbeat(rpc raft.RPC, a *raft.AppendEntriesRequest) {
	select {
	case t.out <- rpc:
	default:
		t.relayed.Go(func() { t.answerHeartbeat(rpc, a) })
	}
}

// answerHeartbeat delivers a heartbeat, or answers it in Raft's place if Raft waits for the
// disk. Otherwise, two followers with slow disks would depose their leader.
//
// The answer is correct: this node follows that leader in that term, and has not voted in
// a later term. It does not change Raft's state. Raft itself hears of the leader by the
// entries that it is writing.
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

// answerStaleSnapshot answers a snapshot that is not newer than the state here. It comes late, or a
// second time because the first answer was lost. Raft would go back to it.
func (t *Transport) answerStaleSnapshot(rpc raft.RPC) bool {
	s, ok := rpc.Command.(*raft.InstallSnapshotRequest)
	applied := t.applied.Load()
	if !ok || applied == nil || (*applied)() < s.LastLogIndex {
		return false
	}
	t.cfg.Logger.Info("ignoring a snapshot that is older than the state", "from", string(s.Addr), "index", s.LastLogIndex)
	discard(rpc)
	rpc.Respond(&raft.InstallSnapshotResponse{Term: s.Term, Success: true}, nil)
	return true
}

// deliver waits until Raft accepts a message. After a shutdown, or when the disk hangs, Raft
// accepts none. Then the message is refused.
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
		io.Copy(io.Discard, rpc.Reader) // otherwise the rest of the snapshot would be read as messages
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

// accept checks a message that has arrived.
func (t *Transport) accept(command any) error {
	if t.refused.Load() {
		return errRefused
	}
	h := header(command)
	if h == nil {
		return fmt.Errorf("unexpected command") // the text that Raft looks for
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
	case *raft.RequestVoteRequest, *raft.RequestPreVoteRequest:
		return t.mayVote(c)
	case *raft.InstallSnapshotRequest:
		return t.checkEntry(h, c.Term, store.EntryID{Index: c.LastLogIndex, Term: c.LastLogTerm})
	case *raft.AppendEntriesRequest:
		if isHeartbeat(c) {
			t.clocks.learn(rest[2:])
			return nil
		}
		return t.checkEntries(c, rest[2:])
	}
	return nil
}

// mayVote checks a request for a vote, in both directions.
func (t *Transport) mayVote(request any) error {
	switch r := request.(type) {
	case *raft.RequestVoteRequest:
		return t.cfg.MayVote(r.Term, store.EntryID{Index: r.LastLogIndex, Term: r.LastLogTerm})
	case *raft.RequestPreVoteRequest:
		return t.cfg.MayVote(0, store.EntryID{Index: r.LastLogIndex, Term: r.LastLogTerm})
	}
	return nil
}

// checkEntries checks the entries of a message, and compares them with the log here. The message has
// the checksum of the entry before them.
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
			continue // it gets a checksum when it is stored
		}
		if err := store.Verify(e); err != nil {
			t.cfg.Logger.Error("refusing a log entry that was damaged on the way; the leader sends it again", "from", string(a.Addr), "error", err)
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

// checkVersions checks that each of two programs can do the version of the other one's state.
func (t *Transport) checkVersions(version, newest uint64) error {
	here := t.version.Load()
	switch {
	case here == nil:
	case version > t.cfg.MaxVersion:
		t.cfg.OnNewer(version)
		return fmt.Errorf("%w: the state has version %d, this program can do version %d", errVersion, version, t.cfg.MaxVersion)
	case newest < (*here)():
		return fmt.Errorf("%w: the state has version %d, the sender can do version %d", errVersion, (*here)(), newest)
	}
	return nil
}

// terms returns the term of a message with entries, and the term of its newest entry.
//
// A leader has no entries that are newer than its term. But a leader that is deposed while
// it waits for an answer may send entries that it got from its successor. They are correct.
// But this node would store them before it stores their term. At the next start, that would
// look like damage.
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
