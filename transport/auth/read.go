package auth

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/name"
)

// Get implements [parley.Service]. It checks the caller's login after the query has run, because only
// then is this node known to have applied every revocation that precedes the answer.
//
// Gateways call Get from many goroutines. It recovers from a panic, so that a bug fails only the
// query and not the whole node.
func (s *service) Get(ctx context.Context, q parley.Query) (r parley.Result, err error) {
	defer func() {
		if p := recover(); p != nil {
			s.auth.cfg.Logger.Error("panic while answering a query",
				"query", fmt.Sprintf("%T", q), "panic", p, "stack", string(debug.Stack()))
			r, err = parley.Result{}, parley.Errorf(parley.CodeUnsupported, "a bug in the node: it cannot answer this query")
		}
	}()
	q = s.setReader(q)
	refusal, owner := s.permitQuery(q)
	if refusal.Code != parley.CodeOK {
		return refusal, nil
	}
	spec, _ := parley.QuerySpecOf(q)
	if spec.Observable {
		if err := s.mayRead(owner, 0); err != nil {
			return splitError(err)
		}
	}
	r, err = s.auth.cluster.Get(ctx, q)
	if err != nil {
		return r, err
	}
	if spec.Access == parley.QueryPublic {
		return r, nil
	}
	if err := s.mayRead(owner, r.Incarnation); err != nil {
		return splitError(err)
	}
	if spec.Access == parley.QueryAdministrator {
		if err := s.checkRole(); err != nil {
			return splitError(err)
		}
	}
	if spec.Consistency == parley.ReadMayBeStale {
		s.logStaleRead(ctx, owner)
	}
	return r, nil
}

// splitError converts an error to the results of Get: a definite refusal becomes a Result, and any
// other failure stays an error.
func splitError(err error) (parley.Result, error) {
	if parley.CodeOf(err).IsAnswer() {
		return parley.Refusal(err), nil
	}
	return parley.Result{}, err
}

// setReader overwrites the fields of a query that say who is asking, so that a client that has logged
// in cannot claim another name, and only root sees hidden rooms.
func (s *service) setReader(q parley.Query) parley.Query {
	spec, _ := parley.QuerySpecOf(q)
	if spec.Reader.Rule == parley.ReaderReplaced && !s.anonymous() && !s.root() {
		q = withField(q, spec.Reader.Field, s.actor.User)
	}
	return s.restrictOptions(q)
}

// restrictOptions sets those options of single queries that depend on the caller's rights.
func (s *service) restrictOptions(q parley.Query) parley.Query {
	switch q := q.(type) {
	case parley.Rooms:
		q.All = s.root()
		return q
	case parley.ShowRoom:
		q.All = s.root()
		return q
	case parley.Search:
		q.ExactIn = s.room != ""
		if s.room != "" && (q.In == "" || name.Same("#"+q.In, s.room)) {
			q.In = s.room
		}
		return q
	case parley.Presence:
		q.Typing = q.Typing && s.permitRoom(q.Conversation, parley.ScopeSend).Code == parley.CodeOK
		return q
	case parley.GetReport:
		q.SentWith = 0
		if s.scope == parley.ScopeSend {
			q.SentWith = parley.TokenID(s.actor.Credential)
		}
		return q
	}
	return q
}

// fieldOf returns a string field that the query's [parley.QuerySpec] names, or "" if it names none.
func fieldOf(q parley.Query, field string) string {
	if field == "" {
		return ""
	}
	return reflect.ValueOf(q).FieldByName(field).String()
}

// withField returns a copy of a query with a new value in a string field.
func withField(q parley.Query, field, value string) parley.Query {
	changed := reflect.New(reflect.TypeOf(q)).Elem()
	changed.Set(reflect.ValueOf(q))
	changed.FieldByName(field).SetString(value)
	return changed.Interface().(parley.Query)
}

