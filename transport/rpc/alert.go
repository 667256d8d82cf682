package rpc

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

func (c *chat) ListAlerts(ctx context.Context, in *parleyv1.ListAlertsRequest) (*parleyv1.ListAlertsResponse, error) {
	r, err := c.g.get(ctx, parley.ListAlerts{Room: in.GetRoom(), By: in.GetBy(), Skip: in.GetSkip(), CountsOnly: in.GetCountsOnly()})
	if err != nil {
		return nil, err
	}
	out := &parleyv1.ListAlertsResponse{
		Firing:      uint32(r.Alerts.Firing),
		Unconfirmed: uint32(r.Alerts.Unconfirmed),
		OnCall:      r.Alerts.OnCall,
		Problems:    r.Alerts.Problems,
		Selection:   string(r.Alerts.Selection),
		More:        r.More,
	}
	for _, a := range r.Alerts.Alerts {
		out.Alerts = append(out.Alerts, toAlert(a))
	}
	return out, nil
}

func toAlert(a parley.ListedAlert) *parleyv1.Alert {
	out := &parleyv1.Alert{
		Id:          a.ID,
		Title:       a.Title,
		Webhook:     a.Webhook,
		Status:      string(a.Status),
		Since:       timestamppb.New(a.Since),
		Escalated:   a.Escalated,
		ConfirmedBy: a.ConfirmedBy,
		CanUndo:     a.CanUndo,
		Selection:   string(a.Selection),
	}
	if a.Message != 0 {
		out.MessageId = a.Message.String()
	}
	if !a.ConfirmedAt.IsZero() {
		out.ConfirmedAt = timestamppb.New(a.ConfirmedAt)
	}
	return out
}

func (c *chat) ConfirmAlerts(ctx context.Context, in *parleyv1.ConfirmAlertsRequest) (*parleyv1.ConfirmAlertsResponse, error) {
	command := parley.ConfirmAlerts{Room: in.GetRoom(), Selection: parley.AlertSelection(in.GetSelection()), Undo: in.GetUndo()}
	r, err := c.g.do(ctx, command, in.GetOnce())
	if err != nil {
		return nil, err
	}
	return &parleyv1.ConfirmAlertsResponse{Count: uint32(r.Count)}, nil
}
