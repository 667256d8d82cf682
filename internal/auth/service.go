package auth

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/name"
)

// service is the service for one caller.
type service struct {
	auth    *Authorizer
	address string        // of the client; "" for an administrator
	actor   *parley.Actor // nil: anonymous

	// For a user only.
	key     string // the folded name
	token   bool   // the user has logged in with a token
	ticket  bool   // the user has logged in with a ticket
	scope   parley.Scope
	room    string // the only room that the token can be used for; "": no such limit
	label   string
	expires time.Time // of the token; zero: never

	protected parley.MessageID // see parley.Identity

	valid   atomic.Uint64                    // revision of the last successful check, plus 1
	session atomic.Pointer[parley.SessionID] // of the last command
}

var _ parley.Subscriber = (*service)(nil)

func (s *service) anonymous() bool { return s.actor == nil }

func (s *service) admin() bool { return s.actor != nil && s.actor.Admin }

func (s *service) identity() parley.Identity {
	return parley.Identity{User: s.actor.User, Incarnation: s.actor.Incarnation, Scope: s.scope, Room: s.room, Label: s.label, Expires: s.expires, Protected: s.protected}
}

// self returns whether a name is that of the user that has logged in.
func (s *service) self(user string) bool {
	return !s.anonymous() && !s.admin() && name.Same(user, s.actor.User)
}

var refuseToken = parley.Result{Code: parley.CodePermissionDenied, Reason: parley.ReasonPasswordLoginRequired,
	Detail: "a new token needs a login with the password, not with a token"}

func (s *service) refuseScope() parley.Result {
	only := ""
	if s.room != "" {
		only = " for " + s.room
	}
	return parley.Result{Code: parley.CodePermissionDenied, Reason: parley.ReasonTokenScope,
		Detail: fmt.Sprintf("the token is %v%s and does not allow this", s.scope, only)}
}

// check returns an error if the login is no longer valid. It is quick if no account has
// changed.
func (s *service) check() error {
	if s.anonymous() || s.admin() {
		return nil
	}
	revision := s.auth.cluster.Revision()
	if !s.expires.IsZero() && !s.auth.cluster.Now().Before(s.expires) {
		return parley.LoginEnded.Err()
	}
	if s.valid.Load() == revision+1 {
		return nil
	}
	a, err := s.auth.cluster.Account(s.actor.User)
	if err != nil {
		return err
	}
	if a.Incarnation != s.actor.Incarnation || !s.vouched(&a) {
		return parley.LoginEnded.Err()
	}
	s.valid.Store(revision + 1)
	return nil
}

// vouched returns whether the account still has the password or the token of the login, and is not
// disabled.
func (s *service) vouched(a *parley.Account) bool {
	if !s.token {
		return a.Changed == s.actor.Credential && !a.Disabled
	}
	for i := range a.Tokens {
		if t := &a.Tokens[i]; uint64(t.Hash.ID()) == s.actor.Credential {
			return s.auth.alive(t) && !a.Disabled
		}
	}
	return false
}

// findToken returns the valid token with a hash, or nil. The token of a webhook is valid only for its room,
// and not for its maker.
func (auth *Authorizer) findToken(a *parley.Account, h parley.Hash) *parley.Token {
	for i := range a.Tokens {
		if t := &a.Tokens[i]; t.Hash == h && auth.alive(t) && t.IsWebhook() == name.IsRoom(a.Key) { // the hash is random, so the time of this comparison tells nothing
			return t
		}
	}
	return nil
}

// alive returns whether a token has not expired.
func (auth *Authorizer) alive(t *parley.Token) bool {
	return t.Expires.IsZero() || t.Expires.After(auth.cluster.Now())
}