// permitQuery checks the rights for a query that can be decided before it runs, such as the token's
// scope. It refuses a query that has no [parley.QuerySpec]. If the query reads as a user whom the caller
// has not logged in as, owner is that user's name, and mayRead must still check that the user is unprotected.
func (s *service) permitQuery(q parley.Query) (refusal parley.Result, owner string) {
	spec, _ := parley.QuerySpecOf(q)
	switch {
	case s.readOnly && spec.Consistency == parley.ReadLinearizable:
		return needsFullLogin, ""
	case s.anonymous() && spec.Access == parley.QueryAdministrator:
		return parley.NeedsAdmin, ""
	case s.anonymous() && spec.Access != parley.QueryPublic && s.auth.cluster.Policy().Auth == parley.AuthRequired:
		return parley.NeedsLogin, ""
	}
	reader, room := fieldOf(q, spec.Reader.Field), fieldOf(q, spec.RoomField)
	switch spec.Access {
	case parley.QueryPublic, parley.QueryAnyScope:
		return parley.Result{}, ""
	case parley.QueryAdministrator: // Get checks the role
		return s.permitScope(spec.Scope), ""
	case parley.QueryShared:
		return s.permitRoom(room, spec.Scope), s.claimedName(reader)
	case parley.QuerySender:
		if s.root() {
			return parley.NeedsOwner, ""
		}
		return s.permitRoom(room, spec.Scope), s.claimedName(reader)
	case parley.QueryPager:
		if s.anonymous() || s.root() {
			return parley.UrgentNeedsLogin, ""
		}
		return s.permitScope(spec.Scope), ""
	case parley.QueryPrivate:
		return s.permitPrivate(spec, reader, room)
	case parley.QueryReport:
		if q.(parley.GetReport).SentWith != 0 {
			return s.permitRoom(room, parley.ScopeSend), ""
		}
		return s.permitPrivate(spec, reader, room)
	case parley.QueryTokens:
		switch {
		case q.(parley.Tokens).Room != "":
			return s.permitReading(reader)
		case s.root():
			return parley.Result{}, ""
		case s.anonymous():
			return parley.NeedsLogin, ""
		case !s.isSelf(reader):
			return parley.NeedsOwner, ""
		}
		return s.permitScope(spec.Scope), ""
	}
	return parley.Result{Code: parley.CodePermissionDenied, Detail: fmt.Sprintf("no rule allows the query %T", q)}, ""
}

// permitPrivate is permitQuery for [parley.QueryPrivate].
func (s *service) permitPrivate(spec parley.QuerySpec, reader, room string) (refusal parley.Result, owner string) {
	if s.room != "" && spec.RoomField != "" {
		return s.permitRoom(room, spec.Scope), ""
	}
	if spec.Scope != parley.ScopeRead { // permitReading checks only for that scope
		if refusal := s.permitScope(spec.Scope); refusal.Code != parley.CodeOK {
			return refusal, ""
		}
	}
	return s.permitReading(reader)
}

// claimedName returns the name that an anonymous client claims, or "" for any other caller.
func (s *service) claimedName(by string) string {
	if s.anonymous() {
		return by
	}
	return ""
}

// permitReading checks a request to read a user's private data, such as the mailbox. If the caller has
// not logged in as that user, owner is the user's name, and mayRead must still check that the user is
// unprotected.
func (s *service) permitReading(user string) (refusal parley.Result, owner string) {
	switch {
	case user == "": // an empty owner would be mistaken for the caller's own data
		const detail = "the request does not say who asks: log in with a password or a token, or name the user"
		return parley.Result{Code: parley.CodeNoSuchUser, Detail: detail}, ""
	case s.anonymous():
		return parley.Result{}, user
	case s.isSelf(user):
		user = ""
	case s.root() || s.auth.cluster.Policy().Auth == parley.AuthRequired:
		return parley.NeedsOwner, user
	}
	return s.permitScope(parley.ScopeRead), user
}

// mayRead returns an error if the caller's login is no longer valid, or if the caller may not read
// another user's data. That is allowed only if logins are optional and the user is unprotected:
// enabled, and without a password. owner is that user's name, or "" if there is none. inc is the
// incarnation of the user whose data was read, or 0 if it is unknown.
func (s *service) mayRead(owner string, inc parley.Incarnation) error {
	if err := s.checkLogin(); err != nil {
		return err
	}
	refusal := parley.NeedsOwner
	if s.anonymous() {
		refusal = parley.NeedsLogin
	}
	switch {
	case s.root(), owner == "" && !s.anonymous():
		return nil
	case s.auth.cluster.Policy().Auth == parley.AuthRequired:
		return refusal.Err()
	case owner == "":
		return nil
	}
	// Checking after the read is safe, because a password is never removed: a user who has none now had
	// none then. If the user was disabled then and is enabled now, anybody may read the data anyway.
	a, err := s.auth.cluster.Account(owner)
	switch {
	case err != nil:
		return err
	case a.Verifier != "", a.Disabled:
		return refusal.Err()
	case inc != 0 && a.Incarnation != inc:
		return parley.Errorf(parley.CodeInterrupted, "the user was deleted meanwhile")
	}
	return nil
}

