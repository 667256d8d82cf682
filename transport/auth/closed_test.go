package auth

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/parley-chat/parley/api/parley"
)

var closedPolicy = parley.Policy{Auth: parley.AuthRequired, Registration: parley.RegistrationInvite}

func TestClosedClusterDoesNotRevealNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStage(t, closedPolicy, "ann")
		wrongInvite, _ := parley.NewInvite()
		wrongReset, _ := parley.NewReset()
		probe := func(svc parley.Service, user string) string {
			var answers strings.Builder
			for _, c := range []parley.Command{
				parley.CreateUser{Name: user},
				parley.CreateUser{Name: user, Password: annsPassword},
				parley.CreateUser{Name: user, Invite: wrongInvite},
				parley.CreateUser{Name: user, Password: annsPassword, Invite: wrongInvite},
				parley.SetPassword{User: user, New: annsPassword},
				parley.ResetPassword{User: user, Code: wrongReset, New: annsPassword},
				parley.DeleteUser{Name: user},
				parley.Send{To: user, Body: "hello"},
			} {
				r, err := parley.Do(s.ctx, svc, parley.Request{Command: c})
				fmt.Fprintf(&answers, "%T: %v, %v\n", c, r.Err(), err)
			}
			for _, q := range []parley.Query{parley.Inbox{User: user}, parley.Users{Pattern: user}, parley.Tokens{User: user}} {
				_, err := parley.Ask(s.ctx, svc, q)
				fmt.Fprintf(&answers, "%T: %v\n", q, err)
			}
			token, _ := parley.NewToken(user)
			for _, c := range []parley.Credentials{{User: user}, {User: user, Password: "only a guess"}, {Token: token}} {
				_, _, err := s.guard.Login(s.ctx, c)
				fmt.Fprintf(&answers, "login: %v\n", err)
			}
			return answers.String()
		}
		for _, actor := range []string{"any", "rev"} { // without a login, and with one that has ended
			want := probe(s.as[actor], "zoe")
			for _, user := range []string{"bob", "BOB", "guest"} {
				if got := probe(s.as[actor], user); got != want {
					t.Errorf("%s learns about %s:\n%sand about an unknown name:\n%s", actor, user, got, want)
				}
			}
		}
	})
}

func TestLogNamesEachNewUser(t *testing.T) {
	s := newSSOStage(t)
	var log bytes.Buffer
	s.guard.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	code, hash := parley.NewInvite()
	s.must(s.root, parley.AddInvite{Hash: hash})
	s.wantRefused(s.as["any"], parley.CreateUser{Name: "noise"}, parley.CodePasswordNeeded.Reason())
	// The second command poses as a retry of the first, and so gets its answer.
	session := parley.NewSessionID(1)
	for _, c := range []parley.Command{parley.Send{To: "bob", Body: "hello"}, parley.CreateUser{Name: "forged"}} {
		if r, err := parley.Do(s.ctx, s.as["ann"], parley.Request{Session: session, Seq: 1, Command: c}); err != nil || r.Err() != nil {
			t.Fatalf("%T: %v, %v", c, r.Err(), err)
		}
	}
	s.wantRefused(s.as["any"], parley.CreateUser{Name: "bob", Password: annsPassword, Invite: code}, parley.CodeNameTaken.Reason())
	s.must(s.as["any"], parley.CreateUser{Name: "helpdesk", Password: annsPassword, Invite: code})
	for range 2 {
		s.enter(s.prove("7", "carl@example.org"), "carl", "carl")
	}
	want := []string{
		"address=10.0.0.9 what=user-create user=helpdesk invitation=" + hash.ID().String() + " result=ok",
		"address=" + office + " what=user-create user=carl sub=7 email=carl@example.org result=ok",
	}
	for _, line := range want {
		if !strings.Contains(log.String(), line) {
			t.Errorf("the log lacks %q:\n%s", line, &log)
		}
	}
	if strings.Count(log.String(), "user-create") != len(want) || strings.Contains(log.String(), string(code)) {
		t.Errorf("the log has too much:\n%s", &log)
	}
}

func TestDeletingYourAccountNeedsThePassword(t *testing.T) {
	s := newSSOStage(t)
	_, id, err := s.guard.Login(s.ctx, s.creds["ann"])
	if err != nil {
		t.Fatal(err)
	}
	s.must(s.root, parley.SetSSOAddress{User: "ann", Address: "ann@example.org"})
	ssoTicket := s.enter(s.prove("1", "ann@example.org"), "", "ann")
	for _, c := range []parley.Credentials{s.creds["ful"], {Token: id.Ticket}, ssoTicket} {
		for _, spelling := range []string{"ann", "ANN", "ａｎｎ"} {
			s.wantRefused(s.login(c), parley.DeleteUser{Name: spelling}, parley.ReasonPasswordLoginRequired)
		}
	}
	s.must(s.as["ann"], parley.DeleteUser{Name: "ann"})
}
