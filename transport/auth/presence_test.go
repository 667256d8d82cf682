package auth

import (
	"context"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

// TestPresenceOfOthers: neither an anonymous client nor a read-only token can report a user as typing.
func TestPresenceOfOthers(t *testing.T) {
	fake := parleytest.NewFake()
	defer fake.Close()
	told := &queries{Cluster: fake}
	guard := quick(Config{Cluster: told})
	if r, err := parley.NewSession(guard.Root()).Do(t.Context(), parley.CreateUser{Name: "ann", Password: annsPassword}); err != nil || r.Code != parley.CodeOK {
		t.Fatal(r, err)
	}
	told.last = nil
	writes := parley.Presence{Conversation: "bob", By: "ann", Typing: true}
	r, err := guard.Anonymous("10.0.0.9").Get(t.Context(), writes)
	if err != nil || r.Code != parley.CodeUnauthenticated || told.last != nil {
		t.Errorf("%+v, %v, and the cluster got %v", r, err, told.last)
	}
	ann, _, err := guard.Login(t.Context(), parley.Credentials{User: "ann", Password: annsPassword})
	if err != nil {
		t.Fatal(err)
	}
	for scope, want := range map[parley.Scope]bool{parley.ScopeFull: true, parley.ScopeRead: false} {
		text, hash := parley.NewToken("ann")
		if r, err := parley.NewSession(ann).Do(t.Context(), parley.AddToken{User: "ann", Token: parley.Token{Hash: hash, Scope: scope}}); err != nil || r.Code != parley.CodeOK {
			t.Fatal(r, err)
		}
		svc, _, err := guard.Login(t.Context(), parley.Credentials{Token: text})
		if err != nil {
			t.Fatal(err)
		}
		svc.Get(t.Context(), writes) // the fake may know nobody
		if told.last.(parley.Presence).Typing != want {
			t.Errorf("with a %v token, others see that ann writes: %v", scope, !want)
		}
	}
}

// TestAnonymousClientsStartNoSearch: the refusal must come before the search, or its timing would
// reveal whether a user's messages contain a word.
func TestAnonymousClientsStartNoSearch(t *testing.T) {
	fake := parleytest.NewFake()
	defer fake.Close()
	told := &queries{Cluster: fake}
	parley.Do(t.Context(), fake, parley.Request{Command: parley.StoreUser{Name: "ann", Verifier: "hashed"}}) // the refusal shows it
	r, err := quick(Config{Cluster: told}).Anonymous("10.0.0.9").Get(t.Context(), parley.Search{By: "ann"})
	if err != nil || r.Code != parley.CodeUnauthenticated || told.last != nil {
		t.Errorf("%+v, %v, and the cluster got %v", r, err, told.last)
	}
}

// queries remembers the last query.
type queries struct {
	Cluster
	last parley.Query
}

func (c *queries) Get(ctx context.Context, q parley.Query) (parley.Result, error) {
	c.last = q
	return c.Cluster.Get(ctx, q)
}
