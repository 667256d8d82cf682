package rpc

import (
	"context"
	"time"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
	"github.com/parley-chat/parley/transport"
)

// CompanyLogins runs the steps of company login for the client at an address. They are no commands or
// queries, because they must not hold a slot of those while the provider is silent. Refusals are errors.
type CompanyLogins interface {
	Begin(ctx context.Context, address, redirectURI string) (parley.CompanyAttempt, error)
	Finish(ctx context.Context, address string, cb parley.CompanyCallback) (parley.CompanyProof, error)
	LogIn(ctx context.Context, address string, proof parley.Secret, newUser string) (parley.CompanyTicket, error)
}

// providerCallTime is the least time that a call without a deadline gets if it asks the provider. It is longer
// than the node waits for the provider, so that the client learns who has not answered.
const providerCallTime = 9 * time.Second

func asksProvider(method string) bool {
	return method == parleyv1.ChatService_BeginCompanyLogin_FullMethodName || method == parleyv1.ChatService_FinishCompanyLogin_FullMethodName
}

// requireCompanyLogin makes this node catch up with the leader, and returns an error unless company login is
// on. So a code is not used up at a node that could not log its owner in.
func (g *Gateway) requireCompanyLogin(ctx context.Context) error {
	r, err := g.get(parley.WithoutStale(ctx), parley.GetPolicy{})
	call := callOf(ctx)
	call.release(&call.response) // the answers are small, and must not hold the budget while the provider is silent
	if err == nil && (r.CompanyLogin == "" || g.cfg.CompanyLogins == nil) {
		return StatusOf(parley.CompanyLoginOff.Err())
	}
	return err
}

func (c *chat) BeginCompanyLogin(ctx context.Context, in *parleyv1.BeginCompanyLoginRequest) (*parleyv1.BeginCompanyLoginResponse, error) {
	if err := c.g.requireCompanyLogin(ctx); err != nil {
		return nil, err
	}
	attempt, err := c.g.cfg.CompanyLogins.Begin(ctx, SourceOf(ctx).QuotaKey(), in.GetRedirectUri())
	if err != nil {
		return nil, failure(ctx, err)
	}
	return &parleyv1.BeginCompanyLoginResponse{
		Url: attempt.URL, State: attempt.State, Verifier: string(attempt.Verifier), RedirectUris: attempt.RedirectURIs,
	}, nil
}

func (c *chat) FinishCompanyLogin(ctx context.Context, in *parleyv1.FinishCompanyLoginRequest) (*parleyv1.FinishCompanyLoginResponse, error) {
	if err := c.g.requireCompanyLogin(ctx); err != nil {
		return nil, err
	}
	proof, err := c.g.cfg.CompanyLogins.Finish(ctx, SourceOf(ctx).QuotaKey(), parley.CompanyCallback{
		RedirectURI: in.GetRedirectUri(), Verifier: parley.Secret(in.GetVerifier()),
		State: in.GetState(), Code: parley.Secret(in.GetCode()),
	})
	if err != nil {
		return nil, failure(ctx, err)
	}
	return &parleyv1.FinishCompanyLoginResponse{
		Proof: string(proof.Text), Address: proof.Address, User: proof.User, SuggestedName: proof.SuggestedName,
	}, nil
}

func (c *chat) CompanyLogin(ctx context.Context, in *parleyv1.CompanyLoginRequest) (*parleyv1.CompanyLoginResponse, error) {
	if err := c.g.requireCompanyLogin(ctx); err != nil {
		return nil, err
	}
	callOf(ctx).command = true
	var t parley.CompanyTicket
	err := transport.Retry(ctx, func() (err error) {
		t, err = c.g.cfg.CompanyLogins.LogIn(parley.WithoutStale(ctx), SourceOf(ctx).QuotaKey(), parley.Secret(in.GetProof()), in.GetNewUser())
		return err
	})
	if err != nil {
		return nil, failure(ctx, err)
	}
	return &parleyv1.CompanyLoginResponse{User: t.User, Ticket: string(t.Ticket), HasPassword: t.HasPassword}, nil
}

func (c *chat) LinkCompanyLogin(ctx context.Context, in *parleyv1.LinkCompanyLoginRequest) (*parleyv1.LinkCompanyLoginResponse, error) {
	if err := c.g.requireCompanyLogin(ctx); err != nil {
		return nil, err
	}
	_, err := c.g.do(ctx, parley.LinkCompanyLogin{User: in.GetUser(), Proof: parley.Secret(in.GetProof())}, nil)
	return &parleyv1.LinkCompanyLoginResponse{}, err
}
