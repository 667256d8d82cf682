package link

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// farPair returns a pair in which b is far from a.
func farPair(t *testing.T, serve func(raft.RPC)) *pair {
	p := newPair(t, serve)
	p.a.cfg.Distance = func(string) time.Duration { return 100 * time.Millisecond }
	p.a.cfg.LeaseExtension = func(distance time.Duration) time.Duration { return 5 * distance }
	return p
}

func TestNoPipelineOnALAN(t *testing.T) {
	p := newPair(t, ok)
	if _, err := p.a.AppendEntriesPipeline("server-b", "b"); err != raft.ErrPipelineReplicationNotSupported {
		t.Errorf("got %v", err)
	}
}

// After a refusal Raft reads no more responses. Its sender must get an error, and not wait for room in
// the pipeline (hashicorp/raft #612). An error is no success, whatever its response says.
func TestPipelineClosesAtTheFirstFailure(t *testing.T) {
	for name, serve := range map[string]func(raft.RPC){
		"refusal": func(rpc raft.RPC) { rpc.Respond(&raft.AppendEntriesResponse{Term: 1}, nil) },
		"error":   func(rpc raft.RPC) { rpc.Respond(&raft.AppendEntriesResponse{Success: true}, errors.New("no disk")) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				pipe, err := farPair(t, serve).a.AppendEntriesPipeline("server-b", "b")
				if err != nil {
					t.Fatal(err)
				}
				defer pipe.Close()
				go func() {
					if f := <-pipe.Consumer(); f.Response().Success {
						t.Error("Raft sees a success")
					}
				}()
				for begun := time.Now(); err == nil && time.Since(begun) < time.Second; {
					req := &raft.AppendEntriesRequest{RPCHeader: head(), Term: 1, PrevLogEntry: 1}
					_, err = pipe.AppendEntries(req, new(raft.AppendEntriesResponse))
				}
				if err != raft.ErrPipelineShutdown {
					t.Errorf("the sender gets %v", err)
				}
			})
		})
	}
}

// A request that Raft has cut off gets further entries up to a size, but only committed ones: others may have
// been replaced since Raft read the first.
func TestBacklogHasOnlyCommittedEntries(t *testing.T) {
	for name, x := range map[string]struct {
		has, size, commit, want int
	}{
		"up to the commit index":  {has: 2, size: 10, commit: 50, want: 50},
		"nothing more committed":  {has: 2, size: 10, commit: 1, want: 2},
		"Raft has not cut it off": {has: 1, size: 10, commit: 50, want: 1},
		"up to the size":          {has: 2, size: backlogBytes / 4, commit: 50, want: 4},
		"up to a missing entry":   {has: 2, size: 10, commit: 500, want: 100},
	} {
		data := make([]byte, x.size)
		link := &Transport{cfg: Config{MaxEntries: 2, ReadEntry: func(index uint64, e *raft.Log) error {
			if index > 100 {
				return raft.ErrLogNotFound
			}
			*e = raft.Log{Index: index, Data: data}
			return nil
		}}}
		req := &raft.AppendEntriesRequest{LeaderCommitIndex: uint64(x.commit)}
		for i := range x.has {
			req.Entries = append(req.Entries, &raft.Log{Index: uint64(i + 1), Data: data})
		}
		link.addBacklog(req)
		if n := len(req.Entries); n != x.want || req.Entries[n-1].Index != uint64(n) {
			t.Errorf("%s: %d entries up to index %d, want %d", name, n, req.Entries[n-1].Index, x.want)
		}
	}
}

// A pipeline can leave entries at a follower that the leader does not know of. If that leader is deposed, learns
// its successor's commit index, and then repeats a part of them, the follower must not commit the rest.
func TestFollowerCommitsOnlyWhatTheRequestMatches(t *testing.T) {
	follower := newVoter(t, raft.Voter)
	send := func(last, commit uint64) {
		req := &raft.AppendEntriesRequest{
			RPCHeader: head(), Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, LeaderCommitIndex: commit,
		}
		for index := uint64(2); index <= last; index++ {
			req.Entries = append(req.Entries, &raft.Log{Index: index, Term: 2, Type: raft.LogNoop})
		}
		var resp raft.AppendEntriesResponse
		if err := follower.candidates.AppendEntries("voter", "n1", req, &resp); err != nil || !resp.Success {
			t.Fatalf("entries up to %d: %+v, %v", last, resp, err)
		}
	}
	send(9, 1)
	send(5, 20)
	if commit := follower.raft.CommitIndex(); commit != 5 {
		t.Errorf("the follower has committed up to %d, but its log is known to match only up to 5", commit)
	}
}
