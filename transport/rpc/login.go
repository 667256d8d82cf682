package rpc

import (
	"context"
	"encoding/base64"
	"strings"
	"sync"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/transport"
)

// caller is a user who has logged in, or all clients without a login at one address.
type caller struct {
	svc      parley.Service
	sessions sessions // for commands that the client has not numbered
}

// SourceOf returns who makes a call.
func SourceOf(ctx context.Context) transport.Source {
	client, ok := peer.FromContext(ctx)
	if !ok {
		return transport.Source{}
	}
	return transport.SourceOf(client.Addr).OfRequest(metadata.ValueFromIncomingContext(ctx, "x-forwarded-for"))
}

// callers remembers the sessions of clients.
type callers struct {
	g *Gateway

	mu  sync.Mutex
	all map[any]*caller // by the service of the login, or by the address
}

// maxCallers limits callers.all.
const maxCallers = 1024

// login returns the caller for credentials. A client sends them with each call, so Login
// returns the same service as long as they are valid.
func (c *callers) login(ctx context.Context, who parley.Credentials) (*caller, error) {
	if c.g.cfg.Login == nil {
		return nil, newStatus(parley.CodeUnsupported, "this node has no logins")
	}
	who.Address = SourceOf(ctx).QuotaKey()
	svc, _, err := c.g.cfg.Login(ctx, who)
	switch {
	case parley.CodeOf(err) == parley.CodeNoSuchUser: // it would look like the answer to a retried command
		return nil, newStatus(parley.CodeUnauthenticated, detail(err))
	case err != nil:
		return nil, failure(ctx, err)
	case who.Password == "" && who.Token == "": // a user without a password, who is anybody
		return c.anonymous(ctx), nil
	}
	return c.get(svc, func() parley.Service { return svc }, 1), nil
}

// anonymous returns the caller for a client without a login. Those at other addresses have other
// sessions, because commands of a session wait for each other.
func (c *callers) anonymous(ctx context.Context) *caller {
	address := SourceOf(ctx).QuotaKey()
	return c.get(address, func() parley.Service { return c.g.cfg.Service(address) }, anonymousSessions)
}

// get returns the caller with a key. A new one gets n sessions.
func (c *callers) get(key any, service func() parley.Service, n int) *caller {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.all[key]; known != nil {
		return known
	}
	for k := range c.all { // in no order
		if len(c.all) < maxCallers {
			break
		}
		delete(c.all, k)
	}
	svc := service()
	c.all[key] = &caller{svc, newSessions(svc, n)}
	return c.all[key]
}

// identify sets the caller of a call. The service of the exercise has no logins.
func (g *Gateway) identify(ctx context.Context, c *call) error {
	who, there, err := CredentialsOf(ctx)
	if !there || strings.HasPrefix(c.method, legacyPrefix) {
		c.caller = g.callers.anonymous(ctx)
		return nil
	}
	if err == nil {
		c.caller, err = g.callers.login(ctx, who)
	}
	return err
}

// CredentialsOf returns the credentials in a call's metadata, if there are any.
func CredentialsOf(ctx context.Context) (who parley.Credentials, there bool, err error) {
	md, _ := metadata.FromIncomingContext(ctx)
	values := md.Get("authorization")
	if len(values) == 0 {
		return who, false, nil
	}
	bad := newStatus(parley.CodeUnauthenticated, "authorization must be 'Bearer <token>' or 'Basic <base64 of user:password>'")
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
		who.User, who.Password = user, parley.Secret(password)
		return who, true, nil
	}
	return who, true, bad
}
