package auth

import (
	"context"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/fsm"
)

// newNode is a cluster that has applied nothing yet, and so prepares each request for the log.
type newNode struct{ *parleytest.Fake }

func (n newNode) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	if answer, answered := new(fsm.Batch).Add(r); answered {
		done(answer, nil)
		return
	}
	n.Fake.Start(ctx, r, done)
}

func TestFirstCommandOfANewNodeMayHaveAPassword(t *testing.T) {
	fake := parleytest.NewFake()
	defer fake.Close()
	first := parley.Request{
		Session: parley.NewSessionID(0), Seq: 1,
		Command: parley.CreateUser{Name: "ann", Password: annsPassword},
	}
	answers := make(chan parley.Result, 1)
	quick(Config{Cluster: newNode{fake}}).Root().Start(t.Context(), first, func(r parley.Result, err error) {
		if err != nil {
			t.Error(err)
		}
		answers <- r
	})
	if r := <-answers; r.Code != parley.CodeSessionOver || r.Index == 0 {
		t.Errorf("got %v (%s) with index %d, want an index for the session", r.Code, r.Detail, r.Index)
	}
}
