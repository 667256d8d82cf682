package rpc

import (
	"context"
	"encoding/base64"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/parley-chat/parley/api/helloworld"
	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/transport/auth"
)

// guarded is a world whose gateway checks logins and rights, as in a real node.
type guarded struct {
	*world
	guard *auth.Authorizer
}

const annsPassword = "ann's password"

// newGuarded has users ann and bob, with passwords, and guest without.
func newGuarded(t *testing.T, policy parley.Policy) *guarded {
	t.Helper()
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	guard := auth.New(auth.Config{Cluster: fake})
	g := &guarded{newWorld(t, Config{Service: guard.Anonymous, Login: guard.Login}), guard}
	g.fake = fake
	for _, c := range []parley.Command{
		parley.CreateUser{Name: "ann", Password: annsPassword}, parley.CreateUser{Name: "bob", Password: "bob's password"},
		parley.CreateUser{Name: "guest"}, parley.SetPolicy{Change: policy.AsChange()},
	} {
		g.admin(c)
	}
	return g
}

// admin runs an administrator's command.
func (g *guarded) admin(c parley.Command) {
	g.Helper()
	r, err := parley.Do(g.Context(), g.guard.Root(), parley.Request{Command: c})
	if err != nil || r.Code != parley.CodeOK {
		g.Fatalf("%T: %+v, %v", c, r, err)
	}
}

