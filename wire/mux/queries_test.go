package mux

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/wire"
)

// farService is a service whose queries first wait for other nodes, and then return a full page.
type farService struct {
	fake
	waiting, computed atomic.Int64
}

func newFarService(wait func()) *farService {
	s := &farService{}
	s.get = func(ctx context.Context, _ parley.Query) (parley.Result, error) {
		err := fair.Suspend(ctx, func() error {
			s.waiting.Add(1)
			defer s.waiting.Add(-1)
			wait()
			return nil
		})
		if err != nil {
			return parley.Result{}, err
		}
		s.computed.Add(1)
		return parley.Result{Detail: strings.Repeat("x", pageSpace-100)}, nil
	}
	return s
}

func TestQueriesThatWaitForOtherNodesDelayNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 150 * time.Millisecond
		svc := newFarService(func() { time.Sleep(roundTrip) })
		c := connect(t, svc, ServerConfig{Queries: fair.NewSemaphore(2, "queries")}, ConnConfig{})
		began := time.Now()
		var queries sync.WaitGroup
		for range 100 {
			queries.Go(func() {
				if _, err := c.Get(t.Context(), parley.Inbox{}); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		if o := <-c.do(send(1, "hello")); o.err != nil || time.Since(began) > 0 {
			t.Errorf("a command behind the queries: %v after %v", o.err, time.Since(began))
		}
		queries.Wait()
		if took := time.Since(began); took != roundTrip {
			t.Errorf("the queries took %v, want one round trip of %v", took, roundTrip)
		}
	})
}

// A client that reads nothing can neither pile up queries, nor have their answers computed, nor hold a slot.
func TestSuspendedQueriesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const suspended, pages = 20, 4
		answered := make(chan struct{})
		svc := newFarService(func() { <-answered })
		cfg := ServerConfig{
			Queries: fair.NewSemaphore(8, "queries"), Suspended: fair.NewBudget(suspended, "suspended queries"),
			MaxBuffered: pages * pageSpace,
		}
		r, served := connectRaw(t, svc, cfg)
		var frames []wire.Frame
		for id := range uint64(50) {
			frames = append(frames, wire.Frame{Kind: wire.KindGet, ID: id + 1, Query: parley.Inbox{}})
		}
		r.send(frames...)
		synctest.Wait()
		if n := svc.waiting.Load(); n != suspended+pages {
			t.Errorf("%d queries wait for other nodes, want %d suspended and %d with space", n, suspended, pages)
		}
		close(answered)
		synctest.Wait()
		if n := svc.computed.Load(); n != pages {
			t.Errorf("%d answers were computed, but there is space for %d", n, pages)
		}
		if !cfg.Queries.TryAcquire("", cfg.Queries.Size()) {
			t.Error("a query holds a slot while it waits for the client")
		}
		<-served // after WriteTimeout
		if !cfg.Suspended.TryAcquire("", suspended) {
			t.Error("a query is still suspended after its connection has closed")
		}
	})
}

func TestDrainAnswersSuspendedQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, newFarService(func() { time.Sleep(time.Second) }), ServerConfig{}, ConnConfig{})
		var queries sync.WaitGroup
		for range 20 {
			queries.Go(func() {
				if _, err := c.Get(t.Context(), parley.Inbox{}); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		c.stop()
		queries.Wait()
	})
}
