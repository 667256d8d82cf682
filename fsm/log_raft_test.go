package fsm

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/wait"
)

// server is a Raft server with an FSM. Its directory and its log store survive restarts.
type server struct {
	t     *testing.T
	id    raft.ServerID
	dir   string
	store *raft.InmemStore
	trans *raft.InmemTransport
	f     *FSM
	raft  *raft.Raft
}

func newServer(t *testing.T, id string) *server {
	s := &server{t: t, id: raft.ServerID(id), dir: t.TempDir(), store: raft.NewInmemStore()}
	t.Cleanup(s.stop)
	return s
}

// raftTimeout is long enough that a busy test machine does not trigger an election.
const raftTimeout = 5 * time.Second

func (s *server) config() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = s.id
	c.Logger = hclog.NewNullLogger()
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = raftTimeout, raftTimeout, raftTimeout
	c.CommitTimeout = 5 * time.Millisecond
	c.NoSnapshotRestoreOnStart = true
	c.SnapshotInterval, c.SnapshotThreshold, c.TrailingLogs = time.Hour, 1<<30, 0
	return c
}

func (s *server) start() {
	s.t.Helper()
	var err error
	s.f, err = Open(Config{Dir: s.dir, Fatal: func(err error) { s.t.Error(err) }})
	if err != nil {
		s.t.Fatal(err)
	}
	_, s.trans = raft.NewInmemTransport(raft.ServerAddress(s.id))
	s.raft, err = raft.NewRaft(s.config(), s.f, s.store, s.store, s.f.Snapshots(), s.trans)
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) stop() {
	s.t.Helper()
	if s.raft == nil {
		return
	}
	if err := s.raft.Shutdown().Error(); err != nil {
		s.t.Error(err)
	}
	s.trans.DisconnectAll()
	if err := s.f.Close(); err != nil {
		s.t.Error(err)
	}
	s.raft = nil
}

func connect(servers ...*server) {
	for _, a := range servers {
		for _, b := range servers {
			a.trans.Connect(b.trans.LocalAddr(), b.trans)
		}
	}
}

// campaign makes a server start an election at once, so that the test need not wait for a timeout.
func (s *server) campaign() {
	req := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	if err := s.trans.TimeoutNow(s.id, s.trans.LocalAddr(), req, new(raft.TimeoutNowResponse)); err != nil {
		s.t.Log(err) // harmless: the election then starts after the normal timeout
	}
}

var eventually = wait.Until

func leaderOf(t *testing.T, servers ...*server) (leader *server) {
	t.Helper()
	eventually(t, "leader", func() bool {
		for _, s := range servers {
			if s.raft.State() == raft.Leader {
				leader = s
			}
		}
		return leader != nil
	})
	return leader
}

func (s *server) must(f raft.Future) {
	s.t.Helper()
	if err := f.Error(); err != nil {
		s.t.Fatal(err)
	}
}

// cmd runs a command through Raft.
func (s *server) cmd(c parley.Command) parley.Result {
	s.t.Helper()
	var b Batch
	b.Add(parley.Request{Command: c})
	f := s.raft.Apply(b.Encode(epoch), wait.Timeout)
	s.must(f)
	r, ok := resultsOf(f.Response())
	if !ok {
		s.t.Fatalf("response %v", f.Response())
	}
	return r[0]
}

// checkSameState waits until all servers have caught up with the first, and compares their digests.
func checkSameState(t *testing.T, servers ...*server) {
	t.Helper()
	want := mustDigest(t, servers[0].f)
	for _, s := range servers[1:] {
		if err := s.f.WaitApplied(t.Context(), servers[0].f.Applied()); err != nil {
			t.Fatal(err)
		}
		if got := mustDigest(t, s.f); got != want {
			t.Errorf("%s:\n%s\n%s:\n%s", servers[0].id, dump(t, servers[0].f), s.id, dump(t, s.f))
		}
	}
}

// cluster starts three servers with a user and a message.
func cluster(t *testing.T) []*server {
	t.Helper()
	s := []*server{newServer(t, "n1"), newServer(t, "n2"), newServer(t, "n3")}
	var conf raft.Configuration
	for _, s := range s {
		s.start()
		conf.Servers = append(conf.Servers, raft.Server{ID: s.id, Address: s.trans.LocalAddr()})
	}
	connect(s...)
	s[0].must(s[0].raft.BootstrapCluster(conf))
	s[0].campaign()
	l := leaderOf(t, s...)
	l.cmd(parley.CreateUser{Name: "bob"})
	l.cmd(parley.Send{From: "ann", To: "bob", Body: "before"})
	return s
}

