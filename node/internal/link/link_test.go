package link

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/node/internal/store"
)

// pair is two connected Transports. Requests that arrive at b are answered by the test's handler.
type pair struct {
	a, b   *Transport
	ia, ib *raft.InmemTransport
}

func newPair(t *testing.T, serve func(raft.RPC)) *pair { return newPairWithin(t, wait.Timeout, serve) }

// newPairWithin is newPair with a timeout for answers.
func newPairWithin(t *testing.T, timeout time.Duration, serve func(raft.RPC)) *pair {
	p := &pair{}
	_, p.ia = raft.NewInmemTransportWithTimeout("a", timeout)
	_, p.ib = raft.NewInmemTransportWithTimeout("b", timeout)
	p.ia.Connect("b", p.ib)
	p.ib.Connect("a", p.ia)
	var err error
	if p.a, err = New(config(p.ia, "server-a")); err != nil {
		t.Fatal(err)
	}
	if p.b, err = New(config(p.ib, "server-b")); err != nil {
		t.Fatal(err)
	}
	p.a.Start()
	p.b.Start()
	stop := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case rpc := <-p.b.Consumer():
				serve(rpc)
			case <-stop:
				return
			}
		}
	})
	t.Cleanup(func() {
		close(stop)
		wg.Wait()
		p.a.Close()
		p.b.Close()
	})
	return p
}

func config(inner raft.Transport, server raft.ServerID) Config {
	return Config{
		Inner: inner, Server: server, OnInstall: func(raft.ServerID) {}, OnRefusal: func() {}, Clock: time.Now, Logger: slog.New(slog.DiscardHandler),
		MayVote: func(uint64, store.EntryID) error { return nil }, OnOldCopy: func(raft.ServerID, uint64, uint64) {},
		Membership: fixedMembership{},
	}
}

func head() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: 3, ID: []byte("server-a"), Addr: []byte("a")}
}

// ok answers any request with success, as a healthy Raft would.
func ok(rpc raft.RPC) {
	switch c := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		rpc.Respond(&raft.AppendEntriesResponse{Term: c.Term, Success: true}, nil)
	case *raft.RequestVoteRequest:
		rpc.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
	case *raft.RequestPreVoteRequest:
		rpc.Respond(&raft.RequestPreVoteResponse{Granted: true}, nil)
	case *raft.InstallSnapshotRequest:
		io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(&raft.InstallSnapshotResponse{Success: true}, nil)
	case *raft.TimeoutNowRequest:
		rpc.Respond(&raft.TimeoutNowResponse{}, nil)
	}
}

// Every kind of message reaches only the server ID that it is meant for, with its original header.
func TestOnlyTheServerMeant(t *testing.T) {
	var got atomic.Int64
	p := newPair(t, func(rpc raft.RPC) {
		if h := header(rpc.Command); string(h.Addr) != "a" {
			t.Errorf("%T came with address %q", rpc.Command, h.Addr)
		}
		got.Add(1)
		ok(rpc)
	})
	send := map[string]func(to raft.ServerID) error{
		"heartbeat": func(to raft.ServerID) error {
			return p.a.AppendEntries(to, "b", &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1}, new(raft.AppendEntriesResponse))
		},
		"entries": func(to raft.ServerID) error {
			return p.a.AppendEntries(to, "b", &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1, PrevLogEntry: 1}, new(raft.AppendEntriesResponse))
		},
		"vote": func(to raft.ServerID) error {
			return p.a.RequestVote(to, "b", &raft.RequestVoteRequest{RPCHeader: head()}, new(raft.RequestVoteResponse))
		},
		"pre-vote": func(to raft.ServerID) error {
			return p.a.RequestPreVote(to, "b", &raft.RequestPreVoteRequest{RPCHeader: head()}, new(raft.RequestPreVoteResponse))
		},
		"snapshot": func(to raft.ServerID) error {
			return p.a.InstallSnapshot(to, "b", &raft.InstallSnapshotRequest{RPCHeader: head(), Size: 3}, new(raft.InstallSnapshotResponse), strings.NewReader("abc"))
		},
		"timeout now": func(to raft.ServerID) error {
			return p.a.TimeoutNow(to, "b", &raft.TimeoutNowRequest{RPCHeader: head()}, new(raft.TimeoutNowResponse))
		},
	}
	for name, f := range send {
		t.Run(name, func(t *testing.T) {
			got.Store(0)
			if err := f("server-b"); err != nil || got.Load() != 1 {
				t.Errorf("to the right server: %v, arrived %d times", err, got.Load())
			}
			if err := f("server-c"); !errors.Is(err, errServer) || got.Load() != 1 {
				t.Errorf("to a server that is gone: %v, arrived %d times", err, got.Load())
			}
			p.a.refused.Store(true)
			if err := f("server-b"); !errors.Is(err, errRefused) || got.Load() != 1 {
				t.Errorf("after Refuse: %v", err)
			}
			p.a.refused.Store(false)
		})
	}
}

