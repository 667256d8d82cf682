package node

import (
	"context"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/transport/auth"
)

// The login of a deleted user becomes invalid on every node, even if a new user has the same name.
func TestLoginOfPreviousUser(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	here, there := auth.New(auth.Config{Cluster: c.follower()}), auth.New(auth.Config{Cluster: c.leader()})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	do := func(svc parley.Service, cmd parley.Command) parley.Result {
		t.Helper()
		for {
			r, err := parley.Do(ctx, svc, parley.Request{Command: cmd})
			if err == nil {
				return r
			}
			if !parley.CodeOf(err).NotApplied() || ctx.Err() != nil {
				t.Fatalf("%T: %v", cmd, err)
			}
		}
	}
	const password = "ann's password"
	for _, name := range []string{"ann", "bob"} {
		if r := do(there.Root(), parley.CreateUser{Name: name, Password: password}); r.Code != parley.CodeOK {
			t.Fatalf("%+v", r)
		}
	}
	do(there.Root(), parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired}.AsChange()})
	login := func(g *auth.Authorizer) parley.Service {
		t.Helper()
		svc, _, err := g.Login(ctx, parley.Credentials{User: "ann", Password: password})
		if err != nil {
			t.Fatal(err)
		}
		return svc
	}
	ann := login(here) // this node may have to ask the leader
	if r := do(ann, parley.Send{To: "bob", Body: "one"}); r.Code != parley.CodeOK {
		t.Fatalf("%+v", r)
	}
	for range 5 {
		do(there.Root(), parley.DeleteUser{Name: "ann"})
		do(there.Root(), parley.CreateUser{Name: "ann", Password: password})
		for _, cmd := range []parley.Command{
			parley.Send{To: "bob", Body: "from beyond"}, parley.Ack{User: "ann", UpTo: 1}, parley.DeleteUser{Name: "ann"},
			parley.AddToken{User: "ann", Token: parley.Token{Hash: parley.Hash{1}}},
		} {
			if r := do(ann, cmd); r.Code != parley.CodeUnauthenticated {
				t.Errorf("%T by the former ann: %+v", cmd, r)
			}
		}
		if r, err := ann.Get(ctx, parley.Inbox{User: "ann"}); err == nil && r.Code == parley.CodeOK {
			t.Errorf("the former ann reads the mail of the new one: %+v", r)
		}
		ann = login(here)
		if r := do(ann, parley.Send{To: "bob", Body: "from the new one"}); r.Code != parley.CodeOK {
			t.Errorf("the new ann: %+v", r)
		}
	}
}
