package link

import (
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/node/internal/store"
)

// fixedMembership is the Membership of a node whose log has only its first entry.
type fixedMembership []raft.Server

func (m fixedMembership) Servers() []raft.Server { return m }
func (fixedMembership) LastEntry() store.EntryID { return sameLog }

var (
	sameLog  = store.EntryID{Index: 1, Term: 1}
	newerLog = store.EntryID{Index: 9, Term: 2}
)

// voter is a real Raft behind a Transport. It knows the voter "old" at the address n2, and the learner
// "learner" at n3. It never starts an election.
type voter struct {
	t          *testing.T
	raft       *raft.Raft
	candidates *Transport
}

func newVoter(t *testing.T, suffrage raft.ServerSuffrage) *voter {
	servers := fixedMembership{
		{ID: "learner", Address: "n3", Suffrage: raft.Nonvoter},
		{ID: "voter", Address: "n1", Suffrage: suffrage},
		{ID: "old", Address: "n2"},
	}
	_, here := raft.NewInmemTransport("n1")
	_, there := raft.NewInmemTransportWithTimeout("candidates", wait.Timeout)
	there.Connect("n1", here)
	cfg := config(here, "voter")
	cfg.Membership = servers
	link, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	v := &voter{t: t}
	if v.candidates, err = New(config(there, "candidates")); err != nil {
		t.Fatal(err)
	}
	c := raft.DefaultConfig()
	c.LocalID, c.LogOutput, c.HeartbeatTimeout, c.ElectionTimeout = "voter", io.Discard, time.Hour, time.Hour
	log, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
	if err := raft.BootstrapCluster(c, log, log, snapshots, link, raft.Configuration{Servers: servers}); err != nil {
		t.Fatal(err)
	}
	if v.raft, err = raft.NewRaft(c, &raft.MockFSM{}, log, log, snapshots, link); err != nil {
		t.Fatal(err)
	}
	link.Start()
	t.Cleanup(func() {
		v.raft.Shutdown().Error()
		link.Close()
	})
	return v
}

// electionTerm is the term in which all candidates ask.
const electionTerm = 3

// ask asks for a pre-vote and then for a vote, and reports which are granted.
func (v *voter) ask(id, addr string, last store.EntryID) (preVote, vote bool) {
	v.t.Helper()
	h := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(addr)}
	var first raft.RequestPreVoteResponse
	err := v.candidates.RequestPreVote("voter", "n1",
		&raft.RequestPreVoteRequest{RPCHeader: h, Term: electionTerm, LastLogIndex: last.Index, LastLogTerm: last.Term}, &first)
	if err != nil {
		v.t.Fatal(err)
	}
	var second raft.RequestVoteResponse
	err = v.candidates.RequestVote("voter", "n1",
		&raft.RequestVoteRequest{RPCHeader: h, Term: electionTerm, LastLogIndex: last.Index, LastLogTerm: last.Term}, &second)
	if err != nil {
		v.t.Fatal(err)
	}
	return first.Granted, second.Granted
}

func TestCandidateThatIsNoKnownVoterNeedsANewerLog(t *testing.T) {
	for _, c := range []struct {
		what     string
		id, addr string
		last     store.EntryID
		granted  bool
	}{
		{"a known voter with the same log", "old", "n2", sameLog, true},
		{"an unknown server with a newer log", "new", "n4", newerLog, true},
		{"a learner with a newer log", "learner", "n3", newerLog, true},
		{"the successor of a known voter", "new", "n2", newerLog, true},
		{"an unknown server with the same log", "new", "n4", sameLog, false},
		{"an unknown server with an older log", "new", "n4", store.EntryID{}, false},
	} {
		for _, suffrage := range []raft.ServerSuffrage{raft.Voter, raft.Nonvoter} { // it may have missed its own promotion
			t.Run(c.what+" asks a "+suffrage.String(), func(t *testing.T) {
				v := newVoter(t, suffrage)
				if preVote, vote := v.ask(c.id, c.addr, c.last); preVote != c.granted || vote != c.granted {
					t.Errorf("pre-vote %v and vote %v, want %v", preVote, vote, c.granted)
				}
				if !c.granted && v.raft.CurrentTerm() == electionTerm {
					t.Error("the refused candidate has raised the term")
				}
			})
		}
	}
}

func TestTwoServersOfOneNameDoNotBothGetTheVote(t *testing.T) {
	for _, ids := range [][2]string{{"old", "new"}, {"new", "old"}, {"new", "newer"}} {
		v := newVoter(t, raft.Voter)
		for _, id := range []string{ids[0], ids[1], ids[0]} { // the first one may ask again
			if _, vote := v.ask(id, "n2", newerLog); vote != (id == ids[0]) {
				t.Errorf("%s has asked first, and the vote for %s is %v", ids[0], id, vote)
			}
		}
	}
}