func (g *guarded) basic(user, password string) context.Context {
	return g.with("Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password)))
}

func (g *guarded) with(authorization string) context.Context {
	return metadata.AppendToOutgoingContext(g.ctx, "authorization", authorization)
}

func TestAuthorization(t *testing.T) {
	t.Parallel()
	g := newGuarded(t, parley.Policy{Auth: parley.AuthRequired})
	chat := g.chat()
	token, hash := parley.NewToken("ann")
	g.admin(parley.AddToken{User: "ann", Token: parley.Token{Hash: hash, Scope: parley.ScopeSend}})
	send := func(ctx context.Context) error {
		_, err := chat.Send(ctx, &parleyv1.SendRequest{Sender: "bob", To: "guest", Body: "x"})
		return err
	}
	for name, ctx := range map[string]context.Context{
		"password": g.basic("ann", annsPassword), "password again": g.basic("ann", annsPassword),
		"token": g.with("Bearer " + string(token)), "in lower case": g.with("bearer " + string(token)),
		"token as the password": g.basic("ann", string(token)),
	} {
		if err := send(ctx); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	for name, ctx := range map[string]context.Context{
		"nothing": g.ctx, "wrong password": g.basic("ann", "wrong"), "unknown user": g.basic("nobody", "wrong"),
		"bad token": g.with("Bearer parley_x"), "no kind": g.with(string(token)), "another kind": g.with("Digest x"),
		"no base64": g.with("Basic ???"), "no colon": g.with("Basic " + base64.StdEncoding.EncodeToString([]byte("ann"))),
	} {
		g.want(send(ctx), codes.Unauthenticated, "UNAUTHENTICATED")
		if _, err := chat.ListUsers(ctx, &parleyv1.ListUsersRequest{}); err == nil {
			t.Errorf("%s: users are listed", name)
		}
	}
	_, err := chat.Inbox(g.with("Bearer "+string(token)), &parleyv1.InboxRequest{User: "ann"})
	g.want(err, codes.PermissionDenied, "PERMISSION_DENIED")
	_, err = chat.Inbox(g.basic("bob", "bob's password"), &parleyv1.InboxRequest{User: "ann"})
	g.want(err, codes.PermissionDenied, "PERMISSION_DENIED")
	r, err := g.fake.Get(g.ctx, parley.Inbox{User: "guest"})
	if err != nil || len(r.Messages) != 5 {
		t.Fatalf("%+v, %v", r, err)
	}
	for _, m := range r.Messages {
		if m.From != "ann" {
			t.Errorf("from %q", m.From)
		}
	}

	// An expired login stays refused, and valid credentials work again.
	watch, err := chat.Watch(g.basic("ann", annsPassword), &parleyv1.WatchRequest{User: "ann"})
	if err != nil {
		t.Fatal(err)
	}
	g.admin(parley.RevokeToken{User: "ann"})
	g.admin(parley.SetPassword{User: "ann", New: "another password"})
	_, err = watch.Recv()
	g.want(err, codes.Unauthenticated, "UNAUTHENTICATED")
	g.want(send(g.with("Bearer "+string(token))), codes.Unauthenticated, "UNAUTHENTICATED")
	g.want(send(g.basic("ann", annsPassword)), codes.Unauthenticated, "UNAUTHENTICATED")
	if err := send(g.basic("ann", "another password")); err != nil {
		t.Error(err)
	}
	g.admin(parley.DeleteUser{Name: "ann"})
	g.admin(parley.CreateUser{Name: "ann", Password: "another password"})
	if err := send(g.basic("ann", "another password")); err != nil {
		t.Errorf("the new ann: %v", err)
	}
}

// TestDeletedSender: the refused login of a deleted user must not look like the answer to a message
// that this user has sent before.
func TestDeletedSender(t *testing.T) {
	g := newGuarded(t, parley.Policy{})
	_, err := g.chat().Send(g.basic("deleted", ""), &parleyv1.SendRequest{To: "guest", Body: "x"})
	g.want(err, codes.Unauthenticated, "UNAUTHENTICATED")
}

// TestEachCallLogsIn: the gateway must not remember passwords. It would answer a right guess at
// once, while package auth delays it.
func TestEachCallLogsIn(t *testing.T) {
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	auth := auth.New(auth.Config{Cluster: fake})
	logins := 0
	g := &guarded{newWorld(t, Config{Service: auth.Anonymous, Login: func(ctx context.Context, c parley.Credentials) (parley.Service, parley.Identity, error) {
		logins++
		return auth.Login(ctx, c)
	}}), auth}
	g.admin(parley.CreateUser{Name: "ann", Password: annsPassword})
	for range 3 {
		if _, err := g.chat().ListUsers(g.basic("ann", annsPassword), &parleyv1.ListUsersRequest{}); err != nil {
			t.Fatal(err)
		}
	}
	if logins != 3 {
		t.Errorf("%d logins for 3 calls", logins)
	}
}

// TestLegacyHasNoLogins: helloworld.Chat serves only users without a password, and says what
// serves the others.
func TestLegacyHasNoLogins(t *testing.T) {
	g := newGuarded(t, parley.Policy{})
	c := g.legacy()
	says := func(ctx context.Context, line, want string) {
		t.Helper()
		out, err := c.TryCommand(ctx, &helloworld.Command{Command: line})
		if err != nil || !strings.HasPrefix(out.GetMessage(), want) {
			t.Errorf("%q: %v, %v, want %q", line, out, err, want)
		}
	}
	says(g.ctx, "connect guest", "Connection successful for user guest")
	says(g.ctx, "connect ann "+annsPassword, "Cannot connect as ann: "+noLogins)
	says(g.ctx, "connect ann", "Cannot connect as ann: "+noLogins)
	says(g.ctx, "delete ann", "Cannot delete ann: "+noLogins)
	says(g.basic("ann", annsPassword), "delete ann", "Cannot delete ann: "+noLogins)
	says(g.ctx, "create dan x", "Cannot create: say create NAME")
	says(g.ctx, "list", "ann\nbob\nguest")
	g.admin(parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired}.AsChange()})
	says(g.ctx, "create dan", "Cannot create dan: "+noLogins)
	says(g.ctx, "list", "Cannot list: "+noLogins)
}

