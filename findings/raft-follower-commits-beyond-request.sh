#!/usr/bin/env bash
# github.com/hashicorp/raft v1.7.3: a follower commits entries that lie behind the end of the leader's request.
#
# In the Raft paper, a follower commits up to the leader's commit index or the last entry of the request, whichever is
# lower, because the request proves nothing about the rest of its log. The library takes the end of the follower's log
# instead. So a request that is valid by the paper makes it apply what an earlier leader has left there. The library's own
# leader searches for the common entry one step at a time, which hides this. A transport that shortens requests, or a
# leader that steps back further, does not.
#
# Output seen:
#   the request of term 3 ends at entry 2, with commit index 3: accepted true
#   applied entry 2 of term 2
#   applied entry 3 of term 2
#
# The script fails if that has changed.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

type applied chan *raft.Log

func (a applied) Apply(l *raft.Log) any             { a <- l; return nil }
func (applied) Snapshot() (raft.FSMSnapshot, error) { return nil, io.EOF }
func (applied) Restore(r io.ReadCloser) error       { return r.Close() }

func main() {
	cfg := raft.DefaultConfig()
	cfg.LocalID, cfg.LogOutput = "follower", io.Discard
	cfg.HeartbeatTimeout, cfg.ElectionTimeout = time.Hour, time.Hour
	store, fsm := raft.NewInmemStore(), make(applied, 10)
	_, follower := raft.NewInmemTransport("follower")
	_, leaders := raft.NewInmemTransportWithTimeout("leaders", time.Minute)
	leaders.Connect("follower", follower)
	r, err := raft.NewRaft(cfg, fsm, store, store, raft.NewInmemSnapshotStore(), follower)
	if err != nil {
		panic(err)
	}
	var servers []raft.Server
	for _, name := range []string{"follower", "a", "b", "c", "d"} {
		servers = append(servers, raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(name)})
	}
	if err := r.BootstrapCluster(raft.Configuration{Servers: servers}).Error(); err != nil {
		panic(err)
	}
	send := func(leader string, term, commit uint64, entries ...*raft.Log) bool {
		var resp raft.AppendEntriesResponse
		err := leaders.AppendEntries("follower", "follower", &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader), Addr: []byte(leader)},
			Term:      term, PrevLogEntry: 1, PrevLogTerm: 1, Entries: entries, LeaderCommitIndex: commit,
		}, &resp)
		return err == nil && resp.Success
	}
	// Leader a replicates entry 3 only to this follower. Leader b has entry 2, and commits an entry 3 of its own.
	send("a", 2, 1, &raft.Log{Index: 2, Term: 2}, &raft.Log{Index: 3, Term: 2})
	fmt.Println("the request of term 3 ends at entry 2, with commit index 3: accepted", send("b", 3, 3, &raft.Log{Index: 2, Term: 2}))
	for range 2 {
		select {
		case l := <-fsm:
			fmt.Printf("applied entry %d of term %d\n", l.Index, l.Term)
		case <-time.After(5 * time.Second):
		}
	}
}
GO
go mod init finding > /dev/null 2>&1
go get github.com/hashicorp/raft@v1.7.3 > /dev/null 2>&1
go run . | tee seen
diff seen - <<'EOF'
the request of term 3 ends at entry 2, with commit index 3: accepted true
applied entry 2 of term 2
applied entry 3 of term 2
EOF
