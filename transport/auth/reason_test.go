package auth

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// A refusal that the node decides alone is stored in the session with its reason. So a retry gets
// that reason, also if the node would now refuse the command for another one, or accept it.
func TestRetryKeepsReasonOfFirstRefusal(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	svc := s.as["any"]
	opened, err := svc.Get(t.Context(), parley.OpenSession{})
	if err != nil {
		t.Fatal(err)
	}
	for _, password := range []parley.Secret{"short", "control\x00character", ""} {
		command := parley.CreateUser{Name: "newcomer", Password: password}
		r, err := parley.Do(t.Context(), svc, parley.Request{Session: opened.Session, Seq: 1, Command: command})
		if err != nil || r.Reason != parley.ReasonBadPasswordLength || r.Detail == "" {
			t.Errorf("password %q: %+v, %v", string(password), r, err)
		}
	}
}