// TestTypedAccounts goes through the calls about accounts.
func TestTypedAccounts(t *testing.T) {
	t.Parallel()
	g := newGuarded(t, parley.Policy{Auth: parley.AuthRequired})
	chat := g.chat()
	policy, err := chat.GetPolicy(g.ctx, &parleyv1.GetPolicyRequest{})
	if err != nil || !policy.GetPasswordRequired() || policy.GetInvitationRequired() {
		t.Errorf("%v, %v", policy, err)
	}
	_, err = chat.CreateUser(g.ctx, &parleyv1.CreateUserRequest{Name: "cy"})
	g.want(err, codes.FailedPrecondition, "PASSWORD_NEEDED")
	_, err = chat.CreateUser(g.ctx, &parleyv1.CreateUserRequest{Name: "cy", Password: "short"})
	g.want(err, codes.InvalidArgument, "BAD_PASSWORD")
	g.admin(parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired, Registration: parley.RegistrationInvite}.AsChange()})
	_, err = chat.CreateUser(g.ctx, &parleyv1.CreateUserRequest{Name: "cy", Password: "cy is cy"})
	g.want(err, codes.PermissionDenied, "INVITATION_NEEDED")
	code, hash := parley.NewInvite()
	g.admin(parley.AddInvite{Hash: hash})
	if _, err = chat.CreateUser(g.ctx, &parleyv1.CreateUserRequest{Name: "cy", Password: "cy is cy", InvitationCode: string(code)}); err != nil {
		t.Fatal(err)
	}
	cy := g.basic("cy", "cy is cy")
	issued, err := chat.IssueToken(cy, &parleyv1.IssueTokenRequest{User: "cy", Scope: parleyv1.Scope_SCOPE_READ_ONLY, Label: "screen", Expires: timestamppb.New(time.Now().Add(time.Hour))})
	if err != nil {
		t.Fatal(err)
	}
	byToken := g.with("Bearer " + issued.GetToken())
	if _, err := chat.Inbox(byToken, &parleyv1.InboxRequest{User: "cy"}); err != nil {
		t.Error(err)
	}
	_, err = chat.IssueToken(byToken, &parleyv1.IssueTokenRequest{User: "cy"})
	g.want(err, codes.PermissionDenied, "PERMISSION_DENIED")
	_, err = chat.IssueToken(cy, &parleyv1.IssueTokenRequest{User: "ann"})
	g.want(err, codes.PermissionDenied, "PERMISSION_DENIED")
	list, err := chat.ListTokens(cy, &parleyv1.ListTokensRequest{User: "cy"})
	if err != nil || len(list.GetTokens()) != 1 || list.GetTokens()[0].GetTokenId() != issued.GetTokenId() ||
		list.GetTokens()[0].GetScope() != parleyv1.Scope_SCOPE_READ_ONLY || list.GetTokens()[0].GetExpires() == nil {
		t.Errorf("%v, %v", list, err)
	}
	_, err = chat.RevokeToken(cy, &parleyv1.RevokeTokenRequest{User: "cy", TokenId: "0123456789abcdef"})
	g.want(err, codes.NotFound, "NO_SUCH_TOKEN")
	if _, err = chat.RevokeToken(cy, &parleyv1.RevokeTokenRequest{User: "cy", TokenId: issued.GetTokenId()}); err != nil {
		t.Error(err)
	}
	_, err = chat.Inbox(byToken, &parleyv1.InboxRequest{User: "cy"})
	g.want(err, codes.Unauthenticated, "UNAUTHENTICATED")
	_, err = chat.SetPassword(cy, &parleyv1.SetPasswordRequest{User: "cy", CurrentPassword: "wrong", NewPassword: "cy is not cy"})
	g.want(err, codes.Unauthenticated, "UNAUTHENTICATED")
	if _, err = chat.SetPassword(cy, &parleyv1.SetPasswordRequest{User: "cy", CurrentPassword: "cy is cy", NewPassword: "cy is not cy"}); err != nil {
		t.Error(err)
	}
	if _, err := chat.ListUsers(g.basic("cy", "cy is not cy"), &parleyv1.ListUsersRequest{}); err != nil {
		t.Error(err)
	}
}

// busy is a service that accepts no command for now.
type busy struct {
	parley.Service
	started chan struct{}
}

func (b busy) Start(_ context.Context, _ parley.Request, done func(parley.Result, error)) {
	select {
	case b.started <- struct{}{}:
	default:
	}
	done(parley.Result{}, parley.Errorf(parley.CodeOverloaded, "too much from this address"))
}

// TestAnonymousClientsDoNotWaitForOthers: while the commands of an overloading client are retried,
// those from other addresses are not delayed.
func TestAnonymousClientsDoNotWaitForOthers(t *testing.T) {
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	started := make(chan struct{}, 1)
	budget := transport.Budget{Commands: fair.NewSemaphore(1, "commands")}
	w := newWorld(t, Config{Service: budget.Service(func(address string) parley.Service {
		if address == "127.0.0.2" {
			return busy{fake, started}
		}
		return fake
	})})
	from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	stranger := parleyv1.NewChatServiceClient(w.dial(grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		return from.DialContext(ctx, "tcp", addr)
	})))
	ctx, cancel := context.WithCancel(w.ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { _, _ = stranger.CreateUser(ctx, &parleyv1.CreateUserRequest{Name: "ann"}) })
	<-started
	if _, err := w.chat().CreateUser(w.ctx, &parleyv1.CreateUserRequest{Name: "ann"}); err != nil {
		t.Error(err)
	}
}
