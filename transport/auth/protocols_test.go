package auth

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/parley-chat/parley/api/helloworld"
	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/classic"
	"github.com/parley-chat/parley/transport/framed"
	"github.com/parley-chat/parley/transport/irc"
	"github.com/parley-chat/parley/transport/rpc"
	"github.com/parley-chat/parley/transport/web"
	"github.com/parley-chat/parley/wire"
	"github.com/parley-chat/parley/wire/mux"
)

// serve starts gateways in front of the stage's Authorizer, as a node does, and returns their port.
func (s *stage) serve() string {
	s.t.Helper()
	return s.serveAnonymous(s.guard.Anonymous)
}

func (s *stage) serveAnonymous(anonymous func(address string) parley.Service, proxies ...netip.Prefix) string {
	s.t.Helper()
	calls := rpc.New(rpc.Config{Service: anonymous, Login: s.guard.Login, NodeID: "n1"})
	pages := web.New(web.Config{Calls: calls, Login: s.guard.Login, Cluster: s.fake, Nodes: func() []string { return nil }})
	protocols := append(pages.Protocols(),
		calls.Protocol(),
		framed.New("n1", mux.ServerConfig{Service: anonymous, Login: s.guard.Login}).Protocol(),
		classic.New(classic.Config{Service: anonymous, Login: s.guard.Login}).Protocol(),
	)
	s.t.Cleanup(func() {
		pages.Close()
		calls.Close()
	})
	return s.listen(protocols, proxies...)
}

// listen serves protocols until the test ends, and returns their address.
func (s *stage) listen(protocols []transport.Protocol, proxies ...netip.Prefix) string {
	s.t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { transport.New(transport.Config{Protocols: protocols, TrustedProxies: proxies}).Serve(ctx, ln) }) // the listener is ours
	s.t.Cleanup(func() {
		cancel()
		wg.Wait()
	})
	return ln.Addr().String()
}

// TestAddresses: every gateway passes on the address of an anonymous client, even behind a proxy.
func TestAddresses(t *testing.T) {
	s := newStage(t, parley.Policy{}, "guest")
	addresses := make(chan string, 10)
	server := s.serveAnonymous(func(address string) parley.Service {
		addresses <- address
		return s.guard.Anonymous(address)
	}, netip.MustParsePrefix("127.0.0.1/32"))
	header := ""
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		nc, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err == nil {
			_, err = io.WriteString(nc, header)
		}
		return nc, err
	}
	gateways := map[string]func(forwarded string) error{
		"framed": func(string) error {
			c, err := client.New(client.Config{Servers: []string{server}, Dial: dial})
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Get(s.ctx, parley.Users{})
			return err
		},
		"classic": func(string) error {
			nc, err := dial(s.ctx, "tcp", server)
			if err != nil {
				return err
			}
			defer nc.Close()
			if _, err = nc.Write(wire.AppendClassic(nil, "list", "")); err == nil {
				_, err = nc.Read(make([]byte, 1))
			}
			return err
		},
		"gRPC": func(forwarded string) error {
			conn, err := grpc.NewClient("passthrough:///"+server, grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return dial(ctx, "tcp", addr) }))
			if err != nil {
				return err
			}
			defer conn.Close()
			ctx := metadata.AppendToOutgoingContext(s.ctx, "x-forwarded-for", forwarded)
			_, err = parleyv1.NewChatServiceClient(conn).ListUsers(ctx, &parleyv1.ListUsersRequest{})
			return err
		},
		"JSON": func(forwarded string) error {
			r, err := http.NewRequestWithContext(s.ctx, "POST", "http://"+server+"/parley.v1.ChatService/ListUsers", strings.NewReader("{}"))
			if err != nil {
				return err
			}
			r.Header = http.Header{"Content-Type": {"application/json"}, "X-Forwarded-For": {forwarded}}
			transport := http.Transport{DialContext: dial}
			defer transport.CloseIdleConnections()
			answer, err := transport.RoundTrip(r)
			if err != nil {
				return err
			}
			return answer.Body.Close()
		},
	}
	clients := 0
	check := func(name, forwarded, want string) {
		if err := gateways[name](forwarded); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if got := <-addresses; got != want {
			t.Errorf("%s: address %q, want %q", name, got, want)
		}
	}
	for name := range gateways {
		clients++
		client := fmt.Sprint("192.0.2.", clients)
		header = "PROXY TCP4 " + client + " 192.0.2.9 99 3000\r\n"
		check(name, "192.0.2.99", client) // only a trusted proxy may forward an address
	}
	header = ""
	for name, want := range map[string]string{"framed": "", "classic": "", "gRPC": "198.51.100.1", "JSON": "198.51.100.2"} {
		check(name, want, want)
	}
}