// TestRaftInstall checks that a lagging server and a new one both get the checkpoint as a snapshot
// once the log is compacted, and that an installed snapshot survives a restart.
func TestRaftInstall(t *testing.T) {
	t.Parallel()
	s := cluster(t)
	l := leaderOf(t, s...)
	var lagging *server
	for _, x := range s {
		if x != l {
			lagging = x
		}
	}
	if err := lagging.f.WaitApplied(t.Context(), l.f.Applied()); err != nil {
		t.Fatal(err)
	}
	lagging.stop()
	for i := range 50 {
		l.cmd(parley.Send{From: "ann", To: "bob", Body: fmt.Sprint(i)})
	}
	l.must(l.raft.Barrier(0)) // an entry that Raft does not pass to the FSM
	l.must(l.raft.Snapshot()) // compacts the log up to and including the barrier
	if first, err := l.store.FirstIndex(); err != nil || first != 0 {
		t.Fatalf("the log is not empty: it begins at %d (%v)", first, err)
	}
	l.cmd(parley.Send{From: "ann", To: "bob", Body: "after"})

	resets := make(chan Event, 100)
	lagging.start()
	lagging.f.cfg.OnEvents = func(e []Event) { resets <- e[0] }
	connect(s...)
	checkSameState(t, l, lagging)
	if e := <-resets; e.Kind != EventReset {
		t.Errorf("event %v, want reset", e)
	}
	lagging.stop()
	lagging.start()
	connect(s...)
	checkSameState(t, l, lagging)

	fresh := newServer(t, "n4")
	fresh.start()
	connect(append(s, fresh)...)
	l = leaderOf(t, s...)
	l.must(l.raft.AddVoter("n4", fresh.trans.LocalAddr(), 0, 0))
	l.must(l.raft.Barrier(0))
	checkSameState(t, l, fresh)
}

// TestRaftRestart checks that every server can restart from its checkpoint alone, when the log is
// compacted right up to it and no longer contains the configuration.
func TestRaftRestart(t *testing.T) {
	t.Parallel()
	s := cluster(t)
	for round := range 3 {
		l := leaderOf(t, s...)
		l.cmd(parley.Send{From: "ann", To: "bob", Body: fmt.Sprint(round)})
		l.must(l.raft.Barrier(0))
		checkSameState(t, l, s[0], s[1], s[2])
		want := dump(t, l.f)
		for _, x := range s {
			eventually(t, "the barrier, which the FSM does not see", func() bool {
				return x.raft.AppliedIndex() == l.raft.LastIndex()
			})
			x.must(x.raft.Snapshot())
			list, err := x.f.Snapshots().List()
			if err != nil || len(list) != 1 || list[0].Index != x.raft.AppliedIndex() ||
				len(list[0].Configuration.Servers) != 3 || list[0].Term == 0 {
				t.Fatalf("%s: %+v %v", x.id, list, err)
			}
		}
		for _, x := range s {
			x.stop()
		}
		for _, x := range s {
			x.start()
		}
		connect(s...)
		for _, x := range s {
			if got := dump(t, x.f); got != want {
				t.Errorf("%s after restart %d:\n%s\nwant\n%s", x.id, round, got, want)
			}
			f := x.raft.GetConfiguration()
			x.must(f)
			if n := len(f.Configuration().Servers); n != 3 {
				t.Errorf("%s: %d servers in the configuration", x.id, n)
			}
		}
		s[round].campaign()
		l = leaderOf(t, s...)
		l.cmd(parley.Send{From: "ann", To: "bob", Body: "again"})
		checkSameState(t, l, s[0], s[1], s[2])
	}
}

// TestRaftUnderLoad takes snapshots and restarts a server while commands are being applied.
func TestRaftUnderLoad(t *testing.T) {
	t.Parallel()
	s := cluster(t)
	ctx, cancel := context.WithCancel(t.Context())
	sent := make(chan int)
	go func() {
		n := 0
		for ; ctx.Err() == nil; n++ {
			for _, x := range s[:2] {
				var b Batch
				b.Add(parley.Request{Command: parley.Send{From: "ann", To: "bob", Body: fmt.Sprint(n)}})
				b.Add(parley.Request{Command: parley.Ack{User: "bob", UpTo: parley.MessageID(position(uint64(n), 0))}})
				err := x.raft.Apply(b.Encode(epoch), 0).Error()
				if err != nil && err != raft.ErrNotLeader && err != raft.ErrLeadershipLost {
					t.Error(err)
				}
			}
		}
		sent <- n
	}()
	for range 5 {
		at := s[0].f.Applied() + 300
		eventually(t, "progress", func() bool { return s[0].f.Applied() >= at })
		s[2].stop()
		for _, x := range s[:2] {
			x.must(x.raft.Snapshot())
		}
		s[2].start()
		connect(s...)
	}
	cancel()
	if n := <-sent; n == 0 {
		t.Error("nothing was sent")
	}
	l := leaderOf(t, s...)
	l.cmd(parley.CreateUser{Name: "end"})
	checkSameState(t, l, s[0], s[1], s[2])
}
