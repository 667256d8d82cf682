package rpc

import (
	"context"
	"time"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/transport"
)

// SSOLogins runs the steps of an SSO login for the client at an address. They are no commands or
// queries, because they must not hold a slot of those while the provider is silent. Refusals are errors.
type SSOLogins interface {
	Begin(ctx context.Context, address, redirectURI string) (parley.SSOAttempt, error)
	Finish(ctx context.Context, address string, cb parley.SSOCallback) (parley.SSOProof, error)
	LogIn(ctx context.Context, address string, proof parley.Secret, newUser string) (parley.SSOTicket, error)
}

// providerCallTime is the least time that a call without a deadline gets if it asks the provider. It is longer
// than the node waits for the provider, so that the client learns who has not answered.
const providerCallTime = 9 * time.Second

func asksProvider(method string) bool {
	return method == parleyv1.ChatService_BeginSSOLogin_FullMethodName || method == parleyv1.ChatService_FinishSSOLogin_FullMethodName
}

// requireSSOLogin makes this node catch up with the leader, and returns an error unless single sign-on is
// on. So a code is not used up at a node that could not log its owner in.
func (g *Gateway) requireSSOLogin(ctx context.Context) error {
	r, err := g.get(parley.WithoutStale(ctx), parley.GetPolicy{})
	call := callOf(ctx)
	call.release(&call.response) // the answers are small, and must not hold the budget while the provider is silent
	if err == nil && (r.SSOLogin == "" || g.cfg.SSOLogins == nil) {
		return StatusOf(parley.SSOOff.Err())
	}
	return err
}

func (c *chat) BeginSSOLogin(ctx context.Context, in *parleyv1.BeginSSOLoginRequest) (*parleyv1.BeginSSOLoginResponse, error) {
	if err := c.g.requireSSOLogin(ctx); err != nil {
		return nil, err
	}
	attempt, err := c.g.cfg.SSOLogins.Begin(ctx, SourceOf(ctx).QuotaKey(), in.GetRedirectUri())
	if err != nil {
		return nil, failure(ctx, err)
	}
	return &parleyv1.BeginSSOLoginResponse{
		Url: attempt.URL, State: attempt.State, Verifier: string(attempt.Verifier), RedirectUris: attempt.RedirectURIs,
	}, nil
}

func (c *chat) FinishSSOLogin(ctx context.Context, in *parleyv1.FinishSSOLoginRequest) (*parleyv1.FinishSSOLoginResponse, error) {
	if err := c.g.requireSSOLogin(ctx); err != nil {
		return nil, err
	}
	proof, err := c.g.cfg.SSOLogins.Finish(ctx, SourceOf(ctx).QuotaKey(), parley.SSOCallback{
		RedirectURI: in.GetRedirectUri(), Verifier: parley.Secret(in.GetVerifier()),
		State: in.GetState(), Code: parley.Secret(in.GetCode()),
	})
	if err != nil {
		return nil, failure(ctx, err)
	}
	return &parleyv1.FinishSSOLoginResponse{
		Proof: string(proof.Text), Address: proof.Address, User: proof.User, SuggestedName: proof.SuggestedName,
	}, nil
}

func (c *chat) SSOLogin(ctx context.Context, in *parleyv1.SSOLoginRequest) (*parleyv1.SSOLoginResponse, error) {
	if err := c.g.requireSSOLogin(ctx); err != nil {
		return nil, err
	}
	callOf(ctx).command = true
	var t parley.SSOTicket
	err := transport.Retry(ctx, func() (err error) {
		t, err = c.g.cfg.SSOLogins.LogIn(parley.WithoutStale(ctx), SourceOf(ctx).QuotaKey(), parley.Secret(in.GetProof()), in.GetNewUser())
		return err
	})
	if err != nil {
		return nil, failure(ctx, err)
	}
	return &parleyv1.SSOLoginResponse{User: t.User, Ticket: string(t.Ticket), HasPassword: t.HasPassword}, nil
}

func (c *chat) LinkSSOIdentity(ctx context.Context, in *parleyv1.LinkSSOIdentityRequest) (*parleyv1.LinkSSOIdentityResponse, error) {
	if err := c.g.requireSSOLogin(ctx); err != nil {
		return nil, err
	}
	_, err := c.g.do(ctx, parley.LinkSSOIdentity{User: in.GetUser(), Proof: parley.Secret(in.GetProof())}, nil)
	return &parleyv1.LinkSSOIdentityResponse{}, err
}