func TestRefuseTurnsAwayArrivals(t *testing.T) {
	p := newPair(t, ok)
	p.b.Refuse()
	err := p.a.RequestVote("server-b", "b", &raft.RequestVoteRequest{RPCHeader: head()}, new(raft.RequestVoteResponse))
	if !errors.Is(err, errRefused) {
		t.Errorf("a vote was answered: %v", err)
	}
}

func TestDamagedEntryIsRefused(t *testing.T) {
	arrived := make(chan int, 4)
	p := newPair(t, func(rpc raft.RPC) {
		arrived <- len(rpc.Command.(*raft.AppendEntriesRequest).Entries)
		ok(rpc)
	})
	s, err := store.Open(store.Config{Path: filepath.Join(t.TempDir(), "raft.db"), Fresh: true, Timeout: wait.Timeout})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	entry := &raft.Log{Index: 1, Term: 1, Data: []byte("a text")}
	if err := s.Log().StoreLog(entry); err != nil { // storing the entry adds its checksum
		t.Fatal(err)
	}
	send := func(e raft.Log) error {
		req := &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1, Entries: []*raft.Log{&e}}
		return p.a.AppendEntries("server-b", "b", req, new(raft.AppendEntriesResponse))
	}
	if err := send(*entry); err != nil || <-arrived != 1 {
		t.Errorf("a good entry: %v", err)
	}
	for _, damage := range []func(e *raft.Log){
		func(e *raft.Log) { e.Data = []byte("a tixt") },
		func(e *raft.Log) { e.Index++ },
		func(e *raft.Log) { e.Term++ },
		func(e *raft.Log) { e.Type++ },
		func(e *raft.Log) { e.Extensions = bytes.Clone(e.Extensions); e.Extensions[3]++ },
		func(e *raft.Log) { e.Extensions = e.Extensions[:2] },
	} {
		bad := *entry
		damage(&bad)
		if err := send(bad); err == nil || len(arrived) != 0 {
			t.Errorf("a damaged entry was taken: %+v %v", bad, err)
		}
	}
}

func TestHeartbeatHandlerIsIgnored(t *testing.T) {
	p := newPair(t, ok)
	p.a.SetHeartbeatHandler(func(raft.RPC) { t.Error("called") })
	p.b.SetHeartbeatHandler(func(raft.RPC) { t.Error("called") })
	if err := p.a.AppendEntries("server-b", "b", &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1}, new(raft.AppendEntriesResponse)); err != nil {
		t.Error(err)
	}
}

// Entries for a server that cannot be reached are delivered as soon as it
// answers a heartbeat again, and dropped once they are not wanted any more.
func TestEntriesWaitForTheServer(t *testing.T) {
	t.Parallel()
	p := newPair(t, ok)
	var wanted atomic.Bool
	wanted.Store(true)
	p.a.SetWanted(func(term uint64, id raft.ServerID) bool { return wanted.Load() && term == 1 && id == "server-b" })
	entries := func() chan error {
		done := make(chan error, 1)
		go func() {
			done <- p.a.AppendEntries("server-b", "b", &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1, PrevLogEntry: 1}, new(raft.AppendEntriesResponse))
		}()
		return done
	}
	heartbeat := func() error {
		return p.a.AppendEntries("server-b", "b", &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1}, new(raft.AppendEntriesResponse))
	}
	p.ia.Disconnect("b")
	if err := heartbeat(); err == nil {
		t.Error("a heartbeat did not fail")
	}
	done := entries()
	select {
	case err := <-done:
		t.Fatalf("entries ended while the server was away: %v", err)
	case <-time.After(2 * retryEvery):
	}
	p.ia.Connect("b", p.ib)
	if err := heartbeat(); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Errorf("entries: %v", err)
	}
	p.ia.Disconnect("b")
	done = entries()
	wanted.Store(false)
	if err := <-done; err == nil {
		t.Error("entries that are not wanted any more were delivered")
	}
}

