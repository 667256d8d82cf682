package auth

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
)

// service is the [parley.Service] of one caller. It checks that caller's rights, and passes what is
// allowed on to the cluster.
type service struct {
	auth    *Authorizer
	address string        // the client's address, for quotas and rate limits; "" if unknown
	actor   *parley.Actor // who has logged in; nil for an anonymous client

	// These fields are set only for a user or a webhook that has logged in.
	key      string // the case-folded name
	readOnly bool   // whether the login used a ticket from a stale login
	sso      bool   // whether it used a ticket from an SSO login
	scope    parley.Scope
	room     string    // the room to which the token is restricted, or ""
	label    string    // the token's label
	urgent   bool      // whether the token is a webhook that was made to page
	expires  time.Time // when the token, or a read-only or SSO ticket, expires; zero if the login never does

	protected parley.MessageID // the log position at which the user first got a password, or 0

	// valid caches the result of checkLogin. It is 1 + the cluster's revision at the last successful
	// check, or 0 if there has been none.
	valid atomic.Uint64
	// session is the session of the caller's last command, which has passed the rate limit.
	session atomic.Pointer[parley.SessionID]
}

var _ parley.Subscriber = (*service)(nil)

func (s *service) anonymous() bool { return s.actor == nil }

func (s *service) root() bool { return s.actor != nil && s.actor.Root }

func (s *service) byToken() bool { return s.actor != nil && s.actor.ByToken }

func (s *service) byTicket() bool { return s.actor != nil && s.actor.TicketKey != 0 }

func (s *service) identity() parley.Identity {
	return parley.Identity{
		User:        s.actor.User,
		Incarnation: s.actor.Incarnation,
		Scope:       s.scope,
		Room:        s.room,
		Label:       s.label,
		Urgent:      s.urgent,
		Expires:     s.expires,
		Protected:   s.protected,
	}
}

// isSelf reports whether the caller has logged in as the user with this name.
func (s *service) isSelf(user string) bool {
	return !s.anonymous() && !s.root() && name.Same(user, s.actor.User)
}

var needsPasswordLogin = parley.Result{Code: parley.CodePermissionDenied, Reason: parley.ReasonPasswordLoginRequired,
	Detail: "this needs a login with the password; a token with the scope full can create only webhooks"}

var needsSSOLogin = parley.Result{Code: parley.CodePermissionDenied, Reason: parley.ReasonPasswordLoginRequired,
	Detail: "a first password needs an SSO login of the last 10 minutes, or a reset link from an administrator"}

// scopeRefusal returns the refusal for a request that the scope of the caller's token does not allow.
func (s *service) scopeRefusal() parley.Result {
	only := ""
	if s.room != "" {
		only = " for " + s.room
	}
	return parley.Result{Code: parley.CodePermissionDenied, Reason: parley.ReasonTokenScope,
		Detail: fmt.Sprintf("the token is %v%s and does not allow this", s.scope, only)}
}

// checkLogin returns an error if the caller's login is no longer valid, for example because its token
// has expired or the password has changed. It looks up the account only if the cluster's revision
// has changed since the last successful check.
func (s *service) checkLogin() error {
	if s.anonymous() || s.root() {
		return nil
	}
	revision := s.auth.cluster.Revision()
	if !s.expires.IsZero() && !s.auth.cluster.ExpiryTime().Before(s.expires) {
		return parley.LoginEnded.Err()
	}
	if s.valid.Load() == revision+1 {
		return nil
	}
	a, err := s.auth.cluster.Account(s.actor.User)
	if err != nil {
		return err
	}
	if a.Incarnation != s.actor.Incarnation || !s.credentialIsValid(&a) {
		return parley.LoginEnded.Err()
	}
	if s.byTicket() && s.actor.TicketKey != parley.TicketKeyID(s.auth.cluster.TicketKey()) {
		return parley.TicketRevoked.Err()
	}
	s.valid.Store(revision + 1)
	return nil
}

