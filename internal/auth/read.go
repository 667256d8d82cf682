package auth

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/fair"
)

// Get implements [parley.Service]. It checks the login after the answer was made, because
// then this node knows everything that the answer reflects.
//
// Gateways call Get on many goroutines. If it panics, only the query fails, and not the node.
func (s *service) Get(ctx context.Context, q parley.Query) (r parley.Result, err error) {
	defer func() {
		if p := recover(); p != nil {
			s.auth.cfg.Logger.Error("panic while answering a query", "query", fmt.Sprintf("%T", q), "panic", p, "stack", string(debug.Stack()))
			r, err = parley.Result{}, parley.Errorf(parley.CodeUnsupported, "a bug in the node: it cannot answer this query")
		}
	}()
	q = s.setReader(q)
	refusal, concerns := s.permitQuery(q)
	if refusal.Code != parley.CodeOK {
		return refusal, nil
	}
	// For these, the answer is too late for the check. Others hear of a presence, and the time that a
	// search takes tells what it has found.
	switch q.(type) {
	case parley.Presence, parley.Search:
		if err := s.mayRead(concerns, 0); err != nil {
			return refused(err)
		}
	}
	if r, err = s.auth.cluster.Get(ctx, q); err != nil {
		return r, err
	}
	switch q.(type) {
	case parley.GetPolicy, parley.OpenSession:
		return r, nil
	}
	if err := s.mayRead(concerns, r.Incarnation); err != nil {
		return refused(err)
	}
	return r, nil
}

// refused returns an error as Get returns it.
func refused(err error) (parley.Result, error) {
	if parley.CodeOf(err).IsAnswer() {
		return parley.Refusal(err), nil
	}
	return parley.Result{}, err
}

// setReader sets who asks in a query about rooms.
func (s *service) setReader(q parley.Query) parley.Query {
	by := func(name string) string {
		if s.anonymous() || s.admin() {
			return name
		}
		return s.actor.User
	}
	switch q := q.(type) {
	case parley.Rooms:
		q.By, q.All = by(q.By), s.admin()
		return q
	case parley.ShowRoom:
		q.By, q.All = by(q.By), s.admin()
		return q
	case parley.History:
		q.By = by(q.By)
		return q
	case parley.Search:
		q.By, q.In = by(q.By), cmp.Or(q.In, s.room)
		return q
	case parley.Presence:
		q.By = by(q.By)
		q.Typing = q.Typing && s.permitRoom(q.Conversation, parley.ScopeSend).Code == parley.CodeOK
		return q
	case parley.MaySend:
		q.From = by(q.From)
		return q
	}
	return q
}

// permitQuery returns a refusal, or the name of another user whose data the query asks for.
func (s *service) permitQuery(q parley.Query) (refusal parley.Result, concerns string) {
	switch q.(type) {
	case parley.GetPolicy, parley.OpenSession:
		return parley.Result{}, ""
	case parley.Invites:
		if !s.admin() {
			return parley.NeedsAdmin, ""
		}
		return parley.Result{}, ""
	}
	if s.anonymous() && s.auth.cluster.Policy().Auth == parley.AuthRequired {
		return parley.NeedsLogin, ""
	}
	switch q := q.(type) {
	case parley.Status:
		return parley.Result{}, ""
	case parley.Users:
		return s.permitScope(parley.ScopeRead), ""
	case parley.Rooms:
		return s.permitScope(parley.ScopeRead), s.claimed(q.By)
	case parley.ShowRoom:
		return s.permitRoom(q.Name, parley.ScopeRead), s.claimed(q.By)
	case parley.History:
		if s.room != "" {
			return s.permitRoom(q.Of, parley.ScopeRead), ""
		}
		return s.permitReading(q.By)
	case parley.GetProfile: // it can have secrets of devices
		if refusal := s.permitScope(parley.ScopeFull); refusal.Code != parley.CodeOK {
			return refusal, ""
		}
		return s.permitReading(q.User)
	case parley.Search:
		return s.permitQuery(parley.History{Of: q.In, By: q.By})
	case parley.Conversations:
		return s.permitReading(q.User)
	case parley.Presence:
		return s.permitReading(q.By)
	case parley.MaySend:
		if s.admin() {
			return parley.NeedsOwner, ""
		}
		return s.permitRoom(q.To, parley.ScopeSend), s.claimed(q.From)
	case parley.Inbox:
		return s.permitReading(q.User)
	case parley.Tokens:
		switch {
		case q.Room != "":
			return s.permitReading(q.User)
		case s.admin():
			return parley.Result{}, ""
		case s.anonymous():
			return parley.NeedsLogin, ""
		case !s.self(q.User):
			return parley.NeedsOwner, ""
		}
		return s.permitScope(parley.ScopeFull), ""
	}
	return parley.Result{Code: parley.CodePermissionDenied, Detail: fmt.Sprintf("no rule allows the query %T", q)}, ""
}

