// Package auth does authentication and authorization. Its [Authorizer] returns one service for
// each caller: anonymous, a user, or root. Gateways have no other service, so no
// gateway can skip a check.
//
// The state machine checks commands once more, at their position in the log, so a command
// cannot race with a change of a password, a token or the policy. Package auth checks what the
// state machine does not see: queries, the scopes of tokens, and passwords. It hashes passwords
// before they are replicated, and rate-limits logins, new users and new sessions.
package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/name"
)

// Cluster is a node's service without access checks, plus the node's local view of the accounts.
// Once Get has answered, the other methods are at least as up to date as that answer.
type Cluster interface {
	parley.Service
	// Policy returns the policy that is in force.
	Policy() parley.Policy
	// Account returns the credentials of a user.
	Account(name string) (parley.Account, error)
	// CheckUser returns the refusal that a StoreUser would get now, or CodeOK.
	CheckUser(r parley.Request) parley.Result
	// CheckConfirmLink returns a refusal if the secret of a Confirm button is not genuine, or CodeOK.
	CheckConfirmLink(secret parley.Secret) parley.Result
	// HasSession reports whether the state remembers a session.
	HasSession(id parley.SessionID) bool
	// TicketKey returns the key that signs tickets, or "" if there is none yet.
	TicketKey() string
	// SSOSettings returns the SSO settings.
	SSOSettings() parley.SSOSettings
	// SSOUser returns the display name of a person's user, or "" if there is none.
	SSOUser(p parley.SSOPerson) string
	// Applied returns the index of the last log entry that the node has applied.
	Applied() uint64
	// Revision changes when an account, the ticket key or the policy changes.
	Revision() uint64
	// Now returns the cluster's time, which does not depend on the clock of one node. It is at least
	// the time of every applied command.
	Now() time.Time
	// ExpiryTime returns the time by which tokens and tickets expire. It is later than Now only while
	// the node does not know the cluster's time, as after a restart alone.
	ExpiryTime() time.Time
}

// Config configures an [Authorizer]. Only Cluster is required.
type Config struct {
	Cluster Cluster
	// Node is the name of this node. The invitations and reset links that are made here end with its removal.
	Node string
	// Params is the cost of hashing a password. Default 19 MiB, 2 passes.
	Params Params
	// Hashes is how many passwords are hashed at the same time. Each needs one CPU and the
	// memory in Params. Default half of the CPUs, at least 1 and at most 2.
	Hashes int
	// MaxWaiting limits the logins and new passwords that are pending; more are refused with
	// CodeOverloaded. One address may use a quarter of these slots, or a sixteenth after failed
	// logins, or half for users without failed logins. Default 64.
	MaxWaiting int
	// MaxDelay is the maximum delay of a login after failed logins from its address or for
	// its user. A user is never locked out. Default 2 s.
	MaxDelay time.Duration
	// Forget is how long after the last failed login the failures stop counting. Default 5 min.
	Forget time.Duration
	// Sweep is how often idle watches are checked for a login that has ended. Default 1 s.
	Sweep time.Duration
	// Logger gets failed logins, new users and the commands of administrators, but no secrets. Default: no logs.
	Logger *slog.Logger
	// Metrics registers the metrics. Default: no metrics.
	Metrics prometheus.Registerer
}

func (c *Config) setDefaults() {
	c.Hashes = cmp.Or(c.Hashes, defaultHashes())
	c.MaxWaiting = cmp.Or(c.MaxWaiting, 64)
	c.MaxDelay = cmp.Or(c.MaxDelay, 2*time.Second)
	c.Forget = cmp.Or(c.Forget, 5*time.Minute)
	c.Sweep = cmp.Or(c.Sweep, time.Second)
	c.Params = c.Params.withDefaults()
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
}

// Authorizer returns a service for each caller. Its methods may be called concurrently.
type Authorizer struct {
	cfg     Config
	cluster Cluster
	hasher  *hasher
	limiter *rateLimiter
	cache   *loginCache // logins with a password
	tokens  *loginCache // logins with a token; separate, because an attacker can create any number
	metrics metrics
	guesses fair.LogLines // rate limit for logging wrong passwords

	staleReaders staleReaders

	maxWatches int

	mu       sync.Mutex
	watches  map[*watch]struct{}
	watching map[string]int // number of watches from each address
	sweeper  *time.Timer    // runs while there are watches
}

