#!/usr/bin/env bash
# github.com/hashicorp/raft v1.7.3: a candidate ignores a reloaded ElectionTimeout, unless HeartbeatTimeout falls, too.
#
# ReloadConfig accepts both timeouts, and the candidate's loop has code to restart its timer with a new ElectionTimeout.
# But only a lower HeartbeatTimeout wakes that code. So a candidate whose timeout goes from an hour to 50 ms keeps
# waiting, until an unrelated setting changes by a millisecond. A program that adapts the timeout to slow voters must
# do so before the election begins.
#
# Output seen:
#   asks again after a lower ElectionTimeout: false
#   asks again after a lower HeartbeatTimeout: true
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

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	const short = 50 * time.Millisecond
	cfg := raft.DefaultConfig()
	cfg.LocalID, cfg.LogOutput = "n1", io.Discard
	cfg.HeartbeatTimeout, cfg.LeaderLeaseTimeout, cfg.ElectionTimeout = short, short/2, time.Hour
	store := raft.NewInmemStore()
	own, transport := raft.NewInmemTransport("")
	other, voter := raft.NewInmemTransport("")
	transport.Connect(other, voter)
	r, err := raft.NewRaft(cfg, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
	check(err)
	check(r.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: own}, {ID: "n2", Address: other}}}).Error())

	// The other voter refuses each request.
	asksWithin := func(limit time.Duration) bool {
		select {
		case request := <-voter.Consumer():
			request.Respond(&raft.RequestPreVoteResponse{}, nil)
			return true
		case <-time.After(limit):
			return false
		}
	}
	if !asksWithin(time.Minute) {
		panic("no election has begun")
	}
	time.Sleep(time.Second) // until the candidate has set its timer

	reloaded := r.ReloadableConfig()
	reloaded.ElectionTimeout = short
	check(r.ReloadConfig(reloaded))
	fmt.Println("asks again after a lower ElectionTimeout:", asksWithin(5*time.Second))

	reloaded.HeartbeatTimeout -= time.Millisecond
	check(r.ReloadConfig(reloaded))
	fmt.Println("asks again after a lower HeartbeatTimeout:", asksWithin(5*time.Second))
}
GO
go mod init finding > /dev/null 2>&1
go get github.com/hashicorp/raft@v1.7.3 > /dev/null 2>&1
go run . | tee seen
diff seen - <<'EOF'
asks again after a lower ElectionTimeout: false
asks again after a lower HeartbeatTimeout: true
EOF