// TestFramedTable: the table of required mode over the framed protocol.
func TestFramedTable(t *testing.T) {
	columns, rows := table(t, required)
	for row, cells := range rows {
		if row == "StoreUser" || row == "StorePassword" {
			continue // see TestFramedLogin in transport/framed: they cannot be made by the client
		}
		for i, column := range columns {
			if column == "adm" {
				continue
			}
			s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
			cfg := client.Config{Servers: []string{s.serve()}}
			want := cells[i]
			if column != "any" {
				cfg.Credentials = client.Static(s.creds[column])
			}
			if column == "exp" || column == "rev" {
				want = "L" // the login itself is refused
			}
			c, err := client.New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			if got := cell(s.try(c, row)); got != want {
				t.Errorf("%s by %s: %s, want %s", row, column, got, want)
			}
			c.Close()
		}
	}
}

// rpcRows are the rows of the table that the calls of parley.v1 stand for.
var rpcRows = map[string]string{
	"CreateUser": "CreateUser", "DeleteUser": "DeleteUser", "ListUsers": "Users", "Send": "Send", "Inbox": "Inbox", "Ack": "Ack",
	"Watch": "Watch", "OpenSession": "OpenSession", "SetPassword": "SetPassword",
	"IssueToken": "AddToken", "ListTokens": "Tokens", "RevokeToken": "RevokeToken", "GetPolicy": "GetPolicy", "ClusterStatus": "Status",
	"GetTicket": "GetTicket", "CreateRoom": "CreateRoom", "SetRoom": "SetRoom", "DeleteRoom": "DeleteRoom", "SetRole": "SetRole",
	"ListRooms": "Rooms", "GetRoom": "ShowRoom", "History": "History", "Mark": "Mark", "ListConversations": "Conversations", "GetPresence": "Presence",
	"GetReport": "GetReport", "PreviewReport": "PreviewReport", "ListUrgent": "ListUrgent",
	"SetProfile": "SetProfile", "GetProfile": "GetProfile", "TestDevice": "TestDevice", "ConfirmByLink": "ConfirmByLink", "Search": "Search",
	"CreateInvitation": "AddInvite", "ListInvitations": "Invites", "RevokeInvitation": "RevokeInvite", "ListAccounts": "Accounts",
	"SetDisabled": "SetDisabled", "EnableBrowserPush": "EnableBrowserPush", "CreateResetLink": "AddReset", "ResetPassword": "ResetPassword",
	"ListAlerts": "ListAlerts", "ConfirmAlerts": "ConfirmAlerts", "AdoptWebhook": "AdoptWebhook", "AllowPushHost": "AllowPushHost",
	"BeginSSOLogin": "SSOOff", "FinishSSOLogin": "SSOOff", "SSOLogin": "SSOOff", "LinkSSOIdentity": "SSOOff",
}

// authorize puts a column's credentials into a call's metadata.
func (s *stage) authorize(column string) context.Context {
	c, ok := s.creds[column]
	switch {
	case !ok:
		return s.ctx
	case c.Token != "":
		return metadata.AppendToOutgoingContext(s.ctx, "authorization", "Bearer "+string(c.Token))
	}
	basic := base64.StdEncoding.EncodeToString([]byte(c.User + ":" + string(c.Password)))
	return metadata.AppendToOutgoingContext(s.ctx, "authorization", "Basic "+basic)
}

func (s *stage) dial() *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+s.serve(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { conn.Close() })
	return conn
}