// Start implements [parley.Service]. It blocks while it hashes a password, so that commands
// keep their order.
func (s *service) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	r.As = s.actor
	if r.Session != (parley.SessionID{}) && r.Session.Index() == 0 { // the cluster answers only which index is good
		s.auth.cluster.Start(ctx, r, done)
		return
	}
	if err := s.countSession(r.Session); err != nil {
		done(parley.Result{}, err)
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
	var refusal parley.Result
	var err error
	switch c := r.Command.(type) {
	case parley.Send:
		if !s.anonymous() {
			c.From = s.actor.User
			r.Command = c
		}
	case parley.CreateRoom, parley.SetRoom, parley.DeleteRoom, parley.SetRole:
		if !s.anonymous() && !s.admin() {
			r.Command = inRoomBy(c, s.actor.User)
		}
		if _, creates := c.(parley.CreateRoom); creates {
			refusal = s.countNew()
		}
	case parley.CreateUser:
		r.Command, refusal, err = s.createUser(ctx, c)
	case parley.SetPassword:
		r.Command, refusal, err = s.setPassword(ctx, c)
	}
	if err != nil || refusal.Code != parley.CodeOK && r.Seq == 0 {
		done(refusal, err)
		return
	}
	if refusal.Code != parley.CodeOK {
		// Perhaps an earlier attempt has had an effect. Only the state machine knows that.
		r.Command = parley.Refuse{Code: refusal.Code, Reason: refusal.Reason}
		s.auth.cluster.Start(ctx, r, func(answer parley.Result, err error) {
			// A stored answer with another reason is that of an earlier attempt, and must stay.
			sameCause := answer.Code == refusal.Code && (answer.Reason == "" || answer.Reason == refusal.Reason)
			if err == nil && sameCause {
				answer = refusal // its detail has the numbers that the session does not store
			}
			done(answer, err)
		})
		return
	}
	s.auth.cluster.Start(ctx, r, done)
}

// countSession returns an error if a session is new, and the client opens too many of them.
func (s *service) countSession(id parley.SessionID) error {
	if last := s.session.Load(); id == (parley.SessionID{}) || last != nil && *last == id || s.admin() {
		return nil
	}
	user := ""
	if !s.anonymous() {
		user = s.actor.User
	}
	if !s.auth.cluster.HasSession(id) && !s.auth.limiter.newSession(user, s.address) {
		return parley.Errorf(parley.CodeOverloaded, "too many new sessions from %s: limit %d, and then one each %v", describeAddress(s.address), newSessionBurst, newSessionEvery).
			WithReason(parley.ReasonSessionRateLimit)
	}
	s.session.Store(&id)
	return nil
}