// credentialIsValid reports whether the account is enabled, and still has the password, the SSO identity
// or the unexpired token with which the caller logged in.
func (s *service) credentialIsValid(a *parley.Account) bool {
	if s.sso {
		return a.SSOCredential == s.actor.Credential && !a.Disabled
	}
	if !s.byToken() {
		return a.Changed == s.actor.Credential && !a.Disabled
	}
	for i := range a.Tokens {
		if t := &a.Tokens[i]; uint64(t.Hash.ID()) == s.actor.Credential {
			// Clients choose the ID of a webhook, so it must not stand in for a revoked token with that ID.
			return s.auth.isUnexpired(t) && !a.Disabled && t.IsWebhook() == name.IsRoom(a.Key)
		}
	}
	return false
}

// Start implements [parley.Service]. It checks the caller's rights, replaces secrets by their hashes,
// and passes the command on. It blocks while it hashes a password, so that commands keep their order.
func (s *service) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	r.As = s.actor
	// The cluster never runs a command whose session ID has the log index 0. It only answers with a
	// current index, from which the client can make a valid ID. So there is nothing to check. But a node
	// that has applied nothing yet gets that answer from the log, which must not see the command's secrets.
	if r.Session != (parley.SessionID{}) && r.Session.Index() == 0 {
		r.Command = parley.Refuse{Code: parley.CodeSessionOver}
		s.auth.cluster.Start(ctx, r, done)
		return
	}
	rights, known := parley.SpecOf(r.Command)
	if !known {
		done(parley.Result{}, parley.Errorf(parley.CodeBadRequest, "%T is not in the table of commands", r.Command))
		return
	}
	if refusal := s.permit(r.Command, rights); refusal.Code != parley.CodeOK {
		done(refusal, nil)
		return
	}
	if c, ok := r.Command.(parley.ConfirmByLink); ok {
		// Anybody can cause this refusal. So unlike those below, it stays out of the log, and opens no session.
		if refusal, err := s.checkConfirmLink(parley.WithoutStale(ctx), c.Secret); err != nil || refusal.Code != parley.CodeOK {
			done(refusal, err)
			return
		}
	}
	if err := s.limitNewSessions(r.Session); err != nil {
		done(parley.Result{}, err)
		return
	}
	var refusal parley.Result
	var err error
	if rights.Access == parley.AccessAdministrator && !s.root() {
		refusal, err = s.admitAdministrator(ctx)
	}
	switch c := r.Command.(type) {
	case parley.Send:
		if !s.anonymous() {
			c.From = s.actor.User
			r.Command = c
		}
	case parley.CreateRoom, parley.SetRoom, parley.DeleteRoom, parley.SetRole:
		if !s.anonymous() && !s.root() {
			r.Command = withIssuer(c, s.actor.User)
		}
		if _, creates := c.(parley.CreateRoom); creates {
			refusal = s.limitCreation()
		}
	case parley.AddInvite:
		c.Node = s.auth.cfg.Node
		r.Command = c
	case parley.AddReset:
		c.Node = s.auth.cfg.Node
		r.Command = c
	case parley.CreateUser:
		r.Command, refusal, err = s.createUser(parley.WithoutStale(ctx), c)
	case parley.DeleteUser:
		refusal, err = s.admitDeletion(c)
	case parley.SetPassword:
		r.Command, refusal, err = s.setPassword(parley.WithoutStale(ctx), c)
	case parley.LinkSSOIdentity:
		r.Command, refusal = s.linkSSOIdentity(c)
	case parley.ResetPassword:
		r.Command, refusal, err = s.resetPassword(parley.WithoutStale(ctx), c)
	}
	switch {
	case err != nil:
		done(refusal, err)
	case refusal.Code == parley.CodeOK:
		s.auth.cluster.Start(ctx, r, s.audited(r.Command, done))
	default:
		s.refuse(ctx, r, refusal, done)
	}
}

