package rpc

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/internal/transcript"
)

// roomRoles has the API's number for each role. Compiled clients depend on these numbers, so a role that
// was added later has a higher one, whatever its rank.
var roomRoles = []parleyv1.RoomRole{
	parley.RoomNobody:    parleyv1.RoomRole_ROOM_ROLE_UNSPECIFIED,
	parley.RoomBanned:    parleyv1.RoomRole_ROOM_ROLE_BANNED,
	parley.RoomInvited:   parleyv1.RoomRole_ROOM_ROLE_INVITED,
	parley.RoomMember:    parleyv1.RoomRole_ROOM_ROLE_MEMBER,
	parley.RoomSpeaker:   parleyv1.RoomRole_ROOM_ROLE_SPEAKER,
	parley.RoomModerator: parleyv1.RoomRole_ROOM_ROLE_MODERATOR,
	parley.RoomOwner:     parleyv1.RoomRole_ROOM_ROLE_OWNER,
}

func fromRole(role parleyv1.RoomRole) (_ parley.RoomRole, known bool) {
	i := slices.Index(roomRoles, role)
	return parley.RoomRole(i), i >= 0
}

func fromSettings(s *parleyv1.RoomSettings) parley.RoomSettings {
	return parley.RoomSettings{
		Topic:                s.GetTopic(),
		InviteOnly:           s.GetInviteOnly(),
		Hidden:               s.GetHidden(),
		Moderated:            s.GetModerated(),
		RetentionMessages:    s.GetRetentionMessages(),
		RetentionDays:        s.GetRetentionDays(),
		ModeratorsMentionAll: s.GetModeratorsMentionAll(),
		ModeratorsUrgent:     s.GetModeratorsUrgent(),
		ModeratorsTopic:      s.GetModeratorsTopic(),
		MembersManage:        s.GetMembersManage(),
		OnCall:               s.GetOnCall(),
		EscalateAfter:        s.GetEscalateAfterSeconds(),
		NoEscalation:         s.GetNoEscalation(),
	}
}

func fromRoomChange(c *parleyv1.RoomChange) parley.RoomChange {
	if c == nil {
		return parley.RoomChange{}
	}
	return parley.RoomChange{
		Topic:                c.Topic,
		InviteOnly:           c.InviteOnly,
		Hidden:               c.Hidden,
		Moderated:            c.Moderated,
		RetentionMessages:    c.RetentionMessages,
		RetentionDays:        c.RetentionDays,
		ModeratorsMentionAll: c.ModeratorsMentionAll,
		ModeratorsUrgent:     c.ModeratorsUrgent,
		ModeratorsTopic:      c.ModeratorsTopic,
		MembersManage:        c.MembersManage,
		OnCall:               c.OnCall,
		EscalateAfter:        c.EscalateAfterSeconds,
		NoEscalation:         c.NoEscalation,
	}
}

func toSettings(s parley.RoomSettings) *parleyv1.RoomSettings {
	return &parleyv1.RoomSettings{
		Topic:                s.Topic,
		InviteOnly:           s.InviteOnly,
		Hidden:               s.Hidden,
		Moderated:            s.Moderated,
		RetentionMessages:    s.RetentionMessages,
		RetentionDays:        s.RetentionDays,
		ModeratorsMentionAll: s.ModeratorsMentionAll,
		ModeratorsUrgent:     s.ModeratorsUrgent,
		ModeratorsTopic:      s.ModeratorsTopic,
		MembersManage:        s.MembersManage,
		OnCall:               s.OnCall,
		EscalateAfterSeconds: s.EscalateAfter,
		NoEscalation:         s.NoEscalation,
	}
}

func (c *chat) CreateRoom(ctx context.Context, in *parleyv1.CreateRoomRequest) (*parleyv1.CreateRoomResponse, error) {
	cmd := parley.CreateRoom{Name: in.GetName(), By: in.GetBy(), Settings: fromSettings(in.GetSettings())}
	r, err := c.g.do(ctx, cmd, in.GetOnce())
	return &parleyv1.CreateRoomResponse{Warning: r.Warning}, err
}

func (c *chat) SetRoom(ctx context.Context, in *parleyv1.SetRoomRequest) (*parleyv1.SetRoomResponse, error) {
	cmd := parley.SetRoom{Name: in.GetName(), By: in.GetBy(), Change: fromRoomChange(in.GetSettings())}
	r, err := c.g.do(ctx, cmd, in.GetOnce())
	return &parleyv1.SetRoomResponse{Warning: r.Warning}, err
}

func (c *chat) DeleteRoom(ctx context.Context, in *parleyv1.DeleteRoomRequest) (*parleyv1.DeleteRoomResponse, error) {
	_, err := c.g.do(ctx, parley.DeleteRoom{Name: in.GetName(), By: in.GetBy()}, in.GetOnce())
	return &parleyv1.DeleteRoomResponse{}, err
}

func (c *chat) SetRole(ctx context.Context, in *parleyv1.SetRoleRequest) (*parleyv1.SetRoleResponse, error) {
	if in.Role == nil {
		return nil, newStatus(parley.CodeBadRequest,
			`the field "role" is missing: give a role such as ROOM_ROLE_MEMBER, or ROOM_ROLE_UNSPECIFIED to remove the user from the room`)
	}
	role, known := fromRole(in.GetRole())
	if !known {
		return nil, refuseEnum("role", in.GetRole())
	}
	cmd := parley.SetRole{Room: in.GetRoom(), By: in.GetBy(), User: in.GetUser(), Role: role}
	r, err := c.g.do(ctx, cmd, in.GetOnce())
	return &parleyv1.SetRoleResponse{Warning: r.Warning}, err
}