// claimed returns the name that a client without a login says it has.
func (s *service) claimed(by string) string {
	if s.anonymous() {
		return by
	}
	return ""
}

// permitReading returns a refusal to read a mailbox, or the name of its user if that is not
// the one that has logged in. Then mayRead checks whether that user has a password.
func (s *service) permitReading(user string) (refusal parley.Result, concerns string) {
	switch {
	case user == "": // "" would mean the user that has logged in
		return parley.Result{Code: parley.CodeNoSuchUser, Detail: `no user is named ""`}, ""
	case s.anonymous():
		return parley.Result{}, user
	case s.self(user):
		user = ""
	case s.admin() || s.auth.cluster.Policy().Auth == parley.AuthRequired:
		return parley.NeedsOwner, user
	}
	return s.permitScope(parley.ScopeRead), user
}

// mayRead returns an error if the caller must not see an answer. concerns is the name from
// permitQuery, and inc is its incarnation if it is known.
func (s *service) mayRead(concerns string, inc parley.Incarnation) error {
	if err := s.check(); err != nil {
		return err
	}
	refusal := parley.NeedsOwner
	if s.anonymous() {
		refusal = parley.NeedsLogin
	}
	switch {
	case s.admin(), concerns == "" && !s.anonymous():
		return nil
	case s.auth.cluster.Policy().Auth == parley.AuthRequired:
		return refusal.Err()
	case concerns == "":
		return nil
	}
	// A user never loses its password. If the same user has none now, it had none when the
	// answer was made. If it was disabled then, and is not any more, everybody may see the answer.
	a, err := s.auth.cluster.Account(concerns)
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

// watch is an open watch.
type watch struct {
	s       *service
	user    string        // the owner of the mailbox; "" for the user that has logged in
	checked atomic.Uint64 // revision of the last successful check, plus 1

	ctx  context.Context
	end  context.CancelCauseFunc // of ctx
	next parley.Next             // of the cluster's subscription
}

// permitted returns the next message if that is still allowed.
func (w *watch) permitted() (m parley.Message, ok bool, err error) {
	if m, ok, err = w.next(); ok {
		err = w.check()
	} else if err != nil && ended(w.ctx) {
		err = context.Cause(w.ctx)
	}
	if err != nil {
		return parley.Message{}, false, err
	}
	return m, ok, nil
}

// check returns an error if the watch is no longer allowed. It is quick if no account has
// changed.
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

// Subscribe implements [parley.Subscriber]. It checks the login before each message. While no
// message arrives, sweep checks it.
func (s *service) Subscribe(ctx context.Context, user string, after parley.MessageID, ready func()) parley.Next {
	refusal, concerns := s.permitReading(user)
	w := &watch{s: s, user: concerns}
	err := refusal.Err()
	if err == nil {
		err = w.check()
	}
	if err != nil {
		return parley.Ended(err)
	}
	w.ctx, w.end = context.WithCancelCause(ctx)
	if err := s.auth.add(w); err != nil {
		w.end(err)
		return parley.Ended(err)
	}
	context.AfterFunc(w.ctx, w.leave)
	w.next = parley.Subscribe(w.ctx, s.auth.cluster, user, after, ready)
	return w.permitted
}

// maxWatches is the maximum number of watches on a node. One connection can have hundreds, and each needs
// 2 KiB of memory. As with connections, each address has a limit when few are free.
const maxWatches = 1 << 15

// add adds a watch for sweep. It returns an error if there are too many from the same address.
func (auth *Authorizer) add(w *watch) error {
	auth.mu.Lock()
	defer auth.mu.Unlock()
	if most := fair.Quota(w.s.address, auth.maxWatches, len(auth.watches)); auth.watching[w.s.address] >= most || len(auth.watches) >= auth.maxWatches {
		return parley.Errorf(parley.CodeOverloaded, "too many watches from %s: limit %d at the moment", describeAddress(w.s.address), most).
			WithReason(parley.ReasonTooManyWatches)
	}
	auth.watching[w.s.address]++
	if auth.watches[w] = struct{}{}; len(auth.watches) == 1 {
		auth.sweeper = time.AfterFunc(auth.cfg.Sweep, auth.sweep)
	}
	return nil
}

// leave is called when the watch has ended.
func (w *watch) leave() {
	auth := w.s.auth
	auth.mu.Lock()
	defer auth.mu.Unlock()
	if delete(auth.watches, w); len(auth.watches) == 0 {
		auth.sweeper.Stop()
	}
	if auth.watching[w.s.address]--; auth.watching[w.s.address] == 0 {
		delete(auth.watching, w.s.address)
	}
}

// ended returns whether sweep has ended a watch.
func ended(ctx context.Context) bool {
	err := context.Cause(ctx)
	return err != nil && parley.CodeOf(err).IsAnswer()
}

// sweep ends the watches that are no longer allowed. It runs again as long as there are
// watches.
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