// refuse refuses a command. If that is part of a session, it sends the refusal through the log
// in its place. The command may be a retry of one that has already taken effect. Only the state
// machine knows that, and it then returns the stored answer instead.
func (s *service) refuse(ctx context.Context, r parley.Request, refusal parley.Result, done func(parley.Result, error)) {
	if r.Seq == 0 {
		done(refusal, nil)
		return
	}
	r.Command = parley.Refuse{Code: refusal.Code, Reason: refusal.Reason}
	s.auth.cluster.Start(ctx, r, func(answer parley.Result, err error) {
		// A stored answer with another reason is that of an earlier attempt, and must stay.
		sameCause := answer.Code == refusal.Code && (answer.Reason == "" || answer.Reason == refusal.Reason)
		if err == nil && sameCause {
			answer = refusal // its detail has the numbers that the session does not store
		}
		done(answer, err)
	})
}

// limitNewSessions charges a session that the cluster does not know yet to the caller's rate limit
// for new sessions. It returns an error if that is exceeded. Root is exempt.
func (s *service) limitNewSessions(id parley.SessionID) error {
	if id == (parley.SessionID{}) || s.root() {
		return nil
	}
	if last := s.session.Load(); last != nil && *last == id {
		return nil
	}
	user := ""
	if !s.anonymous() {
		user = s.actor.User
	}
	if !s.auth.cluster.HasSession(id) && !s.auth.limiter.newSession(user, s.address) {
		return parley.Errorf(parley.CodeOverloaded, "too many new sessions from %s: limit %d, and then one each %v",
			describeAddress(s.address), newSessionRate.Burst, newSessionRate.Every).WithReason(parley.ReasonSessionRateLimit)
	}
	s.session.Store(&id)
	return nil
}

// withIssuer returns a copy of a command about a room in which this user is the issuer, whatever name
// the client has claimed.
func withIssuer(c parley.Command, user string) parley.Command {
	switch c := c.(type) {
	case parley.CreateRoom:
		c.By = user
		return c
	case parley.SetRoom:
		c.By = user
		return c
	case parley.DeleteRoom:
		c.By = user
		return c
	case parley.SetRole:
		c.By = user
		return c
	}
	return c
}

// permit enforces the part of a command's rights that depends only on the login: root or
// not, and the scope of the token. The state machine enforces the rest, from the same table.
func (s *service) permit(c parley.Command, rights parley.CommandSpec) parley.Result {
	switch {
	case s.readOnly:
		return needsFullLogin
	case s.sso && !s.auth.cluster.ExpiryTime().Before(s.expires): // the state machine does not know when a ticket expires
		return parley.LoginEnded
	case rights.Internal:
		return parley.Result{Code: parley.CodePermissionDenied, Reason: parley.ReasonNodesOnly,
			Detail: "only nodes may use this command"}
	case rights.Access == parley.AccessRoot && !s.root():
		return parley.NeedsRoot
	case rights.Access == parley.AccessAdministrator && s.anonymous():
		return parley.NeedsAdmin
	case rights.Access != parley.AccessPublic && s.anonymous() && s.auth.cluster.Policy().Auth == parley.AuthRequired:
		return parley.NeedsLogin
	case rights.NeedsPassword && (s.byToken() || s.byTicket()) && !s.addsTokenWithoutPassword(c):
		return needsPasswordLogin
	}
	send, ok := parley.MessageOf(c)
	if !ok {
		return s.permitScope(rights.Scope)
	}
	// With a moderator's send-only token, a bot could otherwise delete the messages of others.
	if s.scope == parley.ScopeSend && send.Attributes.Kind() == parley.KindRedaction {
		return s.scopeRefusal()
	}
	return s.permitRoom(send.To, rights.Scope)
}

