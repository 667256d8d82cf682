package server

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

// GetStatus gets the status from a node. The nodes are in the order of their names.
func GetStatus(ctx context.Context, s parley.Service) (adminapi.ClusterStatus, error) {
	res, err := parley.Ask(ctx, s, parley.Status{})
	if err != nil {
		return adminapi.ClusterStatus{}, err
	}
	status := adminapi.ClusterStatus{
		Members:    append([]parley.Node{}, res.Nodes...), // [] in JSON if there is none
		RoundTrips: res.RoundTrips,
		Advice:     res.Advice,
		Sync:       res.Sync,
	}
	slices.SortFunc(status.Members, func(x, y parley.Node) int { return cmp.Compare(x.ID, y.ID) })
	if res.Detail != "" {
		status.Warnings = strings.Split(res.Detail, "\n")
	}
	if text := sizeWarning(status.Members); text != "" {
		status.Warnings = append(status.Warnings, text)
	}
	return status, nil
}

// sizeWarning says what a cluster of one or two nodes does not survive. It returns "" for a larger one, and
// without a leader, because then no node can be added, and the list of members may be incomplete.
func sizeWarning(members []parley.Node) string {
	if len(members) > 2 || !slices.ContainsFunc(members, func(m parley.Node) bool { return m.Role == parley.RoleLeader }) {
		return ""
	}
	risk := "the cluster has two nodes: if either of them fails, nobody can write"
	if len(members) == 1 {
		risk = "the cluster has one node: if it fails, the chat is down, and if its disk fails, all since the last backup is lost"
	}
	return risk + "; three nodes survive the loss of one: run 'parley member add " + FreeNames(members)[0] + "'"
}

// FreeNames returns those of the names n1, n2 and n3 that no member has.
func FreeNames(members []parley.Node) []string {
	return slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(name string) bool {
		return slices.ContainsFunc(members, func(m parley.Node) bool { return m.ID == name })
	})
}
