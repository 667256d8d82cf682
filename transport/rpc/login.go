package rpc

import (
	"context"
	"encoding/base64"
	"strings"
	"sync"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/evict"
	"github.com/parley-chat/parley/transport"
)

// caller is the identity behind calls: one login, or all anonymous clients at one address.
type caller struct {
	user     string // who has logged in; "" for anonymous clients
	svc      parley.Service
	sessions sessions // for commands without a Once
}

// SourceOf returns the address that a call comes from. Behind a trusted proxy, that is the one in
// X-Forwarded-For.
func SourceOf(ctx context.Context) transport.Source {
	client, ok := peer.FromContext(ctx)
	if !ok {
		return transport.Source{}
	}
	return transport.SourceOf(client.Addr).OfRequest(metadata.ValueFromIncomingContext(ctx, "x-forwarded-for"))
}

// callers is a cache of callers, so that successive calls reuse their sessions.
type callers struct {
	g *Gateway

	mu  sync.Mutex
	all map[any]*caller // keyed by the Service of a login, or by the address of anonymous clients
}

// maxCallers is the capacity of the cache of callers.
const maxCallers = 1024

// login checks credentials and returns their caller. Clients send credentials with each call; Login
// returns the same Service as long as they are valid, so the Service can be the cache key.
func (c *callers) login(ctx context.Context, who parley.Credentials) (*caller, error) {
	if c.g.cfg.Login == nil {
		return nil, newStatus(parley.CodeUnsupported, "this node has no logins")
	}
	who.Address = SourceOf(ctx).QuotaKey()
	svc, id, err := c.g.cfg.Login(ctx, who)
	switch {
	case parley.CodeOf(err) == parley.CodeNoSuchUser: // as a class, it would look like the result of a retried command
		unknown := parley.Errorf(parley.CodeUnauthenticated, "%s", detail(err))
		return nil, StatusOf(unknown.WithReason(parley.ReasonWrongCredentials))
	case err != nil:
		return nil, failure(ctx, err)
	case who.Password == "" && who.Token == "": // a name alone proves nothing
		return c.anonymous(ctx), nil
	}
	return c.loggedIn(svc, id), nil
}

// loggedIn returns the caller for the results of a login.
func (c *callers) loggedIn(svc parley.Service, id parley.Identity) *caller {
	return c.get(svc, id.User, func() parley.Service { return svc }, 1)
}

// anonymous returns the caller for a client without a login. Each address has its own sessions, so
// that one client's commands cannot delay those of the others.
func (c *callers) anonymous(ctx context.Context) *caller {
	address := SourceOf(ctx).QuotaKey()
	return c.get(address, "", func() parley.Service { return c.g.cfg.Service(address) }, anonymousSessions)
}

// get returns the cached caller for key, or creates one with n sessions.
func (c *callers) get(key any, user string, service func() parley.Service, n int) *caller {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.all[key]; known != nil {
		return known
	}
	c.all = evict.Random(c.all, maxCallers)
	svc := service()
	c.all[key] = &caller{user, svc, newSessions(svc, n)}
	return c.all[key]
}

// identify authenticates a call and sets its caller. Calls of helloworld.Chat are always anonymous.
func (g *Gateway) identify(ctx context.Context, c *call) error {
	who, found, err := CredentialsOf(ctx)
	if !found || strings.HasPrefix(c.method, legacyPrefix) {
		c.caller = g.callers.anonymous(ctx)
		return nil
	}
	if err == nil {
		c.caller, err = g.callers.login(ctx, who)
	}
	return err
}

// CredentialsOf parses the authorization in a call's metadata, and reports whether there is one. The
// error is a gRPC status.
func CredentialsOf(ctx context.Context) (who parley.Credentials, found bool, err error) {
	md, _ := metadata.FromIncomingContext(ctx)
	values := md.Get("authorization")
	if len(values) == 0 {
		return who, false, nil
	}
	bad := StatusOf(&parley.Error{
		Code:   parley.CodeUnauthenticated,
		Reason: parley.ReasonMalformedCredentials,
		Detail: "authorization must be 'Bearer <token>' or 'Basic <base64 of user:password>'",
	})
	kind, value, ok := strings.Cut(values[0], " ")
	switch {
	case !ok || len(values) > 1:
		return who, true, bad
	case strings.EqualFold(kind, "Bearer"):
		who.Token = parley.Secret(value)
		return who, true, nil
	case strings.EqualFold(kind, "Basic"):
		b, err := base64.StdEncoding.DecodeString(value)
		user, password, ok := strings.Cut(string(b), ":")
		if err != nil || !ok {
			return who, true, bad
		}
		return transport.Credentials(user, password), true, nil
	}
	return who, true, bad
}
