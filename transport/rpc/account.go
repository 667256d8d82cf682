package rpc

import (
	"context"
	"math"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

func (c *chat) SetPassword(ctx context.Context, in *parleyv1.SetPasswordRequest) (*parleyv1.SetPasswordResponse, error) {
	cmd := parley.SetPassword{
		User: in.GetUser(), Current: parley.Secret(in.GetCurrentPassword()), New: parley.Secret(in.GetNewPassword()),
	}
	if _, err := c.g.do(ctx, cmd, nil); err != nil {
		return nil, err
	}
	return &parleyv1.SetPasswordResponse{}, nil
}

// IssueToken generates the token on this node and replicates only its hash. The gateway's retries
// store the same hash.
func (c *chat) IssueToken(ctx context.Context, in *parleyv1.IssueTokenRequest) (*parleyv1.IssueTokenResponse, error) {
	t := parley.Token{Label: in.GetLabel(), Room: in.GetRoom(), Urgent: in.GetUrgent()}
	switch in.GetScope() {
	case parleyv1.Scope_SCOPE_UNSPECIFIED, parleyv1.Scope_SCOPE_FULL:
		t.Scope = parley.ScopeFull
	case parleyv1.Scope_SCOPE_SEND_ONLY:
		t.Scope = parley.ScopeSend
	case parleyv1.Scope_SCOPE_READ_ONLY:
		t.Scope = parley.ScopeRead
	default:
		return nil, refuseEnum("scope", in.GetScope())
	}
	if in.GetExpires() != nil {
		t.Expires = in.GetExpires().AsTime()
		seconds := t.Expires.Unix()
		if in.GetExpires().CheckValid() != nil || seconds <= 0 || seconds >= math.MaxInt64/int64(time.Second) {
			return nil, newStatus(parley.CodeBadRequest, "expires must be after 1970 and before 2262")
		}
	}
	text := t.Issue(in.GetUser())
	if _, err := c.g.do(ctx, parley.AddToken{User: in.GetUser(), Token: t}, nil); err != nil {
		return nil, err
	}
	return &parleyv1.IssueTokenResponse{Token: string(text), TokenId: t.Hash.ID().String()}, nil
}

func (c *chat) ListTokens(ctx context.Context, in *parleyv1.ListTokensRequest) (*parleyv1.ListTokensResponse, error) {
	r, err := c.g.get(ctx, parley.Tokens{User: in.GetUser(), Room: in.GetRoom()})
	if err != nil {
		return nil, err
	}
	out := &parleyv1.ListTokensResponse{}
	for _, t := range r.Tokens {
		listed := &parleyv1.Token{
			TokenId: t.Hash.ID().String(), Label: t.Label, Room: t.Room, Scope: toScope(t.Scope), Creator: t.Creator,
			Urgent: t.Urgent,
		}
		if !t.Expires.IsZero() {
			listed.Expires = timestamppb.New(t.Expires)
		}
		out.Tokens = append(out.Tokens, listed)
	}
	return out, nil
}

func toScope(s parley.Scope) parleyv1.Scope {
	switch s {
	case parley.ScopeFull:
		return parleyv1.Scope_SCOPE_FULL
	case parley.ScopeSend:
		return parleyv1.Scope_SCOPE_SEND_ONLY
	case parley.ScopeRead:
		return parleyv1.Scope_SCOPE_READ_ONLY
	}
	return parleyv1.Scope_SCOPE_UNSPECIFIED
}

func (c *chat) RevokeToken(ctx context.Context, in *parleyv1.RevokeTokenRequest) (*parleyv1.RevokeTokenResponse, error) {
	cmd := parley.RevokeToken{User: in.GetUser(), Room: in.GetRoom()}
	if in.GetTokenId() != "" {
		var err error
		if cmd.ID, err = parley.ParseTokenID(in.GetTokenId()); err != nil {
			return nil, failure(ctx, err)
		}
	}
	r, err := c.g.do(ctx, cmd, nil)
	return &parleyv1.RevokeTokenResponse{Warning: r.Warning}, err
}

func (c *chat) AdoptWebhook(ctx context.Context, in *parleyv1.AdoptWebhookRequest) (*parleyv1.AdoptWebhookResponse, error) {
	id, err := parley.ParseTokenID(in.GetTokenId())
	if err != nil {
		return nil, failure(ctx, err)
	}
	r, err := c.g.do(ctx, parley.AdoptWebhook{Room: in.GetRoom(), ID: id}, in.GetOnce())
	return &parleyv1.AdoptWebhookResponse{Warning: r.Warning}, err
}

// GetTicket repeats the login that the interceptor has made, because only a login returns a ticket.
func (c *chat) GetTicket(ctx context.Context, _ *parleyv1.GetTicketRequest) (*parleyv1.GetTicketResponse, error) {
	who, found, err := CredentialsOf(ctx)
	if err != nil {
		return nil, err
	}
	var id parley.Identity
	if found {
		who.Address = SourceOf(ctx).QuotaKey()
		if _, id, err = c.g.cfg.Login(ctx, who); err != nil {
			return nil, failure(ctx, err)
		}
	}
	if id.Ticket == "" && who.Password != "" {
		return nil, newStatus(parley.CodeNoQuorum, "this node can make no ticket until it has heard from a majority")
	}
	if id.Ticket == "" {
		return nil, StatusOf(parley.Errorf(parley.CodeUnauthenticated, "a ticket needs a login with the password").
			WithReason(parley.ReasonPasswordLoginRequired))
	}
	return &parleyv1.GetTicketResponse{Ticket: string(id.Ticket)}, nil
}

func (c *chat) GetPolicy(ctx context.Context, _ *parleyv1.GetPolicyRequest) (*parleyv1.GetPolicyResponse, error) {
	r, err := c.g.get(ctx, parley.GetPolicy{})
	if err != nil {
		return nil, err
	}
	return &parleyv1.GetPolicyResponse{
		PasswordRequired:   r.Policy.Auth == parley.AuthRequired,
		InvitationRequired: r.Policy.Registration == parley.RegistrationInvite,
		MaxFileBytes:       uint32(max(0, min(r.Policy.FileSize, r.Policy.FilesPerUser, r.Policy.Files))),
		MaxBodyBytes:       uint32(r.MaxBody),
		BrowserPush:        r.Policy.PushHosts.HasBrowsers(),
		SsoLogin:           r.SSOLogin,
	}, nil
}

func (c *chat) SetProfile(ctx context.Context, in *parleyv1.SetProfileRequest) (*parleyv1.SetProfileResponse, error) {
	if in.Value == nil {
		return nil, newStatus(parley.CodeBadRequest, `the field "value" is missing: give the new value, or "" to delete the item`)
	}
	r, err := c.g.do(ctx, parley.SetProfile{User: in.GetUser(), Item: in.GetKey(), Value: in.GetValue()}, in.GetOnce())
	return &parleyv1.SetProfileResponse{Warning: r.Warning}, err
}

func (c *chat) GetProfile(ctx context.Context, in *parleyv1.GetProfileRequest) (*parleyv1.GetProfileResponse, error) {
	r, err := c.g.get(ctx, parley.GetProfile{User: in.GetUser()})
	if err != nil {
		return nil, err
	}
	out := &parleyv1.GetProfileResponse{
		Items: r.Profile.Items, PushKey: r.Profile.PushKey, Administrator: r.Profile.Administrator,
		SsoLinked: r.Profile.SSOLinked, NoPassword: r.Profile.NoPassword,
	}
	for _, d := range r.Profile.Devices {
		device := &parleyv1.Device{Id: d.ID, Label: d.Label, Service: d.Service, Host: d.Host, Problem: d.Problem}
		if !d.FailingSince.IsZero() {
			device.FailingSince = timestamppb.New(d.FailingSince)
		}
		if d.Token != 0 {
			device.TokenId = d.Token.String()
		}
		out.Devices = append(out.Devices, device)
	}
	return out, nil
}

func (c *chat) TestDevice(ctx context.Context, in *parleyv1.TestDeviceRequest) (*parleyv1.TestDeviceResponse, error) {
	r, err := c.g.get(ctx, parley.TestDevice{User: in.GetUser(), ID: in.GetDeviceId()})
	if err != nil {
		return nil, err
	}
	return &parleyv1.TestDeviceResponse{Accepted: r.Test.Accepted, Status: r.Test.Status}, nil
}

func (c *chat) ConfirmByLink(ctx context.Context, in *parleyv1.ConfirmByLinkRequest) (*parleyv1.ConfirmByLinkResponse, error) {
	_, err := c.g.do(ctx, parley.ConfirmByLink{Secret: parley.Secret(in.GetSecret())}, nil)
	return &parleyv1.ConfirmByLinkResponse{}, err
}
