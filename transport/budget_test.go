package transport

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/fair"
)

// farService is a service whose queries wait for other nodes for one round trip.
type farService struct {
	parley.Service
	roundTrip time.Duration
}

func (s farService) Get(ctx context.Context, _ parley.Query) (parley.Result, error) {
	return parley.Result{}, fair.Suspend(ctx, func() error {
		time.Sleep(s.roundTrip)
		return nil
	})
}

func TestQueriesWaitForOtherNodesTogetherUpToTheQuota(t *testing.T) {
	const roundTrip = 300 * time.Millisecond
	for name, tc := range map[string]struct {
		query  parley.Query
		count  int
		rounds time.Duration
	}{
		"queries":          {parley.History{}, maxSuspended / 2, 1},
		"searches":         {parley.Search{}, 20, 1},
		"beyond the quota": {parley.History{}, maxSuspended/2 + maxQueries + 1, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				far := func(string) parley.Service { return farService{roundTrip: roundTrip} }
				svc := NewBudget(nil).Service(far)("192.0.2.1")
				began := time.Now()
				var queries sync.WaitGroup
				for range tc.count {
					queries.Go(func() {
						if _, err := svc.Get(t.Context(), tc.query); err != nil {
							t.Error(err)
						}
					})
				}
				queries.Wait()
				if took := time.Since(began); took != tc.rounds*roundTrip {
					t.Errorf("%d queries took %v, want %v", tc.count, took, tc.rounds*roundTrip)
				}
			})
		})
	}
}

func TestOnlyRelayedWebhooksDoNotWaitForALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := parleytest.NewFake()
		defer fake.Close()
		b := NewBudget(func() (parley.Leader, <-chan struct{}) { return parley.Leader{}, nil })
		login := b.Login(func(_ context.Context, who parley.Credentials) (parley.Service, parley.Identity, error) {
			return fake, parley.Identity{User: who.User}, nil
		})
		for _, c := range []struct {
			user         string
			relay, waits bool
		}{
			{user: "#ops", relay: true},
			{user: "#ops", waits: true},
			{user: "ann", relay: true, waits: true},
		} {
			b.HasRelay = func() bool { return c.relay }
			svc, _, err := login(t.Context(), parley.Credentials{User: c.user})
			if err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			_, err = parley.Do(t.Context(), svc, parley.Request{Command: parley.Send{To: "#ops", Body: "disk full"}})
			if waited := time.Since(began); err != nil || (waited > 0) != c.waits {
				t.Errorf("%+v: waited %v, error %v", c, waited, err)
			}
		}
	})
}