// A deposed leader may send entries that it has received from its successor. They are refused.
func TestNewerThanItsLeader(t *testing.T) {
	arrived := make(chan any, 4)
	p := newPair(t, func(rpc raft.RPC) {
		arrived <- rpc.Command
		ok(rpc)
	})
	entries := func(terms ...uint64) error {
		req := &raft.AppendEntriesRequest{RPCHeader: head(), Term: 3, PrevLogEntry: 1}
		for i, term := range terms {
			req.Entries = append(req.Entries, &raft.Log{Index: uint64(2 + i), Term: term})
		}
		return p.a.AppendEntries("server-b", "b", req, new(raft.AppendEntriesResponse))
	}
	snapshot := func(last uint64) error {
		req := &raft.InstallSnapshotRequest{RPCHeader: head(), Term: 3, LastLogTerm: last}
		return p.a.InstallSnapshot("server-b", "b", req, new(raft.InstallSnapshotResponse), strings.NewReader(""))
	}
	for what, err := range map[string]error{"entries": entries(2, 3), "a snapshot": snapshot(3)} {
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
		<-arrived
	}
	for what, err := range map[string]error{"entries": entries(3, 4), "a snapshot": snapshot(4)} {
		if !errors.Is(err, errDeposed) || len(arrived) != 0 {
			t.Errorf("%s of a newer term were taken: %v", what, err)
		}
	}
}

// Entries whose response times out are sent again, addressed to the same server ID.
func TestAnswerTooLate(t *testing.T) {
	t.Parallel()
	var came atomic.Int64
	p := newPairWithin(t, time.Second, func(rpc raft.RPC) {
		if came.Add(1) > 1 {
			ok(rpc)
		}
	})
	begun := time.Now()
	p.a.SetWanted(func(uint64, raft.ServerID) bool { return time.Since(begun) < time.Minute })
	var resp raft.AppendEntriesResponse
	err := p.a.AppendEntries("server-b", "b", &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1, PrevLogEntry: 1}, &resp)
	if err != nil || !resp.Success || came.Load() != 2 {
		t.Errorf("%+v after %d messages: %v", resp, came.Load(), err)
	}
}

// While Raft is busy, the Transport answers heartbeats itself, but only those of the current leader.
func TestHeartbeatsWhileRaftIsBusy(t *testing.T) {
	busy, release := make(chan struct{}), make(chan struct{})
	var taken atomic.Int64
	p := newPair(t, func(rpc raft.RPC) {
		if taken.Add(1) == 1 {
			close(busy)
			<-release
		}
		ok(rpc)
	})
	p.b.SetFollowing(func(term uint64, leader raft.ServerID) bool { return term == 7 && leader == "server-a" })
	send := func(term, index uint64) error {
		req := &raft.AppendEntriesRequest{RPCHeader: head(), Term: term, PrevLogEntry: index}
		var resp raft.AppendEntriesResponse
		err := p.a.AppendEntries("server-b", "b", req, &resp)
		if err == nil && (resp.Term != term || !resp.Success) {
			t.Errorf("answer %+v in term %d", resp, term)
		}
		return err
	}
	entries, other := make(chan error, 1), make(chan error, 1)
	go func() { entries <- send(7, 1) }()
	<-busy
	for range 3 {
		if err := send(7, 0); err != nil {
			t.Errorf("heartbeat while Raft is busy: %v", err)
		}
	}
	go func() { other <- send(8, 0) }()
	select {
	case err := <-other:
		t.Errorf("a heartbeat of another term was answered without Raft: %v", err)
	case <-time.After(3 * heartbeatTimeout):
	}
	if n := taken.Load(); n != 1 {
		t.Errorf("Raft got %d messages", n)
	}
	close(release)
	if err := <-entries; err != nil {
		t.Error(err)
	}
	if err := <-other; err != nil {
		t.Error(err)
	}
}

func TestInject(t *testing.T) {
	got := make(chan any, 1)
	p := newPair(t, func(rpc raft.RPC) {
		got <- rpc.Command
		ok(rpc)
	})
	p.b.Inject(&raft.TimeoutNowRequest{}, nil)
	if _, is := (<-got).(*raft.TimeoutNowRequest); !is {
		t.Error("something else arrived")
	}
	stop := make(chan struct{})
	close(stop)
	p.a.Inject(&raft.TimeoutNowRequest{}, stop) // must return, although no Raft consumes the message
}