func (c *chat) ListRooms(ctx context.Context, in *parleyv1.ListRoomsRequest) (*parleyv1.ListRoomsResponse, error) {
	after, err := parseToken(in.GetPageToken())
	if err != nil {
		return nil, newStatus(parley.CodeBadRequest, err.Error())
	}
	r, err := c.g.get(ctx, parley.Rooms{
		Pattern: in.GetPattern(), After: after, Limit: limit(in.GetPageSize()), By: in.GetBy(), Summaries: in.GetSummaries(),
	})
	if err != nil {
		return nil, err
	}
	out := &parleyv1.ListRoomsResponse{Names: r.Names}
	for _, room := range r.Rooms {
		summary := &parleyv1.RoomSummary{Name: room.Name, Settings: toSettings(room.Settings), Members: room.Members}
		out.Rooms = append(out.Rooms, summary)
	}
	if r.More && len(r.Names) > 0 {
		out.NextPageToken = pageToken(r.Names[len(r.Names)-1])
	}
	return out, nil
}

func (c *chat) GetRoom(ctx context.Context, in *parleyv1.GetRoomRequest) (*parleyv1.GetRoomResponse, error) {
	r, err := c.g.get(ctx, parley.ShowRoom{Name: in.GetName(), By: in.GetBy()})
	if err != nil {
		return nil, err
	}
	out := &parleyv1.GetRoomResponse{
		Name: r.Room.Name, Messages: r.Room.Messages, Bytes: r.Room.Bytes,
		Settings: toSettings(r.Room.Settings), Removed: r.Room.Removed,
	}
	for _, m := range r.Room.Members {
		out.Members = append(out.Members, &parleyv1.RoomMember{User: m.User, Role: roomRoles[m.Role]})
	}
	return out, nil
}

func (c *chat) History(ctx context.Context, in *parleyv1.HistoryRequest) (*parleyv1.HistoryResponse, error) {
	before, err := parseMessageID(in.GetBefore())
	if err != nil {
		return nil, err
	}
	after, err := parseMessageID(in.GetAfter())
	if err != nil {
		return nil, err
	}
	r, err := c.g.get(ctx, parley.History{
		Of: in.GetConversation(), By: in.GetBy(), Before: before, After: after,
		Limit: limit(in.GetPageSize()), AsSent: in.GetAsSent(),
	})
	if err != nil {
		return nil, err
	}
	out := &parleyv1.HistoryResponse{More: r.More, Conversation: strings.Join(r.Names, "")}
	for _, m := range r.Messages {
		out.Messages = append(out.Messages, toMessage(m))
	}
	return out, nil
}

func (c *chat) Search(ctx context.Context, in *parleyv1.SearchRequest) (*parleyv1.SearchResponse, error) {
	q, err := transcript.ParseSearch(in.GetQuery(), time.Now().In(zoneOf(in.GetUtcOffsetMinutes())))
	if err != nil {
		return nil, newStatus(parley.CodeBadPattern, err.Error())
	}
	if q.Before, err = parseMessageID(in.GetBefore()); err != nil {
		return nil, err
	}
	q.By, q.Limit = in.GetBy(), limit(in.GetPageSize())
	r, err := c.g.get(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &parleyv1.SearchResponse{}
	for _, m := range r.Messages {
		out.Messages = append(out.Messages, toMessage(m))
	}
	if r.More {
		out.NextBefore = r.Last.String()
	}
	return out, nil
}

func (c *chat) ListConversations(ctx context.Context, in *parleyv1.ListConversationsRequest) (*parleyv1.ListConversationsResponse, error) {
	before, err := parseMessageID(in.GetBefore())
	if err != nil {
		return nil, err
	}
	r, err := c.g.get(ctx, parley.Conversations{User: in.GetUser(), Before: before, Limit: limit(in.GetPageSize())})
	if err != nil {
		return nil, err
	}
	out := &parleyv1.ListConversationsResponse{}
	for _, found := range r.Conversations {
		one := &parleyv1.Conversation{
			Name:      found.Name,
			Active:    found.Active.String(),
			Unread:    uint32(found.Unread),
			Mentioned: found.Mentioned,
			ReadUpTo:  found.ReadUpTo.String(),
		}
		if found.Mentioned {
			one.FirstMention = found.FirstMention.String()
		}
		if found.Last.ID != 0 {
			one.Last = toMessage(found.Last)
		}
		out.Conversations = append(out.Conversations, one)
		if r.More {
			out.NextBefore = found.Active.String()
		}
	}
	return out, nil
}

func (c *chat) Mark(ctx context.Context, in *parleyv1.MarkRequest) (*parleyv1.MarkResponse, error) {
	upTo, err := parseMessageID(in.GetUpTo())
	if err != nil {
		return nil, err
	}
	_, err = c.g.do(ctx, parley.Mark{User: in.GetUser(), Conversation: in.GetConversation(), UpTo: upTo}, in.GetOnce())
	return &parleyv1.MarkResponse{}, err
}

func (c *chat) GetPresence(ctx context.Context, in *parleyv1.GetPresenceRequest) (*parleyv1.GetPresenceResponse, error) {
	r, err := c.g.get(ctx, parley.Presence{
		Conversation: in.GetConversation(), By: in.GetBy(), Typing: in.GetTyping(), Active: in.GetActive(),
	})
	if err != nil {
		return nil, err
	}
	return &parleyv1.GetPresenceResponse{Online: r.Names}, nil
}