// addsTokenWithoutPassword reports whether the command is one of the exceptions to NeedsPassword. An SSO
// login can create any token. A token of the scope full can create webhooks: the web client holds
// such a token and no password, and a webhook can do nothing that this token cannot.
func (s *service) addsTokenWithoutPassword(c parley.Command) bool {
	add, ok := c.(parley.AddToken)
	return ok && (s.sso || add.Token.IsWebhook() && s.byToken() && s.scope == parley.ScopeFull)
}

// permitScope refuses a request unless the caller's token has the needed scope, or the full one. It
// always refuses a token that is restricted to one room; see [service.permitRoom].
func (s *service) permitScope(needed parley.Scope) parley.Result {
	if s.room == "" && (s.scope == parley.ScopeFull || s.scope == needed) {
		return parley.Result{}
	}
	return s.scopeRefusal()
}

// permitRoom is like permitScope, for a request about a single conversation. It also accepts a token
// that is restricted to exactly that room.
func (s *service) permitRoom(conversation string, needed parley.Scope) parley.Result {
	if s.room != "" && s.scope == needed && name.Same(conversation, s.room) {
		return parley.Result{}
	}
	return s.permitScope(needed)
}

// checkConfirmLink refuses a forged secret of a Confirm button. Before that, it lets this node catch up with the
// leader, because the device or the key may be new.
func (s *service) checkConfirmLink(ctx context.Context, secret parley.Secret) (parley.Result, error) {
	if r := s.auth.cluster.CheckConfirmLink(secret); r.Code == parley.CodeOK {
		return r, nil
	}
	if _, err := s.auth.cluster.Get(ctx, parley.GetPolicy{}); err != nil {
		return parley.Result{}, err
	}
	if err := s.checkLogin(); err != nil { // as for any other command, that comes first
		return parley.Refusal(err), nil
	}
	return s.auth.cluster.CheckConfirmLink(secret), nil
}

// limitCreation applies the rate limit on new users and rooms to the client's address. The cluster
// can hold only so many, so without it one client could keep all others from creating any.
func (s *service) limitCreation() parley.Result {
	if s.root() {
		return parley.Result{}
	}
	wait := s.auth.limiter.newUser(s.address)
	if wait <= 0 {
		return parley.Result{}
	}
	return parley.Result{Code: parley.CodeTooManyUsers, Reason: parley.ReasonCreationRateLimit,
		Detail: fmt.Sprintf("%s has created %d users and rooms, and can create one more each %v: try again in %v",
			describeAddress(s.address), newUserRate.Burst, newUserRate.Every, max(wait.Round(time.Second), time.Second))}
}

// createUser replaces the password and the invitation code of a new user by their hashes. It hashes
// the password only after all other checks, because that is expensive, and an attacker could send
// any number of commands that are bound to fail.
func (s *service) createUser(ctx context.Context, c parley.CreateUser) (parley.Command, parley.Result, error) {
	if refusal := s.limitCreation(); refusal.Code != parley.CodeOK {
		return nil, refusal, nil
	}
	hashed := parley.StoreUser{Name: c.Name}
	var err error
	if c.Invite != "" {
		hashed.Invite, err = parley.ParseInvite(c.Invite)
		if err != nil {
			return nil, parley.Refusal(err), nil
		}
	}
	if c.Password == "" {
		var refusal parley.Result
		// What is passed on can reach the audit log, where a client must not be able to invent users.
		if s.auth.cluster.Policy().Auth == parley.AuthRequired {
			refusal, err = s.checkUser(ctx, hashed)
		}
		return hashed, refusal, err
	}
	if refusal := s.auth.checkPassword(c.Password); refusal.Code != parley.CodeOK {
		return nil, refusal, nil
	}
	hashed.Verifier = "not hashed yet" // for the dry run, it only has to be non-empty
	if refusal, err := s.checkUser(ctx, hashed); err != nil || refusal.Code != parley.CodeOK {
		return nil, refusal, err
	}
	hashed.Verifier, err = s.hashPassword(ctx, c.Password)
	return hashed, parley.Result{}, err
}