// watch is an open subscription to a user's messages, which lasts only as long as the caller is
// allowed to read them.
type watch struct {
	s    *service
	user string // the owner of the mailbox; "" if that is the caller
	// checked is 1 + the cluster's revision at the last successful check, or 0 if there has been none.
	checked atomic.Uint64

	ctx  context.Context
	end  context.CancelCauseFunc // cancels ctx, which ends the watch
	next parley.Next             // returns the next message of the underlying subscription
}

// nextPermitted returns the watch's next message, or an error if the caller may no longer read it.
func (w *watch) nextPermitted() (m parley.Message, ok bool, err error) {
	m, ok, err = w.next()
	if ok {
		err = w.check()
	} else if err != nil && canceledByRefusal(w.ctx) {
		err = context.Cause(w.ctx)
	}
	if err != nil {
		return parley.Message{}, false, err
	}
	return m, ok, nil
}

// check returns an error if the watch is no longer allowed. It skips the work if no account or policy
// has changed since the last check, and the caller's login cannot expire.
func (w *watch) check() error {
	revision := w.s.auth.cluster.Revision() + 1
	if w.checked.Load() == revision && w.s.expires.IsZero() {
		return nil
	}
	err := w.s.mayRead(w.user, 0)
	if err == nil {
		w.checked.Store(revision)
	}
	return err
}

// Watch implements [parley.Service].
func (s *service) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return parley.Messages(ctx, s, user, after)
}

// Subscribe implements [parley.Subscriber]. It checks the caller's rights again before each message.
// An idle watch is checked periodically by [Authorizer.sweep].
func (s *service) Subscribe(ctx context.Context, user string, after parley.MessageID, ready func()) parley.Next {
	if s.readOnly {
		return parley.Ended(needsFullLogin.Err())
	}
	refusal, owner := s.permitReading(user)
	w := &watch{s: s, user: owner}
	err := refusal.Err()
	if err == nil {
		err = w.check()
	}
	if err != nil {
		return parley.Ended(err)
	}
	w.ctx, w.end = context.WithCancelCause(ctx)
	if err := s.auth.addWatch(w); err != nil {
		w.end(err)
		return parley.Ended(err)
	}
	context.AfterFunc(w.ctx, w.unregister)
	w.next = parley.Subscribe(w.ctx, s.auth.cluster, user, after, ready)
	return w.nextPermitted
}

// maxWatches limits the number of watches on a node, because each needs 2 KiB of memory, and one
// connection can open hundreds. Once half of them are in use, each client address gets a quota.
const maxWatches = 1 << 15

// addWatch registers a watch for the periodic check of its rights. It returns an error if the node or
// the client's address has too many watches.
func (auth *Authorizer) addWatch(w *watch) error {
	auth.mu.Lock()
	defer auth.mu.Unlock()
	address := w.s.address
	quota := fair.Quota(address, auth.maxWatches, len(auth.watches))
	if auth.watching[address] >= quota || len(auth.watches) >= auth.maxWatches {
		return parley.Errorf(parley.CodeOverloaded, "too many watches from %s: limit %d at the moment",
			describeAddress(address), quota).WithReason(parley.ReasonTooManyWatches)
	}
	auth.watching[address]++
	auth.watches[w] = struct{}{}
	if len(auth.watches) == 1 {
		auth.sweeper = time.AfterFunc(auth.cfg.Sweep, auth.sweep)
	}
	return nil
}

// unregister forgets a watch that has ended, and releases its part of the address's quota.
func (w *watch) unregister() {
	auth := w.s.auth
	auth.mu.Lock()
	defer auth.mu.Unlock()
	delete(auth.watches, w)
	if len(auth.watches) == 0 {
		auth.sweeper.Stop()
	}
	auth.watching[w.s.address]--
	if auth.watching[w.s.address] == 0 {
		delete(auth.watching, w.s.address)
	}
}

// canceledByRefusal reports whether a watch's context was canceled because the caller has lost the
// right to it.
func canceledByRefusal(ctx context.Context) bool {
	err := context.Cause(ctx)
	return err != nil && parley.CodeOf(err).IsAnswer()
}

// sweep ends the watches that are no longer allowed, such as those of a revoked token. It reschedules
// itself as long as there are watches.
func (auth *Authorizer) sweep() {
	auth.mu.Lock()
	watches := slices.Collect(maps.Keys(auth.watches))
	auth.mu.Unlock()
	for _, w := range watches {
		if err := w.check(); err != nil && parley.CodeOf(err).IsAnswer() {
			w.end(err)
		}
	}
	auth.mu.Lock()
	defer auth.mu.Unlock()
	if len(auth.watches) > 0 {
		auth.sweeper.Reset(auth.cfg.Sweep)
	}
}