// call makes a call of parley.v1 about ann.
func (s *stage) call(ctx context.Context, c parleyv1.ChatServiceClient, method string) (err error) {
	switch method {
	case "CreateUser":
		_, err = c.CreateUser(ctx, &parleyv1.CreateUserRequest{Name: "new", Password: "a new password"})
	case "DeleteUser":
		_, err = c.DeleteUser(ctx, &parleyv1.DeleteUserRequest{Name: "ann"})
	case "ListUsers":
		_, err = c.ListUsers(ctx, &parleyv1.ListUsersRequest{})
	case "Send":
		_, err = c.Send(ctx, &parleyv1.SendRequest{To: "bob", Body: "hello"})
	case "Inbox":
		_, err = c.Inbox(ctx, &parleyv1.InboxRequest{User: "ann"})
	case "Ack":
		_, err = c.Ack(ctx, &parleyv1.AckRequest{User: "ann", UpTo: parley.MessageID(1).String()})
	case "Watch":
		var in grpc.ServerStreamingClient[parleyv1.WatchResponse]
		if in, err = c.Watch(ctx, &parleyv1.WatchRequest{User: "ann"}); err == nil {
			_, err = in.Recv()
		}
	case "OpenSession":
		_, err = c.OpenSession(ctx, &parleyv1.OpenSessionRequest{})
	case "SetPassword":
		_, err = c.SetPassword(ctx, &parleyv1.SetPasswordRequest{User: "ann", CurrentPassword: annsPassword, NewPassword: "a new password"})
	case "IssueToken":
		_, err = c.IssueToken(ctx, &parleyv1.IssueTokenRequest{User: "ann"})
	case "ListTokens":
		_, err = c.ListTokens(ctx, &parleyv1.ListTokensRequest{User: "ann"})
	case "RevokeToken":
		_, err = c.RevokeToken(ctx, &parleyv1.RevokeTokenRequest{User: "ann"})
	case "CreateRoom":
		_, err = c.CreateRoom(ctx, &parleyv1.CreateRoomRequest{Name: "#new"})
	case "SetRoom":
		_, err = c.SetRoom(ctx, &parleyv1.SetRoomRequest{Name: "#room"})
	case "DeleteRoom":
		_, err = c.DeleteRoom(ctx, &parleyv1.DeleteRoomRequest{Name: "#room"})
	case "SetRole":
		_, err = c.SetRole(ctx, &parleyv1.SetRoleRequest{Room: "#room", Role: parleyv1.RoomRole_ROOM_ROLE_MEMBER.Enum()})
	case "ListRooms":
		_, err = c.ListRooms(ctx, &parleyv1.ListRoomsRequest{})
	case "GetRoom":
		_, err = c.GetRoom(ctx, &parleyv1.GetRoomRequest{Name: "#room"})
	case "History":
		_, err = c.History(ctx, &parleyv1.HistoryRequest{Conversation: "#room", By: "ann"})
	case "SetProfile":
		_, err = c.SetProfile(ctx, &parleyv1.SetProfileRequest{User: "ann", Key: "muted:bob", Value: new("yes")})
	case "TestDevice":
		_, err = c.TestDevice(ctx, &parleyv1.TestDeviceRequest{User: "ann", DeviceId: "phone"})
		if strings.Contains(status.Convert(err).Message(), "no such device") { // the caller has the right
			err = nil
		}
	case "ConfirmByLink":
		_, err = c.ConfirmByLink(ctx, &parleyv1.ConfirmByLinkRequest{Secret: "forged"})
		if strings.Contains(status.Convert(err).Message(), "this link confirms nothing") { // as above
			err = nil
		}
	case "GetProfile":
		_, err = c.GetProfile(ctx, &parleyv1.GetProfileRequest{User: "ann"})
	case "Search":
		_, err = c.Search(ctx, &parleyv1.SearchRequest{Query: "in:#room", By: "ann"})
	case "Mark":
		_, err = c.Mark(ctx, &parleyv1.MarkRequest{User: "ann", Conversation: "bob"})
	case "GetReport":
		_, err = c.GetReport(ctx, &parleyv1.GetReportRequest{Conversation: "#room", By: "ann"})
		if strings.Contains(status.Convert(err).Message(), "no such urgent message") { // the caller may ask
			err = nil
		}
	case "PreviewReport":
		_, err = c.PreviewReport(ctx, &parleyv1.PreviewReportRequest{Conversation: "#room", Body: "down"})
	case "ListUrgent":
		_, err = c.ListUrgent(ctx, &parleyv1.ListUrgentRequest{User: "ann"})
	case "ListAlerts":
		_, err = c.ListAlerts(ctx, &parleyv1.ListAlertsRequest{Room: "#room", By: "ann"})
	case "ConfirmAlerts":
		_, err = c.ConfirmAlerts(ctx, &parleyv1.ConfirmAlertsRequest{Room: "#room", Selection: string(s.selectAlerts())})
		if strings.Contains(status.Convert(err).Message(), "nothing was confirmed") { // the caller has the right
			err = nil
		}
	case "AdoptWebhook":
		_, err = c.AdoptWebhook(ctx, &parleyv1.AdoptWebhookRequest{Room: "#room", TokenId: "0123456789abcdef"})
		if strings.Contains(status.Convert(err).Message(), "no such webhook") { // as above
			err = nil
		}
	case "AllowPushHost":
		_, err = c.AllowPushHost(ctx, &parleyv1.AllowPushHostRequest{Host: "ntfy.example.org"})
	case "GetPresence":
		_, err = c.GetPresence(ctx, &parleyv1.GetPresenceRequest{Conversation: "#room", By: "ann"})
	case "ListConversations":
		_, err = c.ListConversations(ctx, &parleyv1.ListConversationsRequest{User: "ann"})
	case "GetTicket":
		_, err = c.GetTicket(ctx, &parleyv1.GetTicketRequest{})
	case "GetPolicy":
		_, err = c.GetPolicy(ctx, &parleyv1.GetPolicyRequest{})
	case "CreateInvitation":
		_, err = c.CreateInvitation(ctx, &parleyv1.CreateInvitationRequest{})
	case "ListInvitations":
		_, err = c.ListInvitations(ctx, &parleyv1.ListInvitationsRequest{})
	case "RevokeInvitation":
		_, err = c.RevokeInvitation(ctx, &parleyv1.RevokeInvitationRequest{InvitationId: "0123456789abcdef"})
	case "ListAccounts":
		_, err = c.ListAccounts(ctx, &parleyv1.ListAccountsRequest{})
	case "SetDisabled":
		_, err = c.SetDisabled(ctx, &parleyv1.SetDisabledRequest{User: "ann", Disabled: new(true)})
	case "EnableBrowserPush":
		_, err = c.EnableBrowserPush(ctx, &parleyv1.EnableBrowserPushRequest{})
	case "CreateResetLink":
		_, err = c.CreateResetLink(ctx, &parleyv1.CreateResetLinkRequest{User: "ann"})
	case "ResetPassword":
		_, err = c.ResetPassword(ctx, &parleyv1.ResetPasswordRequest{User: "ann", Code: "forged", NewPassword: "a new password"})
		if strings.Contains(status.Convert(err).Message(), parley.BadResetLink.Detail) { // the caller may present a link
			err = nil
		}
	case "BeginSSOLogin":
		_, err = c.BeginSSOLogin(ctx, &parleyv1.BeginSSOLoginRequest{})
	case "FinishSSOLogin":
		_, err = c.FinishSSOLogin(ctx, &parleyv1.FinishSSOLoginRequest{})
	case "SSOLogin":
		_, err = c.SSOLogin(ctx, &parleyv1.SSOLoginRequest{})
	case "LinkSSOIdentity":
		_, err = c.LinkSSOIdentity(ctx, &parleyv1.LinkSSOIdentityRequest{User: "ann"})
	case "ClusterStatus":
		_, err = c.ClusterStatus(ctx, &parleyv1.ClusterStatusRequest{})
	}
	return err
}