// New returns an Authorizer.
func New(cfg Config) *Authorizer {
	cfg.setDefaults()
	return &Authorizer{
		cfg:        cfg,
		cluster:    cfg.Cluster,
		hasher:     newHasher(cfg),
		limiter:    newRateLimiter(cfg),
		cache:      newLoginCache(),
		tokens:     newLoginCache(),
		metrics:    newMetrics(cfg.Metrics),
		guesses:    fair.LogLines{PerMinute: 600},
		maxWatches: maxWatches,
		watches:    make(map[*watch]struct{}),
		watching:   make(map[string]int),

		staleReaders: staleReaders{lines: fair.LogLines{PerMinute: 600}},
	}
}

// Anonymous returns the service for a client without a login. Quotas and rate limits are charged
// to the client's address, which is "" if it is unknown; see [transport.Source.QuotaKey].
func (auth *Authorizer) Anonymous(address string) parley.Service {
	return &service{auth: auth, address: address}
}

// Root returns the service for the admin socket. It can change users, the policy and invitations,
// but cannot read messages. The caller must have checked that the client is root.
func (auth *Authorizer) Root() parley.Service {
	return &service{auth: auth, actor: &parley.Actor{Root: true}}
}

var _ parley.Login = (*Authorizer)(nil).Login

// Login implements [parley.Login].
//
// It first checks the credentials against this node's possibly stale state. Only if they look
// wrong does it catch up with the cluster and check again. Accepting stale credentials is safe,
// because the returned service checks the login at each use.
func (auth *Authorizer) Login(ctx context.Context, c parley.Credentials) (parley.Service, parley.Identity, error) {
	if parley.StaleReadsOf(ctx) != nil {
		return auth.loginStale(ctx, c)
	}
	return auth.login(ctx, c)
}

func (auth *Authorizer) login(ctx context.Context, c parley.Credentials) (svc parley.Service, id parley.Identity, err error) {
	var s *service
	if c.Token == "" && c.Password == "" {
		s, id, err = auth.byName(ctx, c)
	} else if s, err = auth.bySecret(ctx, c); err == nil {
		id = s.identity()
		id.Ticket = auth.newTicket(s, parley.StaleReadsOf(ctx) != nil)
	}
	if err == nil && c.User != "" && s.actor != nil && !s.isSelf(c.User) && !name.IsRoom(s.key) {
		err = errWrong // a token of somebody else
	}
	auth.metrics.login(err)
	if err != nil {
		if errors.Is(err, errWrong) && c.User != "" && c.Password != "" { // log only wrong passwords
			if ok, dropped := auth.guesses.Allow(time.Now()); ok {
				auth.cfg.Logger.Info("login failed", "user", fmt.Sprintf("%.80s", c.User), "address", c.Address, "unlogged_before", dropped)
			}
		}
		return nil, parley.Identity{}, err
	}
	return s, id, nil
}

// errWrong does not say which part of the credentials is wrong.
var errWrong = parley.Errorf(parley.CodeUnauthenticated, "the user, the password or the token is wrong, or a password is needed").
	WithReason(parley.ReasonWrongCredentials)

var errDisabled = parley.UserDisabled.Err()

// checkEnabled returns errDisabled for a disabled account. Call it only once the credentials are
// verified, so that it reveals nothing to an attacker.
func (auth *Authorizer) checkEnabled(ctx context.Context, a parley.Account) (err error) {
	if a.Disabled { // this node may not know yet that it was enabled again
		a, err = auth.account(ctx, a.Name)
	}
	if err == nil && a.Disabled {
		err = errDisabled
	}
	return err
}

// byName logs in a user that has no password.
func (auth *Authorizer) byName(ctx context.Context, c parley.Credentials) (*service, parley.Identity, error) {
	a, err := auth.account(ctx, c.User)
	switch {
	case err != nil:
		return nil, parley.Identity{}, err
	case auth.cluster.Policy().Auth != parley.AuthOpen || a.Verifier != "":
		return nil, parley.Identity{}, errWrong
	case a.Disabled:
		return nil, parley.Identity{}, errDisabled
	case a.Key == "" || name.IsRoom(a.Key):
		return nil, parley.Identity{}, parley.Errorf(parley.CodeNoSuchUser, "no user is named %.80q", c.User)
	}
	return &service{auth: auth, address: c.Address}, parley.Identity{User: a.Name, Incarnation: a.Incarnation}, nil
}

// bySecret logs in with a password, a token or a ticket. A cached login is used only for the
// address that made it. For any other address, a fast answer would tell an attacker that a
// guess is right.
func (auth *Authorizer) bySecret(ctx context.Context, c parley.Credentials) (s *service, err error) {
	t, isTicket, err := auth.openTicket(ctx, c.Token)
	if err != nil {
		return nil, err
	}
	cache := auth.cache
	if c.Token != "" {
		cache = auth.tokens
	}
	if s = cache.find(c); s != nil && s.checkLogin() == nil && (c.Token != "" || !auth.limiter.hasFailures(s.key, c.Address)) {
		return s, nil
	}
	switch {
	case isTicket:
		s, err = auth.byTicket(ctx, c, t)
	case c.Token != "":
		s, err = auth.byToken(ctx, c)
	case c.User != "":
		s, err = auth.byPassword(ctx, c)
	default:
		err = errWrong
	}
	if err == nil {
		cache.add(c, s)
	}
	return s, err
}

