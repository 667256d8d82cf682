package node

import (
	"context"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
)

func TestQueriesReleaseTheirSlotWhileTheyWaitForOtherNodes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	n := c.follower()
	must(t, n, parley.CreateUser{Name: "ann"})
	must(t, n, parley.CreateUser{Name: "bob"})
	for _, tc := range []struct {
		query parley.Query
		waits int
	}{
		{parley.Inbox{User: "ann"}, 1},
		{parley.Status{}, 1},
		{parley.Presence{Conversation: "bob", By: "ann"}, 2}, // for the read index, and for who is online
	} {
		released := 0
		job := &fair.Job{Acquire: func(context.Context) (func(), error) { return func() { released++ }, nil }}
		if err := job.Begin(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := parley.Ask(fair.WithJob(deadline(t, patience), job), n, tc.query); err != nil {
			t.Fatal(err)
		}
		if released != tc.waits {
			t.Errorf("%T released its slot %d times, want %d", tc.query, released, tc.waits)
		}
	}
}