// The commit index that followers get never exceeds what the leader has on its own disk.
func TestCommitIndexIsBounded(t *testing.T) {
	got := make(chan uint64, 1)
	p := newPair(t, func(rpc raft.RPC) {
		got <- rpc.Command.(*raft.AppendEntriesRequest).LeaderCommitIndex
		ok(rpc)
	})
	p.a.SetDurable(func(commit uint64) uint64 { return min(commit, 7) })
	for _, commit := range []uint64{5, 9} {
		req := &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1, PrevLogEntry: 9, PrevLogTerm: 1, LeaderCommitIndex: commit}
		if err := p.a.AppendEntries("server-b", "b", req, new(raft.AppendEntriesResponse)); err != nil {
			t.Fatal(err)
		}
		if sent := <-got; sent != min(commit, 7) {
			t.Errorf("commit index %d: sent %d", commit, sent)
		}
		if req.LeaderCommitIndex != commit {
			t.Error("Raft's own message was changed")
		}
	}
}

// OnRefusal is called for a refused vote, and not for a granted one. The candidate gets both responses.
func TestRefusedVoteIsReported(t *testing.T) {
	told := make(chan struct{}, 8)
	grant := true
	_, ia := raft.NewInmemTransportWithTimeout("a", wait.Timeout)
	_, ib := raft.NewInmemTransportWithTimeout("b", wait.Timeout)
	ia.Connect("b", ib)
	a, err := New(config(ia, "server-a"))
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	cfg := config(ib, "server-b")
	cfg.OnRefusal = func() { told <- struct{}{} }
	b, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	b.Start()
	for _, grant = range []bool{true, false, true, false} {
		answered := make(chan struct{})
		go func() {
			defer close(answered)
			rpc := <-b.Consumer()
			rpc.Respond(&raft.RequestVoteResponse{Granted: grant}, nil)
		}()
		var resp raft.RequestVoteResponse
		if err := a.RequestVote("server-b", "b", &raft.RequestVoteRequest{RPCHeader: head()}, &resp); err != nil || resp.Granted != grant {
			t.Errorf("granted %v, want %v: %v", resp.Granted, grant, err)
		}
		<-answered
		if !grant {
			<-told
		}
	}
	if len(told) != 0 {
		t.Error("a granted vote was told as a refusal")
	}
}

// A binary that does not support the version of another server's state gets no entries and no votes.
// It learns of the newer version through OnNewer.
func TestOldBinaryIsRefused(t *testing.T) {
	for _, test := range []struct {
		name                      string
		version, newest           uint64 // the version of the sender's state, and the newest that it supports
		versionThere, newestThere uint64
		refused                   bool
		newer                     uint64 // the version that the receiver's OnNewer should get
	}{
		{"the same", 1, 1, 1, 1, false, 0},
		{"newer binaries", 1, 2, 1, 1, false, 0},
		{"the sender lags", 1, 2, 2, 2, false, 0},
		{"the receiver lags", 2, 2, 1, 2, false, 0},
		{"the sender is too old", 1, 1, 2, 2, true, 0},
		{"the receiver is too old", 2, 2, 1, 1, true, 2},
	} {
		t.Run(test.name, func(t *testing.T) {
			p := newPair(t, ok)
			var newer uint64
			p.a.SetVersion(func() uint64 { return test.version })
			p.a.cfg.MaxVersion = test.newest
			p.b.cfg.MaxVersion, p.b.cfg.OnNewer = test.newestThere, func(version uint64) { newer = version }
			p.b.SetVersion(func() uint64 { return test.versionThere })
			for what, err := range map[string]error{
				"vote":      p.a.RequestVote("server-b", "b", &raft.RequestVoteRequest{RPCHeader: head()}, new(raft.RequestVoteResponse)),
				"pre-vote":  p.a.RequestPreVote("server-b", "b", &raft.RequestPreVoteRequest{RPCHeader: head()}, new(raft.RequestPreVoteResponse)),
				"heartbeat": p.a.AppendEntries("server-b", "b", &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1}, new(raft.AppendEntriesResponse)),
			} {
				if errors.Is(err, errVersion) != test.refused || !test.refused && err != nil {
					t.Errorf("%s: %v", what, err)
				}
			}
			if newer != test.newer {
				t.Errorf("the receiver has heard of version %d, want %d", newer, test.newer)
			}
		})
	}
}

