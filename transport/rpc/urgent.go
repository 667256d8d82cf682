package rpc

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

func (c *chat) GetReport(ctx context.Context, in *parleyv1.GetReportRequest) (*parleyv1.GetReportResponse, error) {
	id, err := parseMessageID(in.GetMessageId())
	if err != nil {
		return nil, err
	}
	r, err := c.g.get(ctx, parley.GetReport{Conversation: in.GetConversation(), ID: id, By: in.GetBy()})
	if err != nil {
		return nil, err
	}
	return &parleyv1.GetReportResponse{Report: toReport(&r.Reports[0], zoneOf(in.GetUtcOffsetMinutes()))}, nil
}

func (c *chat) PreviewReport(ctx context.Context, in *parleyv1.PreviewReportRequest) (*parleyv1.PreviewReportResponse, error) {
	r, err := c.g.get(ctx, parley.PreviewReport{Conversation: in.GetConversation(), Body: in.GetBody(), By: in.GetBy()})
	if err != nil {
		return nil, err
	}
	return &parleyv1.PreviewReportResponse{Report: toReport(&r.Reports[0], zoneOf(in.GetUtcOffsetMinutes()))}, nil
}

func (c *chat) ListUrgent(ctx context.Context, in *parleyv1.ListUrgentRequest) (*parleyv1.ListUrgentResponse, error) {
	r, err := c.g.get(ctx, parley.ListUrgent{User: in.GetUser()})
	if err != nil {
		return nil, err
	}
	return &parleyv1.ListUrgentResponse{Alarms: toAlarms(r.Alarms)}, nil
}

func toAlarms(alarms []parley.Alarm) (out []*parleyv1.Alarm) {
	for _, a := range alarms {
		out = append(out, &parleyv1.Alarm{
			Conversation: a.Conversation,
			Message:      toMessage(*a.Message),
			Invited:      a.Invited,
			Alerts:       uint32(a.Alerts),
			Selection:    string(a.Selection),
		})
	}
	return out
}

func toReport(r *parley.Report, zone *time.Location) *parleyv1.Report {
	out := &parleyv1.Report{
		Conversation: r.Conversation,
		State:        string(r.State),
		By:           r.By,
		Via:          r.Via,
		Counts:       make(map[string]uint32),
		Reachable:    r.Reachable,
		Escalated:    r.Escalated,
		Invited:      r.Invited,
		Text:         r.Text(zone),
		Alerts:       uint32(r.Alerts),
		Selection:    string(r.Selection),
	}
	if r.Message != nil {
		out.Message = toMessage(*r.Message)
	}
	for _, to := range r.Recipients {
		out.Recipients = append(out.Recipients, &parleyv1.Recipient{User: to.User, Status: string(to.Status)})
	}
	for status, n := range r.Counts {
		out.Counts[string(status)] = uint32(n)
	}
	if !r.EscalatesAt.IsZero() {
		out.EscalatesAt = timestamppb.New(r.EscalatesAt)
	}
	return out
}
