package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/internal/name"
)

func (v *server) listTokens(ctx context.Context, req adminapi.UserName) (adminapi.Tokens, error) {
	tokens, err := v.tokens(ctx, req.User, false)
	return adminapi.Tokens{User: req.User, Tokens: tokens}, hintAtRoom(err, req.User)
}

func (v *server) revokeToken(ctx context.Context, req adminapi.RevokeTokenRequest) (adminapi.Revoked, error) {
	id, err := parley.ParseTokenID(req.ID)
	if err != nil {
		return adminapi.Revoked{}, err
	}
	revoke := parley.RevokeToken{User: req.User, ID: id}
	if name.IsRoom(req.User) {
		revoke = parley.RevokeToken{Room: req.User, ID: id}
	}
	_, err = v.do(ctx, revoke)
	return adminapi.Revoked{Revoked: req.ID}, hintAtRoom(err, req.User)
}

// tokens returns a user's tokens, or only the webhooks among them.
func (v *server) tokens(ctx context.Context, user string, onlyWebhooks bool) ([]adminapi.Token, error) {
	r, err := v.ask(ctx, parley.Tokens{User: user})
	if onlyWebhooks {
		r.Tokens = slices.DeleteFunc(r.Tokens, func(t parley.Token) bool { return !t.IsWebhook() })
	}
	return adminapi.DescribeTokens(r.Tokens), err
}

// hintAtRoom adds to the error about an unknown user where the webhooks of a deleted one are.
func hintAtRoom(err error, user string) error {
	if parley.CodeOf(err) != parley.CodeNoSuchUser || name.IsRoom(user) {
		return err
	}
	return fmt.Errorf("%w; for the webhooks of a deleted user, give their room instead", err)
}

// revokeSince lists what a [parley.RevokeSince] ends, and runs it if req.Yes is set.
func (v *server) revokeSince(ctx context.Context, req adminapi.RevokeSinceRequest) (adminapi.Revocation, error) {
	r := adminapi.Revocation{Since: req.Since, Revoked: req.Yes}
	err := v.catchUp(ctx)
	if err != nil {
		return r, err
	}
	if now := v.node.Now(); req.Since.IsZero() || req.Since.After(now) {
		return r, parley.Errorf(parley.CodeBadRequest, "since: name a time before the break-in; it is now %s UTC", now.UTC().Format(time.DateTime))
	}
	if r.Credentials, err = v.node.CredentialsSince(req.Since); err != nil {
		return r, err
	}
	r.SSOWasOn, r.Administrators = v.node.SSOSettings().On(), v.node.Administrators()
	if req.Yes {
		_, err = v.do(ctx, parley.RevokeSince{Since: req.Since})
	}
	return r, err
}
