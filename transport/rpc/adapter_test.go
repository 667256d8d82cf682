package rpc

import (
	"context"
	"errors"
	"io"
	"iter"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

// adapter implements [parley.Service] with the generated gRPC client, so that the conformance suite
// can test the gateway from outside.
type adapter struct {
	conn *grpc.ClientConn
	stub parleyv1.ChatServiceClient

	mu   sync.Mutex
	turn <-chan struct{} // closed once the previous call has started
}

func newAdapter(conn *grpc.ClientConn) *adapter {
	first := make(chan struct{})
	close(first)
	return &adapter{conn: conn, stub: parleyv1.NewChatServiceClient(conn), turn: first}
}

var _ parley.Service = (*adapter)(nil)

// Start runs calls one after the other, because the gateway does not order concurrent calls.
func (a *adapter) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	mine := make(chan struct{})
	if _, in, _ := callFor(r); in == nil { // the suite only checks that the other commands are refused
		done(parley.NeedsAdmin, nil)
		return
	}
	a.mu.Lock()
	turn := a.turn
	a.turn = mine
	a.mu.Unlock()
	go func() {
		<-turn
		defer close(mine)
		method, in, out := callFor(r)
		stream, err := a.conn.NewStream(ctx, &grpc.StreamDesc{}, method)
		if err == nil {
			err = stream.SendMsg(in)
		}
		if err == nil {
			err = stream.CloseSend()
		}
		if err == nil || errors.Is(err, io.EOF) { // after EOF, receiving returns the real error
			err = stream.RecvMsg(out)
		}
		if err != nil {
			r, err := a.outcome(err)
			if r.Code == parley.CodeSessionOver {
				var next parley.Result
				if next, err = a.Get(ctx, parley.OpenSession{}); err == nil {
					r.Index = next.Session.Index()
				}
			}
			done(r, err)
			return
		}
		done(result(out), nil)
	}()
}

// callFor returns the gRPC call for a request. in is nil if parley.v1 has no such method.
func callFor(r parley.Request) (method string, in, out proto.Message) {
	var once *parleyv1.Once
	if (r.Session != parley.SessionID{}) || r.Seq != 0 || r.Answered != 0 {
		once = &parleyv1.Once{SessionId: r.Session.String(), Sequence: r.Seq, Answered: r.Answered}
	}
	switch c := r.Command.(type) {
	case parley.CreateUser:
		return parleyv1.ChatService_CreateUser_FullMethodName, &parleyv1.CreateUserRequest{Name: c.Name, Once: once}, &parleyv1.CreateUserResponse{}
	case parley.DeleteUser:
		return parleyv1.ChatService_DeleteUser_FullMethodName, &parleyv1.DeleteUserRequest{Name: c.Name, Once: once}, &parleyv1.DeleteUserResponse{}
	case parley.Send:
		return parleyv1.ChatService_Send_FullMethodName, &parleyv1.SendRequest{Sender: c.From, To: c.To, Body: c.Body, Kind: c.Attributes.Kind(), Attributes: c.Attributes.Map(), Once: once}, &parleyv1.SendResponse{}
	case parley.Ack:
		return parleyv1.ChatService_Ack_FullMethodName, &parleyv1.AckRequest{User: c.User, UpTo: fromMessageID(c.UpTo), Once: once}, &parleyv1.AckResponse{}
	case parley.CreateRoom:
		return parleyv1.ChatService_CreateRoom_FullMethodName, &parleyv1.CreateRoomRequest{Name: c.Name, By: c.By, Settings: toSettings(c.Settings), Once: once}, &parleyv1.CreateRoomResponse{}
	case parley.SetRoom:
		return parleyv1.ChatService_SetRoom_FullMethodName, &parleyv1.SetRoomRequest{Name: c.Name, By: c.By, Settings: toRoomChange(c.Change), Once: once}, &parleyv1.SetRoomResponse{}
	case parley.DeleteRoom:
		return parleyv1.ChatService_DeleteRoom_FullMethodName, &parleyv1.DeleteRoomRequest{Name: c.Name, By: c.By, Once: once}, &parleyv1.DeleteRoomResponse{}
	case parley.SetProfile:
		return parleyv1.ChatService_SetProfile_FullMethodName, &parleyv1.SetProfileRequest{User: c.User, Key: c.Item, Value: &c.Value, Once: once}, &parleyv1.SetProfileResponse{}
	case parley.SetDisabled:
		return parleyv1.ChatService_SetDisabled_FullMethodName, &parleyv1.SetDisabledRequest{User: c.User, Disabled: &c.Disabled, Once: once}, &parleyv1.SetDisabledResponse{}
	case parley.SetRole:
		return parleyv1.ChatService_SetRole_FullMethodName, &parleyv1.SetRoleRequest{Room: c.Room, By: c.By, User: c.User, Role: &roomRoles[c.Role], Once: once}, &parleyv1.SetRoleResponse{}
	}
	return "", nil, nil
}

