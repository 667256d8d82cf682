package e2e

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
)

// TestLoginsSurviveFailover: after the leader has crashed, clients that have logged in with a password
// do not need it again. The new leader must take their tickets, because it would need long to hash the
// passwords of many clients.
func TestLoginsSurviveFailover(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	setup := harness.NewClient(t, c.Servers()...).Session()
	var crashed atomic.Bool
	sessions := make([]*parley.Session, 10)
	for i := range sessions {
		who := parley.Credentials{User: fmt.Sprintf("user%d", i), Password: "correct horse battery"}
		harness.MustDo(t, setup, parley.CreateUser{Name: who.User, Password: who.Password})
		login := func(context.Context) (parley.Credentials, error) {
			who := who
			if crashed.Load() {
				who.Password = "forgotten"
			}
			return who, nil
		}
		sessions[i] = harness.NewClientWith(t, client.Config{Servers: c.Servers(), Credentials: login}).Session()
	}
	send := func() {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
		defer cancel()
		var all sync.WaitGroup
		for i, s := range sessions {
			all.Go(func() {
				r, err := s.Do(ctx, parley.Send{To: fmt.Sprintf("user%d", i), Body: "hello"})
				if err := errors.Join(err, r.Err()); err != nil {
					t.Errorf("user%d: %v", i, err)
				}
			})
		}
		all.Wait()
	}
	send()
	crashed.Store(true)
	harness.Leader(t, c).Kill()
	send()
}
