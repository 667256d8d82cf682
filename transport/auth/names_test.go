package auth

import (
	"context"
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/wait"
)

// TestNobodysNames: requests about an invalid user name, above all the empty one, get an answer, and
// never reach another user.
func TestNobodysNames(t *testing.T) {
	for _, policy := range []parley.Policy{{}, {Auth: parley.AuthRequired}} {
		for _, name := range []string{"", " ", ",", "\x00", "\xff", "two\nlines", strings.Repeat("n", 65)} {
			s := newStage(t, policy, "ann")
			s.about = name
			s.must(s.as["bob"], parley.Send{To: "ann", Body: "for ann only"})
			for column, svc := range s.as {
				if column == "exp" || column == "rev" {
					continue // these are refused for what they are
				}
				for _, row := range []string{"DeleteUser", "Ack", "SetPassword", "AddToken", "RevokeToken", "StorePassword", "Inbox", "Tokens"} {
					if code := s.try(svc, row); code == parley.CodeOK || !code.IsAnswer() {
						t.Errorf("%s of %q by %s, policy %v: %v", row, name, column, policy.Auth, code)
					}
				}
				ctx, cancel := context.WithTimeout(s.ctx, wait.Timeout)
				for _, err := range svc.Watch(ctx, name, 0) {
					if err == nil || !parley.CodeOf(err).IsAnswer() {
						t.Errorf("Watch of %q by %s, policy %v: %v", name, column, policy.Auth, err)
					}
					break
				}
				cancel()
			}
		}
	}
}