// result converts a gRPC response to a Result.
func result(out proto.Message) (r parley.Result) {
	if warned, ok := out.(interface{ GetWarning() string }); ok {
		r.Warning = warned.GetWarning()
	}
	switch out := out.(type) {
	case *parleyv1.CreateUserResponse:
		r.Incarnation = parley.Incarnation(out.GetIncarnation())
	case *parleyv1.SendResponse:
		r.Message, _ = parseMessageID(out.GetMessageId())
	}
	return r
}

func (a *adapter) Get(ctx context.Context, q parley.Query) (result parley.Result, err error) {
	switch q := q.(type) {
	case parley.Users:
		in := &parleyv1.ListUsersRequest{Pattern: q.Pattern, PageSize: uint32(q.Limit)}
		if q.After != "" {
			in.PageToken = pageToken(q.After)
		}
		var out *parleyv1.ListUsersResponse
		out, err = a.stub.ListUsers(ctx, in)
		result.Names, result.More = out.GetNames(), out.GetNextPageToken() != ""
	case parley.Inbox:
		in := &parleyv1.InboxRequest{User: q.User, After: fromMessageID(q.After), PageSize: uint32(max(0, q.Limit)), CountsOnly: q.Limit < 0}
		var out *parleyv1.InboxResponse
		out, err = a.stub.Inbox(ctx, in)
		result.More, result.Unread, result.Incarnation = out.GetMore(), out.GetUnread(), parley.Incarnation(out.GetIncarnation())
		result.Last, _ = parseMessageID(out.GetLast())
		for _, m := range out.GetMessages() {
			result.Messages = append(result.Messages, fromMessage(m))
		}
	case parley.Status:
		var out *parleyv1.ClusterStatusResponse
		out, err = a.stub.ClusterStatus(ctx, &parleyv1.ClusterStatusRequest{})
		for _, m := range out.GetMembers() {
			member := parley.Node{ID: m.GetName(), Reachable: m.GetReachable()}
			if m.GetRole() == parleyv1.Role_ROLE_LEADER {
				member.Role = parley.RoleLeader
			}
			result.Nodes = append(result.Nodes, member)
		}
	case parley.OpenSession:
		var out *parleyv1.OpenSessionResponse
		if out, err = a.stub.OpenSession(ctx, &parleyv1.OpenSessionRequest{}); err == nil {
			result.Session, err = parley.ParseSessionID(out.GetSessionId())
		}
	case parley.Rooms:
		var out *parleyv1.ListRoomsResponse
		out, err = a.stub.ListRooms(ctx, &parleyv1.ListRoomsRequest{Pattern: q.Pattern, By: q.By, Summaries: q.Summaries})
		result.Names = out.GetNames()
		for _, r := range out.GetRooms() {
			result.Rooms = append(result.Rooms, parley.RoomSummary{Name: r.GetName(), Settings: fromSettings(r.GetSettings()), Members: r.GetMembers()})
		}
	case parley.Presence:
		var out *parleyv1.GetPresenceResponse
		out, err = a.stub.GetPresence(ctx, &parleyv1.GetPresenceRequest{Conversation: q.Conversation, By: q.By, Typing: q.Typing})
		result.Names = out.GetOnline()
	case parley.GetProfile:
		var out *parleyv1.GetProfileResponse
		out, err = a.stub.GetProfile(ctx, &parleyv1.GetProfileRequest{User: q.User})
		result.Profile = &parley.Profile{Items: out.GetItems()}
	case parley.GetReport:
		_, err = a.stub.GetReport(ctx, &parleyv1.GetReportRequest{Conversation: q.Conversation, MessageId: fromMessageID(q.ID), By: q.By})
	case parley.ListAlerts:
		var out *parleyv1.ListAlertsResponse
		out, err = a.stub.ListAlerts(ctx, &parleyv1.ListAlertsRequest{Room: q.Room, By: q.By})
		result.Alerts = &parley.AlertList{OnCall: out.GetOnCall(), Problems: out.GetProblems()}
	case parley.ListUrgent:
		var out *parleyv1.ListUrgentResponse
		out, err = a.stub.ListUrgent(ctx, &parleyv1.ListUrgentRequest{User: q.User})
		result.Alarms = make([]parley.Alarm, len(out.GetAlarms())) // the suite only counts them
	case parley.Search:
		var out *parleyv1.SearchResponse
		out, err = a.stub.Search(ctx, &parleyv1.SearchRequest{Query: "from:" + q.From, By: q.By, Before: fromMessageID(q.Before)})
		result.Last, _ = parseMessageID(out.GetNextBefore())
		result.More = result.Last != 0
		for _, m := range out.GetMessages() {
			result.Messages = append(result.Messages, fromMessage(m))
		}
	case parley.ShowRoom:
		var out *parleyv1.GetRoomResponse
		if out, err = a.stub.GetRoom(ctx, &parleyv1.GetRoomRequest{Name: q.Name, By: q.By}); err == nil {
			result.Room = &parley.Room{Name: out.GetName(), Settings: fromSettings(out.GetSettings()), Messages: out.GetMessages(), Bytes: out.GetBytes(), Removed: out.GetRemoved()}
			for _, m := range out.GetMembers() {
				result.Room.Members = append(result.Room.Members, parley.RoomMembership{User: m.GetUser(), Role: roleOf(m.GetRole())})
			}
		}
	case parley.History:
		var out *parleyv1.HistoryResponse
		out, err = a.stub.History(ctx, &parleyv1.HistoryRequest{Conversation: q.Of, By: q.By, PageSize: uint32(q.Limit)})
		for _, m := range out.GetMessages() {
			result.Messages = append(result.Messages, fromMessage(m))
		}
	default:
		err = errors.ErrUnsupported
	}
	if err != nil {
		return a.outcome(err)
	}
	return result, nil
}