// TestTypedTable: the table of required mode over parley.v1, which needs a row for
// each call that there is.
func TestTypedTable(t *testing.T) {
	columns, rows := table(t, required+"GetTicket L + + L L L L L L\nSSOOff P P P P P P P P P\n")
	var methods []string
	for _, m := range parleyv1.ChatService_ServiceDesc.Methods {
		methods = append(methods, m.MethodName)
	}
	for _, m := range parleyv1.ChatService_ServiceDesc.Streams {
		methods = append(methods, m.StreamName)
	}
	for _, method := range methods {
		cells := rows[rpcRows[method]]
		if cells == nil {
			t.Fatalf("%s: which row is that?", method)
		}
		for i, column := range columns {
			if column == "adm" {
				continue
			}
			s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
			s.must(s.as["bob"], parley.Send{To: "ann", Body: "hello"})
			want := cells[i]
			if column == "exp" || column == "rev" {
				want = "L"
			}
			got := "+"
			switch err := s.call(s.authorize(column), parleyv1.NewChatServiceClient(s.dial()), method); status.Code(err) {
			case codes.OK:
			case codes.Unauthenticated:
				got = "L"
			case codes.PermissionDenied:
				got = "P"
			default:
				got = err.Error()
			}
			if got != want {
				t.Errorf("%s by %s: %s, want %s", method, column, got, want)
			}
		}
	}
}