// inRoomBy returns a command about a room as one of this user.
func inRoomBy(c parley.Command, user string) parley.Command {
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

// permit enforces the part of a command's rights that depends only on the login: administrator or
// not, and the scope of the token. The state machine enforces the rest, from the same table.
func (s *service) permit(c parley.Command, rights parley.CommandSpec) parley.Result {
	switch {
	case rights.Internal:
		return parley.Result{Code: parley.CodePermissionDenied, Reason: parley.ReasonNodesOnly,
			Detail: "only nodes may use this command"}
	case rights.Access == parley.AccessAdmin && !s.admin():
		return parley.NeedsAdmin
	case rights.Access != parley.AccessPublic && s.anonymous() && s.auth.cluster.Policy().Auth == parley.AuthRequired:
		return parley.NeedsLogin
	case rights.NeedsPassword && (s.token || s.ticket):
		return refuseToken
	}
	send, ok := c.(parley.Send)
	if !ok {
		return s.permitScope(rights.Scope)
	}
	// With a moderator's send-only token, a bot could otherwise delete the messages of others.
	if s.scope == parley.ScopeSend && send.Attributes.Kind() == parley.KindRedaction {
		return s.refuseScope()
	}
	return s.permitRoom(send.To, rights.Scope)
}

// permitScope returns a refusal if the scope of the token is not enough. A token for one room
// is enough only where [service.permitRoom] checks the room.
func (s *service) permitScope(needed parley.Scope) parley.Result {
	if s.room == "" && (s.scope == parley.ScopeFull || s.scope == needed) {
		return parley.Result{}
	}
	return s.refuseScope()
}

// permitRoom is permitScope for something that concerns only one room, or one user.
func (s *service) permitRoom(concerns string, needed parley.Scope) parley.Result {
	if s.room != "" && s.scope == needed && name.Same(concerns, s.room) {
		return parley.Result{}
	}
	return s.permitScope(needed)
}

// countNew returns a refusal if the address of the client creates too many users and rooms. Their
// numbers in the cluster are limited, so one client could keep others from creating any.
func (s *service) countNew() parley.Result {
	if s.admin() {
		return parley.Result{}
	}
	wait := s.auth.limiter.newUser(s.address)
	if wait <= 0 {
		return parley.Result{}
	}
	return parley.Result{Code: parley.CodeTooManyUsers, Reason: parley.ReasonCreationRateLimit,
		Detail: fmt.Sprintf("%s has created %d users and rooms, and can create one more each %v: try again in %v",
			describeAddress(s.address), newUserBurst, newUserEvery, max(wait.Round(time.Second), time.Second))}
}

// createUser hashes the secrets of the command. It hashes the password last, because that is
// expensive, and a stranger can send any number of commands that must fail.
func (s *service) createUser(ctx context.Context, c parley.CreateUser) (parley.Command, parley.Result, error) {
	if refusal := s.countNew(); refusal.Code != parley.CodeOK {
		return nil, refusal, nil
	}
	if c.Password == "" && c.Invite == "" {
		return c, parley.Result{}, nil
	}
	hashed := parley.StoreUser{Name: c.Name}
	var err error
	if c.Invite != "" {
		if hashed.Invite, err = parley.ParseInvite(c.Invite); err != nil {
			return nil, parley.Refusal(err), nil
		}
	}
	if c.Password == "" {
		return hashed, parley.Result{}, nil
	}
	if refusal := s.auth.checkPassword(c.Password); refusal.Code != parley.CodeOK {
		return nil, refusal, nil
	}
	if _, err := s.auth.cluster.Get(ctx, parley.GetPolicy{}); err != nil { // now this node is up to date
		return nil, parley.Result{}, err
	}
	hashed.Verifier = "not hashed yet"
	switch refusal := s.auth.cluster.CheckUser(parley.Request{Command: hashed, As: s.actor}); {
	case !refusal.Code.IsAnswer():
		return nil, parley.Result{}, refusal.Err()
	case refusal.Code != parley.CodeOK:
		return nil, refusal, nil
	}
	hashed.Verifier, err = s.hash(ctx, c.Password)
	return hashed, parley.Result{}, err
}

// hash hashes a new password. It needs a place as a login does, except for administrators.
func (s *service) hash(ctx context.Context, password parley.Secret) (string, error) {
	suspect := false
	if !s.admin() {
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

// setPassword checks the current password and hashes the new one.
func (s *service) setPassword(ctx context.Context, c parley.SetPassword) (parley.Command, parley.Result, error) {
	if refusal := s.auth.checkPassword(c.New); refusal.Code != parley.CodeOK {
		return nil, refusal, nil
	}
	a, err := s.auth.account(ctx, c.User)
	if err != nil {
		return nil, parley.Result{}, err
	}
	out := parley.StorePassword{User: c.User, Was: a.Changed}
	switch {
	case a.Key == "":
		return nil, parley.Result{Code: parley.CodeNoSuchUser, Detail: fmt.Sprintf("no user is named %.80q", c.User)}, nil
	case s.admin():
	case a.Verifier == "": // the state machine checks the policy
	case s.anonymous():
		return nil, parley.NeedsLogin, nil
	case a.Key != s.key:
		return nil, parley.NeedsOwner, nil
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
	out.Verifier, err = s.hash(ctx, c.New)
	return out, parley.Result{}, err
}
