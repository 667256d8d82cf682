package auth

import (
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// TestTicket: another node accepts the ticket of a login without hashing anything.
func TestTicket(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	other := quick(Config{Cluster: s.fake})
	other.hasher.slots = make(chan struct{}) // never free
	login := func(ticket parley.Secret) (parley.Identity, error) {
		svc, id, err := other.Login(s.ctx, parley.Credentials{Token: ticket})
		if err == nil {
			s.must(svc, parley.Send{To: "bob", Body: "hello"})
		}
		return id, err
	}
	ticketOf := func(c parley.Credentials) parley.Secret {
		_, id, err := s.guard.Login(s.ctx, c)
		if err != nil {
			t.Fatal(err)
		}
		return id.Ticket
	}
	byPassword := parley.Credentials{User: "ann", Password: annsPassword}
	ticket := ticketOf(byPassword)
	id, err := login(ticket)
	if err != nil || id.User != "ann" {
		t.Fatalf("%+v, %v", id, err)
	}
	if id.Ticket != "" {
		t.Error("a ticket gives another one, so it has no end")
	}
	byTicket := s.login(parley.Credentials{Token: ticket})
	if r, err := parley.Do(s.ctx, byTicket, parley.Request{Command: parley.AddToken{User: "ann"}}); err != nil || r.Code != parley.CodePermissionDenied {
		t.Errorf("a ticket makes a token, which has no end: %+v, %v", r, err)
	}
	webhook := parley.AddToken{User: "ann", Token: parley.Token{Scope: parley.ScopeSend, Room: "#room"}}
	if r, err := parley.Do(s.ctx, byTicket, parley.Request{Command: webhook}); err != nil || r.Reason != parley.ReasonPasswordLoginRequired {
		t.Errorf("a ticket makes a webhook: %+v, %v", r, err)
	}
	if ticketOf(s.creds["ful"]) != "" {
		t.Error("a token gives a ticket")
	}
	refused := func(name string, ticket parley.Secret) {
		t.Helper()
		if _, err := login(ticket); parley.CodeOf(err) != parley.CodeUnauthenticated {
			t.Errorf("%s: %v", name, err)
		}
	}
	refused("half a ticket", ticket[:len(ticket)/2])
	forged := []byte(strings.TrimPrefix(string(ticket), ticketPrefix))
	forged[len(forged)-2] ^= 1 // in the name
	refused("another name", parley.Secret(ticketPrefix+string(forged)))
	if _, _, err := other.Login(s.ctx, parley.Credentials{User: "bob", Token: ticket}); parley.CodeOf(err) != parley.CodeUnauthenticated {
		t.Errorf("as bob: %v", err)
	}

	now := s.fake.Now()
	s.fake.Clock = func() time.Time { return now.Add(ticketLifetime - time.Second) }
	if _, err := login(ticket); err != nil {
		t.Errorf("within the hour: %v", err)
	}
	s.fake.Clock = func() time.Time { return now.Add(ticketLifetime) }
	refused("after an hour", ticket)

	ticket = ticketOf(byPassword)
	s.must(s.as["adm"], parley.SetPassword{User: "ann", New: "a new password"})
	refused("with another password", ticket)
	byPassword.Password = "a new password"
	ticket = ticketOf(byPassword)
	s.must(s.as["adm"], parley.DeleteUser{Name: "ann"})
	refused("of a deleted user", ticket)
	s.must(s.as["adm"], parley.CreateUser{Name: "ann", Password: "a new password"})
	refused("of an earlier user", ticket)
}
