package server

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/parley-chat/parley"
)

// ClusterStatus lists the nodes of a cluster and their warnings.
type ClusterStatus struct {
	Members    []parley.Node      `json:"members"`
	RoundTrips []parley.RoundTrip `json:"round_trips,omitempty"`
	Advice     string             `json:"advice,omitempty"` // needs no attention, unlike a warning
	Warnings   []string           `json:"warnings,omitempty"`
}

// GetStatus gets the status from a node. The nodes are in the order of their names.
func GetStatus(ctx context.Context, s parley.Service) (ClusterStatus, error) {
	res, err := parley.Ask(ctx, s, parley.Status{})
	if err != nil {
		return ClusterStatus{}, err
	}
	status := ClusterStatus{
		Members:    append([]parley.Node{}, res.Nodes...), // [] in JSON if there is none
		RoundTrips: res.RoundTrips,
		Advice:     res.Advice,
	}
	slices.SortFunc(status.Members, func(x, y parley.Node) int { return cmp.Compare(x.ID, y.ID) })
	if res.Detail != "" {
		status.Warnings = strings.Split(res.Detail, "\n")
	}
	return status, nil
}
