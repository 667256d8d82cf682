package cli

import (
	"context"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/server"
	"github.com/parley-chat/parley/internal/pause"
)

// StatusFunc returns the status of a cluster.
type StatusFunc func(context.Context) (adminapi.ClusterStatus, error)

// StatusOf returns a function that asks s for the status.
func StatusOf(s parley.Service) StatusFunc {
	return func(ctx context.Context) (adminapi.ClusterStatus, error) { return server.GetStatus(ctx, s) }
}

// AwaitLeader polls the cluster's status, which get returns, until there is a leader and a majority is
// reachable. It gives up after 2 s, which is longer than an election, and returns the last status. The
// majority is checked because a leader that has just lost it still reports itself as the leader.
func AwaitLeader(ctx context.Context, get StatusFunc) (adminapi.ClusterStatus, error) {
	for end := time.Now().Add(2 * time.Second); ; {
		status, err := get(ctx)
		majority := 2*countReachable(status.Members) > len(status.Members)
		healthy := majority && CheckQuorum(status.Members) == nil
		if err != nil || healthy || time.Now().After(end) || !pause.For(ctx, 50*time.Millisecond) {
			return status, err
		}
	}
}

// LeaderOf returns the name of the leader, or "" if no node leads.
func LeaderOf(members []parley.Node) string {
	for _, m := range members {
		if m.Reachable && m.Role == parley.RoleLeader {
			return m.ID
		}
	}
	return ""
}

// CheckQuorum returns an error if no node leads.
func CheckQuorum(members []parley.Node) error {
	if LeaderOf(members) != "" {
		return nil
	}
	return parley.Errorf(parley.CodeNoQuorum, "no leader; %d of %d nodes can be reached", countReachable(members), len(members))
}

func countReachable(members []parley.Node) (n int) {
	for _, m := range members {
		if m.Reachable {
			n++
		}
	}
	return n
}
