package server

import (
	"context"
	"net/url"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

// parseLifetime parses the lifetime of an invitation or reset link. It returns fallback for "".
func parseLifetime(expires string, fallback time.Duration) (time.Duration, error) {
	if expires == "" {
		return fallback, nil
	}
	d, ok := ParseDuration(expires)
	if !ok {
		return 0, parley.Errorf(parley.CodeBadRequest, "expires: %.20q is no duration: use one such as 7d or 12h", expires).
			WithReason(parley.ReasonBadLinkLimits)
	}
	return d, nil
}

func (v *server) addInvite(ctx context.Context, req adminapi.InviteRequest) (adminapi.Invite, error) {
	if req.Uses == 0 && !req.Admin {
		return adminapi.Invite{}, parley.Errorf(parley.CodeBadRequest, "uses: must be at least 1")
	}
	lifetime, err := parseLifetime(req.Expires, parley.DefaultInviteLifetime)
	if err != nil {
		return adminapi.Invite{}, err
	}
	code, hash := parley.NewInvite()
	add := parley.AddInvite{Hash: hash, Uses: max(req.Uses, 1), Lifetime: lifetime, Administrator: req.Admin}
	r, err := v.do(ctx, add)
	return adminapi.Invite{
		ID: hash.ID().String(), Uses: add.Uses, Expires: r.Expires, Admin: req.Admin,
		Code: string(code), Link: v.webClientURL() + "/#invite=" + string(code),
	}, err
}

func (v *server) listInvites(ctx context.Context, _ adminapi.None) (adminapi.Invites, error) {
	list := []adminapi.Invite{}
	for q := (parley.Invites{}); ; {
		r, err := v.ask(ctx, q)
		if err != nil {
			return adminapi.Invites{}, err
		}
		for _, i := range r.Invites {
			q.After = i.ID
			list = append(list, adminapi.Invite{
				ID: i.ID.String(), Uses: i.Uses, Expires: i.Expires, Admin: i.Administrator, Creator: i.Creator,
			})
		}
		if !r.More {
			return adminapi.Invites{Invites: list}, nil
		}
	}
}

func (v *server) addReset(ctx context.Context, req adminapi.ResetRequest) (adminapi.Reset, error) {
	lifetime, err := parseLifetime(req.Expires, parley.DefaultResetLifetime)
	if err != nil {
		return adminapi.Reset{}, err
	}
	webhooks, err := v.tokens(ctx, req.User, true)
	if err != nil {
		return adminapi.Reset{}, err
	}
	code, hash := parley.NewReset()
	r, err := v.do(ctx, parley.AddReset{User: req.User, Hash: hash, Lifetime: lifetime})
	link := v.webClientURL() + "/#reset=" + string(code) + "&user=" + url.QueryEscape(req.User)
	return adminapi.Reset{User: req.User, Expires: r.Expires, Link: link, Webhooks: webhooks}, err
}

func (v *server) revokeInvite(ctx context.Context, req adminapi.InviteID) (adminapi.Revoked, error) {
	id, err := parley.ParseTokenID(req.ID)
	if err != nil {
		return adminapi.Revoked{}, err
	}
	_, err = v.do(ctx, parley.RevokeInvite{ID: id})
	return adminapi.Revoked{Revoked: req.ID}, err
}
