package parleytest

import (
	"context"
	"fmt"
	"iter"
	"sync/atomic"

	"github.com/parley-chat/parley/api/parley"
)

// subscribed wraps a service so that Watch goes through Subscribe. That way the checks of watches
// also cover subscriptions, including the rules for when ready may be called.
type subscribed struct {
	parley.Service
	report func(format string, args ...any)
}

func (s subscribed) Watch(ctx context.Context, user string, after parley.MessageID) iter.Seq2[parley.Message, error] {
	return parley.Messages(ctx, s, user, after)
}

func (s subscribed) Subscribe(ctx context.Context, user string, after parley.MessageID, ready func()) parley.Next {
	var waiting atomic.Bool
	next := parley.Subscribe(ctx, s.Service, user, after, func() {
		if !waiting.Swap(false) {
			s.report("ready is called for %q, but nobody waits", user)
		}
		ready()
	})
	return func() (parley.Message, bool, error) {
		waiting.Store(true)
		m, ok, err := next()
		if ok || err != nil {
			if !waiting.Swap(false) {
				s.report("ready is called for %q before next returned %v, %v", user, m, err)
			}
		}
		return m, ok, err
	}
}

// asSubscribed returns a check that uses subscriptions for watches.
func asSubscribed(check func(*suite)) func(*suite) {
	return func(s *suite) {
		s.svc = subscribed{s.svc, func(format string, args ...any) { s.Error(fmt.Errorf(format, args...)) }}
		check(s)
	}
}