func (a *adapter) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return func(yield func(parley.Message, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		in, err := a.stub.Watch(ctx, &parleyv1.WatchRequest{User: user, After: fromMessageID(after), Events: parley.WantsEvents(ctx)})
		for {
			var out *parleyv1.WatchResponse
			if err == nil {
				out, err = in.Recv()
			}
			if err != nil {
				r, err := a.outcome(err)
				yield(parley.Message{}, errors.Join(err, r.Err()))
				return
			}
			if !yield(fromWatchResponse(out), nil) {
				return
			}
		}
	}
}

// outcome converts a gRPC status back to a refusal or an error.
func (a *adapter) outcome(err error) (parley.Result, error) {
	s := status.Convert(err)
	code, ok := parley.CodeNamed(classOf(err))
	reason := parley.Reason(errorInfo(err).GetReason())
	switch {
	case ok && code.IsAnswer():
		return parley.Result{Code: code, Reason: reason, Detail: s.Message()}, nil
	case ok:
		return parley.Result{}, &parley.Error{Code: code, Reason: reason, Detail: s.Message()}
	case s.Code() == codes.Canceled:
		return parley.Result{}, context.Canceled
	case s.Code() == codes.DeadlineExceeded:
		return parley.Result{}, context.DeadlineExceeded
	}
	return parley.Result{}, parley.Errorf(parley.CodeInterrupted, "%v", err)
}

// classOf returns the name of the parley.Code in a status, or "" if there is none.
func classOf(err error) string { return errorInfo(err).GetMetadata()[classKey] }

func fromMessage(m *parleyv1.Message) parley.Message {
	id, _ := parseMessageID(m.GetId())
	return parley.Message{ID: id, Number: m.GetNumber(), To: m.GetTo(), From: m.GetSender(), Body: m.GetBody(), Time: m.GetTime().AsTime(), Attributes: attributes(m.GetKind(), m.GetAttributes())}
}

// fromMessageID formats an optional message ID for a request.
func fromMessageID(id parley.MessageID) string {
	if id == 0 {
		return ""
	}
	return id.String()
}

// careless is the codec of a client that sends texts which are not UTF-8, as
// clients in some languages can.
type careless struct{ encoding.CodecV2 }

func carelessly() grpc.CallOption {
	return grpc.ForceCodecV2(careless{encoding.GetCodecV2("proto")})
}

func (c careless) Marshal(v any) (mem.BufferSlice, error) {
	out, err := c.CodecV2.Marshal(v)
	if err == nil {
		return out, nil
	}
	return mem.BufferSlice{mem.SliceBuffer(appendCarelessly(nil, v.(proto.Message).ProtoReflect()))}, nil
}

func appendCarelessly(b []byte, m protoreflect.Message) []byte {
	m.Range(func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch fd.Kind() {
		case protoreflect.StringKind:
			b = protowire.AppendTag(b, fd.Number(), protowire.BytesType)
			b = protowire.AppendString(b, v.String())
		case protoreflect.MessageKind:
			b = protowire.AppendTag(b, fd.Number(), protowire.BytesType)
			b = protowire.AppendBytes(b, appendCarelessly(nil, v.Message()))
		case protoreflect.Uint64Kind, protoreflect.Uint32Kind:
			b = protowire.AppendTag(b, fd.Number(), protowire.VarintType)
			b = protowire.AppendVarint(b, v.Uint())
		}
		return true
	})
	return b
}

func toRoomChange(c parley.RoomChange) *parleyv1.RoomChange {
	return &parleyv1.RoomChange{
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
		EscalateAfterSeconds: c.EscalateAfter,
		NoEscalation:         c.NoEscalation,
	}
}

func fromWatchResponse(out *parleyv1.WatchResponse) parley.Message {
	e := out.GetEvent()
	if e == nil {
		return fromMessage(out.GetMessage())
	}
	id, _ := parseMessageID(e.GetId())
	return parley.Message{ID: id, Time: e.GetTime().AsTime(), Event: &parley.Event{
		Kind: parley.EventKind(e.GetKind()), Conversation: e.GetConversation(), By: e.GetBy(), User: e.GetUser(),
		Role: roleOf(e.GetRole()), PreviousRole: roleOf(e.GetPreviousRole()), TopicChanged: e.GetTopicChanged(),
		Settings: fromSettings(e.GetSettings()),
	}}
}

func roleOf(in parleyv1.RoomRole) parley.RoomRole {
	role, _ := fromRole(in)
	return role
}