// exercise is what the classic protocol answers in required mode: + done, - not.
const exercise = `
               any ann bob
create          +   +   +
delete          -   +   -
list            -   +   +
send            -   +   +
connect         -   +   +
`

// TestLegacyTable: helloworld.Chat has no logins, so in required mode it does nothing for
// anybody, with whatever credentials.
func TestLegacyTable(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	s.must(s.as["bob"], parley.Send{To: "ann", Body: "hello"})
	c := helloworld.NewChatClient(s.dial())
	for _, column := range []string{"any", "ann", "bob", "snd", "rd", "ful", "exp", "rev"} {
		ctx := s.authorize(column)
		if out, err := c.Listen(ctx, &helloworld.User{Name: "ann"}); err == nil && out.GetMessage() != "" {
			t.Errorf("%s reads %q", column, out.GetMessage())
		}
		for _, line := range []string{"create new", "create new a-new-password", "delete ann", "list", "send bob hello", "connect ann", "connect ann x"} {
			out, err := c.TryCommand(ctx, &helloworld.Command{Command: line})
			if err != nil || !strings.HasPrefix(out.GetMessage(), "Cannot") {
				t.Errorf("%q by %s: %v, %v", line, column, out, err)
			}
		}
	}
}

// TestClassicTable: the classic protocol, whose users log in by password only.
func TestClassicTable(t *testing.T) {
	for _, line := range strings.Split(strings.TrimSpace(exercise), "\n")[1:] {
		row, cells := strings.Fields(line)[0], strings.Fields(line)[1:]
		for i, column := range []string{"any", "ann", "bob"} {
			if row == "connect" && column != "any" {
				continue // connect brings the mail, and is the login itself
			}
			s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
			nc, err := net.Dial("tcp", s.serve())
			if err != nil {
				t.Fatal(err)
			}
			nc.SetDeadline(time.Now().Add(time.Minute))
			ask := func(command, args string) string {
				nc.Write(wire.AppendClassic(nil, command, args)) // reading fails then
				for {
					b := make([]byte, wire.ClassicFrame)
					if _, err := io.ReadFull(nc, b); err != nil {
						t.Fatal(err)
					}
					f, err := wire.ParseClassic(b)
					if err != nil {
						t.Fatal(err)
					}
					if f.Command != "string" {
						return f.Command
					}
				}
			}
			if c, ok := s.creds[column]; ok && ask("connect", c.User+","+string(c.Password)) != "ok" {
				t.Fatalf("%s cannot connect", column)
			}
			args := map[string]string{"create": "new,a new password", "delete": "ann", "send": "bob,hello", "connect": "ann"}[row]
			got := "+"
			if ask(row, args) == "notok" {
				got = "-"
			}
			if got != cells[i] {
				t.Errorf("%s by %s: %s, want %s", row, column, got, cells[i])
			}
			nc.Close()
		}
	}
}

// IRC clients recognize a wrong password by the numeric 464. An unknown name must get the same answer.
func TestClosedClusterTellsIRCClientsOfAWrongPassword(t *testing.T) {
	s := newStage(t, closedPolicy, "ann")
	server := s.listen([]transport.Protocol{irc.New(irc.Config{Service: s.guard.Anonymous, Login: s.guard.Login}).Protocol()})
	logIn := func(nick string) string {
		nc, err := net.Dial("tcp", server)
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		fmt.Fprintf(nc, "PASS only-a-guess\r\nNICK %s\r\nUSER u 0 * :u\r\n", nick)
		answer, err := io.ReadAll(nc)
		if err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(string(answer), " "+nick, " NICK")
	}
	if known, unknown := logIn("bob"), logIn("zoe"); known != unknown || !strings.Contains(known, " 464 ") {
		t.Errorf("a user gets:\n%sAn unknown name gets:\n%s", known, unknown)
	}
}
