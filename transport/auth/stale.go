package auth

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// errUnconfirmed replaces the refusal of a login at a node without a majority. It is not
// CodeUnauthenticated, at which a client would discard credentials that the other nodes may accept.
var errUnconfirmed = parley.Errorf(parley.CodeNoQuorum,
	"the user, the password or the token is wrong or has expired, as far as this node knows; "+
		"it reaches no majority, so it may have missed a change").WithReason(parley.ReasonCredentialsUnconfirmed)

var needsFullLogin = parley.Result{Code: parley.CodePermissionDenied, Reason: parley.ReasonReadOnlyTicket,
	Detail: "this ticket is from a node without a majority, and only reads: log in with the password again"}

// loginStale is Login for a context that allows stale reads. If this node reaches a majority, it is an
// ordinary login. Otherwise the node's own state decides, with the same rate limits, and a password
// gets a ticket that only reads.
func (auth *Authorizer) loginStale(ctx context.Context, c parley.Credentials) (parley.Service, parley.Identity, error) {
	own, reads := parley.WithStale(ctx)
	if _, err := auth.cluster.Get(own, parley.GetPolicy{}); err != nil {
		return nil, parley.Identity{}, err
	}
	if reads.AsOf().IsZero() {
		return auth.login(parley.WithoutStale(ctx), c)
	}
	parley.StaleReadsOf(ctx).Record(reads.AsOf())
	svc, id, err := auth.login(ctx, c)
	if err != nil && parley.CodeOf(err).IsAnswer() {
		err = errUnconfirmed
	}
	return svc, id, err
}

// staleReaders limits the log lines about stale reads to one an hour for each reader.
type staleReaders struct {
	lines fair.LogLines

	mu     sync.Mutex
	logged map[staleReader]time.Time
}

type staleReader struct{ user, address string }

const (
	logReaderEvery  = time.Hour
	maxStaleReaders = 4096
)

// allow reports whether to log this reader now, and how many lines were dropped since the previous one.
func (r *staleReaders) allow(reader staleReader, now time.Time) (ok bool, dropped int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last, seen := r.logged[reader]; seen && now.Sub(last) < logReaderEvery {
		return false, 0
	}
	if ok, dropped = r.lines.Allow(now); !ok {
		return false, 0
	}
	if r.logged == nil || len(r.logged) >= maxStaleReaders {
		r.logged = make(map[staleReader]time.Time)
	}
	r.logged[reader] = now
	return true, dropped
}

// logStaleRead logs the caller if it has got a stale answer, so that an administrator can see who has
// read with rights that the majority may have taken away. owner is the name that an anonymous client
// has claimed, if any.
func (s *service) logStaleRead(ctx context.Context, owner string) {
	asOf := parley.StaleReadsOf(ctx).AsOf()
	if asOf.IsZero() {
		return
	}
	reader := staleReader{user: fmt.Sprintf("%.80s", owner), address: s.address}
	if !s.anonymous() {
		reader.user = s.actor.User
	}
	if ok, dropped := s.auth.staleReaders.allow(reader, time.Now()); ok {
		s.auth.cfg.Logger.Info("stale read without a majority",
			"user", reader.user, "address", reader.address, "as_of", asOf.UTC(), "unlogged_before", dropped)
	}
}
