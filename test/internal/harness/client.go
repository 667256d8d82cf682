package harness

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/wait"
)

// NewClient returns a client that is closed when the test ends.
func NewClient(t *testing.T, servers ...string) *client.Client {
	t.Helper()
	return NewClientWith(t, client.Config{Servers: servers})
}

// NewClientWith is like NewClient, but takes a configuration.
func NewClientWith(t *testing.T, cfg client.Config) *client.Client {
	t.Helper()
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// MustDo runs a command and fails the test unless the result is CodeOK.
func MustDo(t *testing.T, s *parley.Session, c parley.Command) parley.Result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	r, err := s.Do(ctx, c)
	if err == nil {
		err = r.Err()
	}
	if err != nil {
		t.Fatalf("%#v: %v", c, err)
	}
	return r
}

// ReadInbox returns the bodies of all messages in a user's mailbox, without acknowledging them.
func ReadInbox(t *testing.T, s parley.Service, user string) (bodies []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	var after parley.MessageID
	for {
		r, err := s.Get(ctx, parley.Inbox{User: user, After: after})
		if err := errors.Join(err, r.Err()); err != nil {
			t.Fatalf("inbox of %s: %v", user, err)
		}
		for _, m := range r.Messages {
			bodies = append(bodies, m.Body)
			after = m.ID
		}
		if !r.More {
			return slices.Clip(bodies)
		}
	}
}