// checkUser is a dry run of a command that creates a user. It returns the refusal that the command would get, or CodeOK.
func (s *service) checkUser(ctx context.Context, c parley.StoreUser) (parley.Result, error) {
	// A linearizable query makes this node catch up with the leader, so that the dry run sees the current state.
	if _, err := s.auth.cluster.Get(ctx, parley.GetPolicy{}); err != nil {
		return parley.Result{}, err
	}
	refusal := s.auth.cluster.CheckUser(parley.Request{Command: c, As: s.actor})
	if !refusal.Code.IsAnswer() {
		return parley.Result{}, refusal.Err()
	}
	return refusal, nil
}

// admitDeletion refuses to delete the caller's own account unless the login used the password. Otherwise the
// thief of a token could destroy what no revocation brings back. The command cannot have NeedsPassword,
// because anybody may delete a user without a password in an open cluster.
func (s *service) admitDeletion(c parley.DeleteUser) (parley.Result, error) {
	byPassword := !s.byToken() && !s.byTicket()
	if byPassword || !s.isSelf(c.Name) {
		return parley.Result{}, nil
	}
	if err := s.checkLogin(); err != nil {
		return splitError(err)
	}
	return parley.Result{Code: parley.CodePermissionDenied, Reason: parley.ReasonPasswordLoginRequired,
		Detail: "a token or a ticket cannot delete your account: log in again with your password, or ask root on a node"}, nil
}

// hashPassword returns the verifier for a new password. Hashing is expensive, so it takes a slot of
// the login rate limiter, unless the caller is root.
func (s *service) hashPassword(ctx context.Context, password parley.Secret) (string, error) {
	suspect := false
	if !s.root() {
		c := parley.Credentials{Address: s.address}
		if !s.anonymous() {
			c.User = s.actor.User
		}
		leave, isSuspect, err := s.auth.limiter.enter(ctx, c, !s.anonymous())
		if err != nil {
			return "", err
		}
		suspect = isSuspect
		defer leave(true)
	}
	return s.auth.hasher.hash(ctx, suspect, password)
}

// setPassword converts a change of password to the command that stores the new hash. A user who
// already has a password must be logged in and give the current one. Root need not.
func (s *service) setPassword(ctx context.Context, c parley.SetPassword) (parley.Command, parley.Result, error) {
	if refusal := s.auth.checkPassword(c.New); refusal.Code != parley.CodeOK {
		return nil, refusal, nil
	}
	a, err := s.auth.account(ctx, c.User)
	if err != nil {
		return nil, parley.Result{}, err
	}
	out := parley.StorePassword{User: c.User, Was: a.Changed, LockOut: c.LockOut}
	switch {
	case !s.root() && !s.isSelf(c.User) && s.auth.cluster.Policy().Auth == parley.AuthRequired:
		return nil, parley.NeedsOwner, nil // the caller's login may have ended, so do not reveal whether the user exists
	case a.Key == "":
		return nil, parley.Result{Code: parley.CodeNoSuchUser, Detail: fmt.Sprintf("no user is named %.80q", c.User)}, nil
	case s.root():
	case a.Verifier == "": // a first password: the state machine checks who may set it
	case s.anonymous():
		return nil, parley.NeedsLogin, nil
	case a.Key != s.key:
		return nil, parley.NeedsOwner, nil
	case !a.HasPassword() && !s.sso: // or a stolen token could be turned into a password
		return nil, needsSSOLogin, nil
	case !a.HasPassword():
	default:
		_, err := s.auth.verify(ctx, parley.Credentials{User: c.User, Password: c.Current, Address: s.address})
		if parley.CodeOf(err) == parley.CodeUnauthenticated {
			return nil, parley.Result{Code: parley.CodeUnauthenticated, Reason: parley.ReasonWrongCurrentPassword,
				Detail: "the current password is wrong"}, nil
		}
		if err != nil {
			return nil, parley.Result{}, err
		}
	}
	out.Verifier, err = s.hashPassword(ctx, c.New)
	return out, parley.Result{}, err
}