// A follower gets the checksum of the entry that precedes the new ones. It refuses the request if its
// own entry differs.
func TestEntryBeforeIsCompared(t *testing.T) {
	p := newPair(t, ok)
	p.a.SetEntry(func(index uint64) store.EntryID { return store.EntryID{Index: index, Term: 2, Sum: 77} })
	var got []store.EntryID
	p.b.SetCheck(func(leader string, term uint64, e store.EntryID) error {
		got = append(got, e)
		if leader != "a" || term != 3 {
			t.Errorf("leader %s of term %d", leader, term)
		}
		if e.Index == 9 {
			return errors.New("differs")
		}
		return nil
	})
	send := func(index, term uint64) error {
		return p.a.AppendEntries("server-b", "b", &raft.AppendEntriesRequest{RPCHeader: head(), Term: 3, PrevLogEntry: index, PrevLogTerm: term}, new(raft.AppendEntriesResponse))
	}
	if err := errors.Join(send(7, 2), send(8, 1)); err != nil { // the second one was replaced by a later leader
		t.Error(err)
	}
	if err := send(9, 2); err == nil {
		t.Error("an entry that differs was accepted")
	}
	if want := []store.EntryID{{Index: 7, Term: 2, Sum: 77}, {Index: 8, Term: 1}, {Index: 9, Term: 2, Sum: 77}}; !slices.Equal(got, want) {
		t.Errorf("compared %v, want %v", got, want)
	}
}

// A follower whose log ends before an entry that it had acknowledged is reported once. A delayed
// response from before the acknowledgement does not count.
func TestOldCopyIsReported(t *testing.T) {
	answer := raft.AppendEntriesResponse{Term: 1, Success: true}
	var during func() // if set, runs while the next request is in flight
	p := newPair(t, func(rpc raft.RPC) {
		a := answer
		if f := during; f != nil {
			during = nil
			f()
		}
		rpc.Respond(&a, nil)
	})
	var reports []uint64
	p.a.cfg.OnOldCopy = func(id raft.ServerID, had, has uint64) { reports = append(reports, had, has) }
	send := func() {
		req := &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1, PrevLogEntry: 13, PrevLogTerm: 1, LeaderCommitIndex: 12}
		if err := p.a.AppendEntries("server-b", "b", req, new(raft.AppendEntriesResponse)); err != nil {
			t.Error(err)
		}
	}
	answer = raft.AppendEntriesResponse{Term: 1, LastLog: 9}
	during = func() {
		p.a.recordResponse("server-b", 0, &raft.AppendEntriesRequest{PrevLogEntry: 13, LeaderCommitIndex: 12}, &raft.AppendEntriesResponse{Success: true})
	}
	send()
	if len(reports) > 0 {
		t.Errorf("a late answer was reported: %v", reports)
	}
	answer = raft.AppendEntriesResponse{Term: 1, LastLog: 12}
	send()
	answer = raft.AppendEntriesResponse{Term: 1, LastLog: 9}
	send()
	send()
	if !slices.Equal(reports, []uint64{12, 9}) {
		t.Errorf("reported %v", reports)
	}
}

func TestSnapshotCountsOnceItsTransferHasBegun(t *testing.T) {
	p := newPair(t, func(rpc raft.RPC) {
		io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(nil, errors.New("the transfer broke off"))
	})
	var counted atomic.Int32
	p.a.cfg.OnInstall = func(raft.ServerID) { counted.Add(1) }
	for _, c := range []struct {
		target raft.ServerAddress
		want   int32
	}{{"down", 0}, {"b", 1}} {
		request := &raft.InstallSnapshotRequest{RPCHeader: head()}
		err := p.a.InstallSnapshot("server-b", c.target, request, new(raft.InstallSnapshotResponse), strings.NewReader("state"))
		if err == nil || counted.Load() != c.want {
			t.Errorf("to %s: %d snapshots were counted, want %d; the error is %v", c.target, counted.Load(), c.want, err)
		}
	}
}

// A node gets a new server ID each time it is replaced. The state of its predecessors must not pile up.
func TestReplacedServersAreForgotten(t *testing.T) {
	_, inner := raft.NewInmemTransport("a")
	var members fixedMembership
	cfg := config(inner, "server-a")
	cfg.Membership = &members
	leader, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	leader.SetWanted(func(uint64, raft.ServerID) bool { return true })
	answerHeartbeat := func(id raft.ServerID) {
		now := time.Now()
		leader.schedule.sent(id, now, now, nil)
		leader.recordContact(id)
	}
	members = fixedMembership{{ID: "server-a"}, {ID: "stays"}}
	answerHeartbeat("stays")
	for _, id := range []raft.ServerID{"first", "second", "third"} {
		members = append(members[:2], raft.Server{ID: id})
		answerHeartbeat(id)
	}
	want := []raft.ServerID{"stays", "third"}
	if got := slices.Sorted(maps.Keys(leader.followers)); !slices.Equal(got, want) {
		t.Errorf("the followers are %v, want %v", got, want)
	}
	if got := slices.Sorted(maps.Keys(leader.schedule.last)); !slices.Equal(got, want) {
		t.Errorf("the schedule has %v, want %v", got, want)
	}
}
