package server

import (
	"cmp"
	"context"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

// listUsers returns one page of the users that match req.Pattern, starting after req.After.
func (v *server) listUsers(ctx context.Context, req adminapi.UserPattern) (adminapi.Users, error) {
	m := adminapi.Users{Users: []adminapi.User{}}
	r, err := v.ask(ctx, parley.Accounts{Pattern: req.Pattern, After: req.After})
	for _, u := range r.Accounts {
		m.Users = append(m.Users, adminapi.User{
			Name: u.Name, Password: u.HasPassword, Disabled: u.Disabled, Tokens: u.Tokens,
			Administrator: u.Administrator, Devices: u.Devices, WorkingDevice: u.HasWorkingDevice,
			SSOLinked: u.SSOLinked, SSOAddress: u.SSOAddress,
		})
		if r.More {
			m.Next = u.Name
		}
	}
	return m, err
}

func (v *server) countMatchingUsers(ctx context.Context, req adminapi.UserPattern) (adminapi.Match, error) {
	return v.matchUsers(ctx, req, false)
}

func (v *server) deleteMatchingUsers(ctx context.Context, req adminapi.UserPattern) (adminapi.Match, error) {
	return v.matchUsers(ctx, req, true)
}

// matchBudget is the time after which matchUsers stops fetching pages and returns a cursor, so that
// a request finishes well within adminapi.Timeout even with millions of users.
const matchBudget = 2 * time.Second

// matchUsers counts the users that match req.Pattern, starting after req.After, and deletes them if
// remove is set.
func (v *server) matchUsers(ctx context.Context, req adminapi.UserPattern, remove bool) (m adminapi.Match, err error) {
	if req.Pattern == "" {
		return m, parley.Errorf(parley.CodeBadRequest, "the pattern is empty; use . for all users")
	}
	q := parley.Users{Pattern: req.Pattern, After: req.After}
	for began := time.Now(); time.Since(began) < matchBudget; {
		r, err := v.ask(ctx, q)
		if err == nil && remove {
			err = v.deleteUsers(ctx, r.Names)
		}
		if err != nil {
			return m, err
		}
		m.Users += len(r.Names)
		if !r.More || len(r.Names) == 0 {
			return m, nil
		}
		q.After = r.Names[len(r.Names)-1]
	}
	m.Next = q.After
	return m, nil
}

func (v *server) deleteUsers(ctx context.Context, names []string) error {
	var commands []parley.Command
	for _, name := range names {
		commands = append(commands, parley.DeleteUser{Name: name})
	}
	return v.runForUsers(ctx, commands)
}

// runForUsers runs pipelined commands about users. A user that no longer exists is not an error.
func (v *server) runForUsers(ctx context.Context, commands []parley.Command) error {
	session := v.newRootSession()
	errs := make(chan error, len(commands))
	for _, c := range commands {
		session.Start(ctx, c, func(r parley.Result, err error) {
			noteWarning(ctx, r.Warning)
			if err == nil && r.Code != parley.CodeNoSuchUser {
				err = r.Err()
			}
			errs <- err
		})
	}
	var all error
	for range commands {
		all = cmp.Or(all, <-errs)
	}
	return all
}

func (v *server) deleteUser(ctx context.Context, req adminapi.UserName) (adminapi.Tokens, error) {
	webhooks, err := v.tokens(ctx, req.User, true)
	if err != nil {
		return adminapi.Tokens{}, err
	}
	_, err = v.do(ctx, parley.DeleteUser{Name: req.User})
	return adminapi.Tokens{User: req.User, Tokens: webhooks}, err
}

// disableUser disables a user and returns the user's webhooks, which stay valid unless req.RevokeWebhooks
// is set.
func (v *server) disableUser(ctx context.Context, req adminapi.DisableRequest) (adminapi.Tokens, error) {
	if _, err := v.do(ctx, parley.SetDisabled{User: req.User, Disabled: true}); err != nil {
		return adminapi.Tokens{}, err
	}
	tokens, err := v.tokens(ctx, req.User, true)
	if req.RevokeWebhooks {
		for _, t := range tokens {
			id, _ := parley.ParseTokenID(t.ID)
			_, revokeErr := v.do(ctx, parley.RevokeToken{User: req.User, ID: id})
			if parley.CodeOf(revokeErr) != parley.CodeNoSuchToken {
				err = cmp.Or(err, revokeErr)
			}
		}
	}
	if err != nil {
		return adminapi.Tokens{}, parley.Errorf(parley.CodeOf(err), "the user is disabled, but its webhooks may still be valid: %v", err).
			WithReason(parley.ReasonOf(err))
	}
	return adminapi.Tokens{User: req.User, Tokens: tokens, Revoked: req.RevokeWebhooks}, nil
}

func (v *server) enableUser(ctx context.Context, req adminapi.UserName) (adminapi.UserName, error) {
	_, err := v.do(ctx, parley.SetDisabled{User: req.User})
	return req, err
}

func (v *server) eraseMessages(ctx context.Context, req adminapi.EraseRequest) (adminapi.Erased, error) {
	e, err := v.node.Erase(ctx, req.User, req.From)
	return adminapi.Erased{Messages: e.Messages, Bytes: e.Bytes, Next: e.Next}, err
}

func (v *server) setPassword(ctx context.Context, req adminapi.PasswordRequest) (adminapi.NewPassword, error) {
	result := adminapi.NewPassword{User: req.User}
	if req.RevokeTokens {
		webhooks, err := v.tokens(ctx, req.User, true)
		if err != nil {
			return result, err
		}
		account, err := v.node.Account(req.User)
		if err != nil {
			return result, err
		}
		result.Webhooks, result.SSOAddress = webhooks, account.SSOAddress
	}
	r, err := v.do(ctx, parley.SetPassword{User: req.User, New: parley.Secret(req.Password), LockOut: req.RevokeTokens})
	result.Lockout = r.Lockout
	return result, err
}

func (v *server) promoteUser(ctx context.Context, req adminapi.UserName) (adminapi.UserName, error) {
	_, err := v.do(ctx, parley.SetAdministrator{User: req.User, Administrator: true})
	return req, err
}

func (v *server) demoteUser(ctx context.Context, req adminapi.UserName) (adminapi.UserName, error) {
	_, err := v.do(ctx, parley.SetAdministrator{User: req.User})
	return req, err
}

func (v *server) listAdministrators(ctx context.Context, _ adminapi.None) (adminapi.Administrators, error) {
	err := v.catchUp(ctx)
	return adminapi.Administrators{Administrators: v.node.Administrators()}, err
}