func (auth *Authorizer) byPassword(ctx context.Context, c parley.Credentials) (*service, error) {
	a, err := auth.verify(ctx, c)
	if err == nil {
		err = auth.checkEnabled(ctx, a)
	}
	if err != nil {
		return nil, err
	}
	auth.rehash(ctx, a, c.Password)
	return auth.passwordService(c, &a), nil
}

// passwordService returns the service for a user who has logged in with a password or a ticket.
func (auth *Authorizer) passwordService(c parley.Credentials, a *parley.Account) *service {
	return &service{
		auth: auth, address: c.Address, key: a.Key, protected: a.Protected,
		actor: &parley.Actor{User: a.Name, Incarnation: a.Incarnation, Credential: a.Changed},
	}
}

// verify checks a user name and password, and returns the account. It takes just as long for a
// user that does not exist, so that timing does not reveal names.
func (auth *Authorizer) verify(ctx context.Context, c parley.Credentials) (a parley.Account, err error) {
	if a, err = auth.cluster.Account(c.User); err != nil {
		return a, err
	}
	if a.Key != "" { // all spellings of the name share one rate limit
		c.User = a.Key
	}
	leave, suspect, err := auth.limiter.enter(ctx, c, a.Verifier != "")
	if err != nil {
		return a, err
	}
	defer func() { leave(err == nil) }()
	right, err := auth.hasher.verify(ctx, suspect, a.Verifier, c.Password)
	if err == nil && !right {
		tried := a.Verifier
		if a, err = auth.account(ctx, c.User); err == nil && a.Verifier != tried {
			right, err = auth.hasher.verify(ctx, suspect, a.Verifier, c.Password)
		}
	}
	if err == nil && !right {
		err = errWrong
	}
	return a, err
}

// rehash upgrades a stored password hash that was made with other parameters. It is best effort.
func (auth *Authorizer) rehash(ctx context.Context, a parley.Account, password parley.Secret) {
	if p, _, _, err := parseVerifier(a.Verifier); err != nil || p == auth.cfg.Params {
		return
	}
	verifier, err := auth.hasher.hash(ctx, false, password)
	if err == nil {
		root := &parley.Actor{Root: true}
		c := parley.StorePassword{User: a.Name, Verifier: verifier, Was: a.Changed, Rehash: true}
		_, err = parley.Do(ctx, auth.cluster, parley.Request{Command: c, As: root})
	}
	if err != nil {
		auth.cfg.Logger.Debug("password not hashed anew", "user", a.Name, "error", err)
	}
}

func (auth *Authorizer) byToken(ctx context.Context, c parley.Credentials) (*service, error) {
	user, hash, err := parley.ParseToken(c.Token)
	if err != nil {
		return nil, errWrong
	}
	a, err := auth.cluster.Account(user)
	t := auth.findToken(&a, hash)
	if err == nil && t == nil { // perhaps this node does not know it yet
		leave, _, err := auth.limiter.enter(ctx, c, false)
		if err != nil {
			return nil, err
		}
		a, err = auth.account(ctx, user)
		t = auth.findToken(&a, hash)
		// Without a majority, the token may be right, and its retries must not run into the rate limit.
		unchecked := parley.CodeOf(err) == parley.CodeNoQuorum && ctx.Err() == nil
		leave(t != nil || unchecked)
		if err != nil {
			return nil, err
		}
	}
	switch {
	case err != nil:
		return nil, err
	case t == nil:
		return nil, errWrong
	}
	if err := auth.checkEnabled(ctx, a); err != nil {
		return nil, err
	}
	return &service{
		auth: auth, address: c.Address, key: a.Key, protected: a.Protected,
		scope: t.Scope, room: t.Room, label: t.Label, urgent: t.Urgent, expires: t.Expires,
		actor: &parley.Actor{User: a.Name, Incarnation: a.Incarnation, Credential: uint64(hash.ID()), ByToken: true},
	}, nil
}

// account returns a user's current credentials. It first runs a linearizable query, which makes
// this node catch up with the leader, unless ctx allows stale reads and there is no majority.
func (auth *Authorizer) account(ctx context.Context, user string) (parley.Account, error) {
	if _, err := auth.cluster.Get(ctx, parley.Inbox{User: user, Limit: -1}); err != nil {
		return parley.Account{}, err
	}
	return auth.cluster.Account(user)
}
