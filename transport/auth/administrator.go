package auth

import (
	"context"
	"fmt"

	"github.com/parley-chat/parley/api/parley"
)

// admitAdministrator refuses a user who is not an administrator, and applies the rate limit to one who is. The
// state machine checks the role again. This check keeps other users from writing to the audit log, and the
// rate limit keeps an administrator from flooding it.
func (s *service) admitAdministrator(ctx context.Context) (parley.Result, error) {
	a, err := s.auth.cluster.Account(s.actor.User)
	if err == nil && !a.Administrator { // this node may not know of the role yet
		a, err = s.auth.account(parley.WithoutStale(ctx), s.actor.User)
	}
	switch {
	case err != nil:
		return parley.Result{}, err
	case !a.Administrator || a.Incarnation != s.actor.Incarnation:
		return parley.NeedsAdmin, nil
	case !s.auth.limiter.administer(s.key):
		return parley.Result{}, parley.Errorf(parley.CodeOverloaded,
			"too many commands of this administrator: limit %d, and then one each %v",
			administerRate.Burst, administerRate.Every).WithReason(parley.ReasonAdminRateLimit)
	}
	return parley.Result{}, nil
}

// checkRole returns an error unless the caller is root, or an administrator in this node's state.
func (s *service) checkRole() error {
	if s.root() {
		return nil
	}
	a, err := s.auth.cluster.Account(s.actor.User)
	if err == nil && (!a.Administrator || a.Incarnation != s.actor.Incarnation) {
		return parley.NeedsAdmin.Err()
	}
	return err
}

// audited returns a done function that first writes the audit line for a command, if it has one. Commands
// of root are left out, because the admin socket logs them.
func (s *service) audited(c parley.Command, done func(parley.Result, error)) func(parley.Result, error) {
	if what, _ := describeForAudit(c); what == "" || s.root() {
		return done
	}
	who := "anonymous client"
	switch {
	case !s.anonymous():
		who = "user " + s.actor.User
	case usesLink(c):
		who = "holder of a link"
	}
	return func(r parley.Result, err error) {
		s.auth.audit(who, s.address, c, r, err)
		done(r, err)
	}
}

// audit logs a command and its outcome, in the format of the admin socket's audit lines.
func (auth *Authorizer) audit(who, address string, c parley.Command, r parley.Result, err error) {
	outcome, mayHaveEffect := "ok", true
	switch {
	case err != nil:
		outcome, mayHaveEffect = "unknown: "+err.Error(), !parley.NotApplied(err)
	case r.Code != parley.CodeOK:
		outcome, mayHaveEffect = r.Err().Error(), false
	}
	what, args := describeForAudit(c)
	if what == auditNewUser && !mayHaveEffect { // anybody can cause such refusals, and so could flood the log
		return
	}
	auth.cfg.Logger.With("who", who, "address", address, "what", what).With(args...).Info("audit", "result", outcome)
}

// usesLink reports whether a command presents an invitation or a reset link.
func usesLink(c parley.Command) bool {
	switch c := c.(type) {
	case parley.StoreUser:
		return c.Invite != parley.Hash{}
	case parley.FinishReset:
		return true
	}
	return false
}

// auditNewUser is what the audit log calls each command that creates a user.
const auditNewUser = "user-create"

// describeForAudit returns the name and the arguments of a command, or "" if it is not logged.
func describeForAudit(c parley.Command) (what string, args []any) {
	user := func() string { return fmt.Sprintf("%.80s", c.Key()) }
	switch c := c.(type) {
	case parley.StoreUser:
		invitation := "none"
		if usesLink(c) {
			invitation = c.Invite.ID().String()
		}
		return auditNewUser, []any{"user", user(), "invitation", invitation}
	case parley.Vouch:
		return auditNewUser, []any{"user", user(), "sub", c.Person.Subject, "email", c.Person.Address}
	case parley.AddInvite:
		return "invite-add", []any{"id", c.Key(), "uses", c.Uses, "lifetime", c.Lifetime.String()}
	case parley.RevokeInvite:
		return "invite-revoke", []any{"id", c.Key()}
	case parley.SetDisabled:
		if c.Disabled {
			return "user-disable", []any{"user", user()}
		}
		return "user-enable", []any{"user", user()}
	case parley.EnableBrowserPush:
		return "browser-push-enable", nil
	case parley.AllowPushHost:
		return "push-host-allow", []any{"host", fmt.Sprintf("%.256s", c.Host)}
	case parley.AddReset:
		return "reset-add", []any{"user", user(), "id", c.Hash.ID().String(), "lifetime", c.Lifetime.String()}
	case parley.StoreSSOIdentity:
		return "sso-link", []any{"user", user(), "sub", c.Person.Subject}
	case parley.FinishReset:
		return "reset-use", []any{"user", user(), "id", c.Hash.ID().String()}
	}
	return "", nil
}
