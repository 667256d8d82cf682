package rpc

import (
	"context"
	"math"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

// chat implements the gRPC service parley.v1.ChatService.
type chat struct {
	parleyv1.UnimplementedChatServiceServer
	g *Gateway
}

var _ parleyv1.ChatServiceServer = (*chat)(nil)

func (c *chat) CreateUser(ctx context.Context, in *parleyv1.CreateUserRequest) (*parleyv1.CreateUserResponse, error) {
	cmd := parley.CreateUser{
		Name: in.GetName(), Password: parley.Secret(in.GetPassword()), Invite: parley.Secret(in.GetInvitationCode()),
	}
	r, err := c.g.do(ctx, cmd, in.GetOnce())
	if err != nil {
		return nil, err
	}
	return &parleyv1.CreateUserResponse{Incarnation: uint64(r.Incarnation)}, nil
}

func (c *chat) DeleteUser(ctx context.Context, in *parleyv1.DeleteUserRequest) (*parleyv1.DeleteUserResponse, error) {
	r, err := c.g.do(ctx, parley.DeleteUser{Name: in.GetName()}, in.GetOnce())
	return &parleyv1.DeleteUserResponse{Warning: r.Warning}, err
}

func (c *chat) ListUsers(ctx context.Context, in *parleyv1.ListUsersRequest) (*parleyv1.ListUsersResponse, error) {
	after, err := parseToken(in.GetPageToken())
	if err != nil {
		return nil, newStatus(parley.CodeBadRequest, err.Error())
	}
	r, err := c.g.get(ctx, parley.Users{Pattern: in.GetPattern(), After: after, Limit: limit(in.GetPageSize())})
	if err != nil {
		return nil, err
	}
	out := &parleyv1.ListUsersResponse{Names: r.Names}
	if r.More && len(r.Names) > 0 {
		out.NextPageToken = pageToken(r.Names[len(r.Names)-1])
	}
	return out, nil
}

func (c *chat) Send(ctx context.Context, in *parleyv1.SendRequest) (*parleyv1.SendResponse, error) {
	cmd := parley.Send{
		From: in.GetSender(), To: in.GetTo(), Body: in.GetBody(), Attributes: attributes(in.GetKind(), in.GetAttributes()),
	}
	r, err := c.g.do(ctx, cmd, in.GetOnce())
	if err != nil {
		return nil, err
	}
	out := &parleyv1.SendResponse{Warning: r.Warning}
	if r.Message != 0 { // a webhook's alert can page without a message
		out.MessageId = r.Message.String()
	}
	return out, nil
}

func (c *chat) Inbox(ctx context.Context, in *parleyv1.InboxRequest) (*parleyv1.InboxResponse, error) {
	after, err := parseMessageID(in.GetAfter())
	if err != nil {
		return nil, err
	}
	q := parley.Inbox{User: in.GetUser(), After: after, Limit: limit(in.GetPageSize())}
	if in.GetCountsOnly() {
		q.Limit = -1
	}
	r, err := c.g.get(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &parleyv1.InboxResponse{More: r.More, Last: r.Last.String(), Unread: r.Unread, Incarnation: uint64(r.Incarnation)}
	for _, m := range r.Messages {
		out.Messages = append(out.Messages, toMessage(m))
	}
	return out, nil
}

func (c *chat) Ack(ctx context.Context, in *parleyv1.AckRequest) (*parleyv1.AckResponse, error) {
	upTo, err := parseMessageID(in.GetUpTo())
	if err != nil {
		return nil, err
	}
	if _, err := c.g.do(ctx, parley.Ack{User: in.GetUser(), UpTo: upTo, Rooms: in.GetRooms()}, in.GetOnce()); err != nil {
		return nil, err
	}
	return &parleyv1.AckResponse{}, nil
}

func (c *chat) OpenSession(ctx context.Context, _ *parleyv1.OpenSessionRequest) (*parleyv1.OpenSessionResponse, error) {
	r, err := c.g.get(ctx, parley.OpenSession{})
	if err != nil {
		return nil, err
	}
	return &parleyv1.OpenSessionResponse{SessionId: r.Session.String()}, nil
}

func (c *chat) ClusterStatus(ctx context.Context, in *parleyv1.ClusterStatusRequest) (*parleyv1.ClusterStatusResponse, error) {
	r, err := c.g.get(ctx, parley.Status{Activity: in.GetActivity()})
	if err != nil {
		return nil, err
	}
	out := &parleyv1.ClusterStatusResponse{Node: c.g.cfg.NodeID, Advice: r.Advice}
	if c.g.cfg.Generation != nil {
		out.Generation = c.g.cfg.Generation()
	}
	for _, m := range r.Nodes {
		out.Members = append(out.Members, toMember(m))
	}
	for _, rt := range r.RoundTrips {
		out.RoundTrips = append(out.RoundTrips, &parleyv1.RoundTrip{From: rt.From, To: rt.To, Ms: rt.Milliseconds})
	}
	if a := r.Activity; a != nil {
		out.MessagesPerMinute, out.Messages = a.Minutes, a.Messages
		for _, e := range a.Elections {
			out.Elections = append(out.Elections, &parleyv1.Election{
				Time: timestamppb.New(e.Time), Leader: e.Leader, Previous: e.Previous, Term: e.Term,
				PauseMs: float64(e.Pause) / float64(time.Millisecond),
			})
		}
	}
	return out, nil
}

// limit converts a page size to an int.
func limit(size uint32) int { return int(min(size, math.MaxInt32)) }
