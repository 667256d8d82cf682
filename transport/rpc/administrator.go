package rpc

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

// CreateInvitation generates the code on this node and replicates only its hash, as IssueToken does.
func (c *chat) CreateInvitation(ctx context.Context, in *parleyv1.CreateInvitationRequest) (*parleyv1.CreateInvitationResponse, error) {
	code, hash := parley.NewInvite()
	lifetime := cmp.Or(time.Duration(in.GetLifetimeSeconds())*time.Second, parley.DefaultInviteLifetime)
	r, err := c.g.do(ctx, parley.AddInvite{Hash: hash, Uses: in.GetUses(), Lifetime: lifetime}, nil)
	if err != nil {
		return nil, err
	}
	return &parleyv1.CreateInvitationResponse{
		Code: string(code), InvitationId: hash.ID().String(), Expires: optionalTime(r.Expires),
	}, nil
}

func (c *chat) ListInvitations(ctx context.Context, in *parleyv1.ListInvitationsRequest) (*parleyv1.ListInvitationsResponse, error) {
	var q parley.Invites
	if in.GetPageToken() != "" {
		var err error
		if q.After, err = parley.ParseTokenID(in.GetPageToken()); err != nil {
			return nil, failure(ctx, err)
		}
	}
	r, err := c.g.get(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &parleyv1.ListInvitationsResponse{}
	for _, i := range r.Invites {
		out.Invitations = append(out.Invitations, &parleyv1.Invitation{
			InvitationId: i.ID.String(), Uses: i.Uses, Expires: optionalTime(i.Expires), Creator: i.Creator, Administrator: i.Administrator,
		})
		if r.More {
			out.NextPageToken = i.ID.String()
		}
	}
	return out, nil
}

func (c *chat) RevokeInvitation(ctx context.Context, in *parleyv1.RevokeInvitationRequest) (*parleyv1.RevokeInvitationResponse, error) {
	id, err := parley.ParseTokenID(in.GetInvitationId())
	if err != nil {
		return nil, failure(ctx, err)
	}
	_, err = c.g.do(ctx, parley.RevokeInvite{ID: id}, in.GetOnce())
	return &parleyv1.RevokeInvitationResponse{}, err
}

func (c *chat) ListAccounts(ctx context.Context, in *parleyv1.ListAccountsRequest) (*parleyv1.ListAccountsResponse, error) {
	after, err := parseToken(in.GetPageToken())
	if err != nil {
		return nil, newStatus(parley.CodeBadRequest, err.Error())
	}
	r, err := c.g.get(ctx, parley.Accounts{Pattern: in.GetPattern(), After: after})
	if err != nil {
		return nil, err
	}
	out := &parleyv1.ListAccountsResponse{}
	for _, a := range r.Accounts {
		out.Accounts = append(out.Accounts, &parleyv1.Account{
			Name: a.Name, Administrator: a.Administrator, Disabled: a.Disabled, HasPassword: a.HasPassword,
			Devices: uint32(a.Devices), HasWorkingDevice: a.HasWorkingDevice, ResetExpires: optionalTime(a.ResetExpires),
			SsoLinked: a.SSOLinked, SsoAddress: a.SSOAddress,
		})
	}
	if r.More && len(r.Accounts) > 0 {
		out.NextPageToken = pageToken(r.Accounts[len(r.Accounts)-1].Name)
	}
	return out, nil
}

func (c *chat) SetDisabled(ctx context.Context, in *parleyv1.SetDisabledRequest) (*parleyv1.SetDisabledResponse, error) {
	if in.Disabled == nil {
		return nil, newStatus(parley.CodeBadRequest, `the field "disabled" is missing: give true to disable the user, or false to enable the user`)
	}
	r, err := c.g.do(ctx, parley.SetDisabled{User: in.GetUser(), Disabled: in.GetDisabled()}, in.GetOnce())
	return &parleyv1.SetDisabledResponse{Warning: r.Warning}, err
}

func (c *chat) EnableBrowserPush(ctx context.Context, _ *parleyv1.EnableBrowserPushRequest) (*parleyv1.EnableBrowserPushResponse, error) {
	_, err := c.g.do(ctx, parley.EnableBrowserPush{}, nil)
	return &parleyv1.EnableBrowserPushResponse{}, err
}

func (c *chat) AllowPushHost(ctx context.Context, in *parleyv1.AllowPushHostRequest) (*parleyv1.AllowPushHostResponse, error) {
	_, err := c.g.do(ctx, parley.AllowPushHost{Host: in.GetHost()}, nil)
	return &parleyv1.AllowPushHostResponse{}, err
}

func (c *chat) CreateResetLink(ctx context.Context, in *parleyv1.CreateResetLinkRequest) (*parleyv1.CreateResetLinkResponse, error) {
	code, hash := parley.NewReset()
	lifetime := cmp.Or(time.Duration(in.GetLifetimeSeconds())*time.Second, parley.DefaultResetLifetime)
	r, err := c.g.do(ctx, parley.AddReset{User: in.GetUser(), Hash: hash, Lifetime: lifetime}, nil)
	if err != nil {
		return nil, err
	}
	return &parleyv1.CreateResetLinkResponse{Code: string(code), Expires: optionalTime(r.Expires)}, nil
}

func (c *chat) ResetPassword(ctx context.Context, in *parleyv1.ResetPasswordRequest) (*parleyv1.ResetPasswordResponse, error) {
	cmd := parley.ResetPassword{User: in.GetUser(), Code: parley.Secret(in.GetCode()), New: parley.Secret(in.GetNewPassword())}
	_, err := c.g.do(ctx, cmd, in.GetOnce())
	return &parleyv1.ResetPasswordResponse{}, err
}

// optionalTime converts a time, and returns nil for the zero time.
func optionalTime(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}
