package auth

import (
	"bytes"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
)

// newResetStage makes ann an administrator, and returns the use of a reset link that she has made for bob.
func newResetStage(t *testing.T) (*stage, parley.ResetPassword) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	s.must(s.as["adm"], parley.SetAdministrator{User: "ann", Administrator: true})
	code, hash := parley.NewReset()
	s.must(s.as["ann"], parley.AddReset{User: "bob", Hash: hash, Lifetime: time.Hour})
	return s, parley.ResetPassword{User: "Bob", Code: code, New: "a new password"}
}

// reasonOf runs a command, and returns the reason of its refusal or error, or "".
func (s *stage) reasonOf(svc parley.Service, r parley.Request) parley.Reason {
	result, err := parley.Do(s.ctx, svc, r)
	if err == nil {
		err = result.Err()
	}
	return parley.ReasonOf(err)
}

func TestResetLinkWorksOnceAndEndsLogins(t *testing.T) {
	s, use := newResetStage(t)
	_, id, err := s.guard.Login(s.ctx, s.creds["bob"])
	if err != nil {
		t.Fatal(err)
	}
	short, other := use, use
	short.New, other.User = "short", "ann"
	first := parley.Request{Session: parley.NewSessionID(1), Seq: 1, Command: use}
	for _, step := range []struct {
		what    string
		request parley.Request
		want    parley.Reason
	}{
		{"a short password", parley.Request{Command: short}, parley.ReasonBadPasswordLength},
		{"another user", parley.Request{Command: other}, parley.ReasonBadResetLink},
		{"the first use", first, ""},
		{"its retry", first, ""},
		{"a second use", parley.Request{Command: use}, parley.ReasonBadResetLink},
	} {
		if got := s.reasonOf(s.as["any"], step.request); got != step.want {
			t.Errorf("%s: %q, want %q", step.what, got, step.want)
		}
	}
	for _, old := range []parley.Credentials{s.creds["bob"], {Token: id.Ticket}} {
		if _, _, err := s.guard.Login(s.ctx, old); parley.CodeOf(err) != parley.CodeUnauthenticated {
			t.Errorf("a login from before the reset: %v", err)
		}
	}
	s.login(parley.Credentials{User: "bob", Password: use.New})
}

// slowAnnouncer is a cluster whose leader has not notified any device until told is set.
type slowAnnouncer struct {
	*parleytest.Fake
	told *atomic.Bool
}

func (c slowAnnouncer) Account(name string) (parley.Account, error) {
	a, err := c.Fake.Account(name)
	a.Reset.Announced = a.Reset.Announced && c.told.Load()
	return a, err
}

func TestResetCanBeRepeatedWhileDevicesAreNotified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, use := newResetStage(t)
		cluster := slowAnnouncer{s.fake, new(atomic.Bool)}
		anybody := quick(Config{Cluster: cluster}).Anonymous("10.0.0.1")
		if got := s.reasonOf(anybody, parley.Request{Command: use}); got != parley.ReasonResetPending {
			t.Fatalf("got %q", got)
		}
		s.must(s.as["bob"], parley.Send{To: "ann", Body: "still logged in"})
		cluster.told.Store(true)
		s.must(anybody, use)
	})
}

func TestWrongResetLinksAreDelayedLikeLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, use := newResetStage(t)
		use.Code, _ = parley.NewReset()
		var last time.Duration
		for range 10 {
			began := time.Now()
			if got := s.reasonOf(s.as["any"], parley.Request{Command: use}); got != parley.ReasonBadResetLink {
				t.Fatalf("got %q", got)
			}
			last = time.Since(began)
		}
		if last != s.guard.cfg.MaxDelay {
			t.Errorf("the tenth guess was delayed by %v", last)
		}
	})
}

func TestLogSaysWhatAdministratorsDo(t *testing.T) {
	s, use := newResetStage(t)
	var log bytes.Buffer
	s.guard.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	s.must(s.as["any"], use)
	s.must(s.as["ful"], parley.SetDisabled{User: "guest", Disabled: true})
	s.reasonOf(s.as["ann"], parley.Request{Command: parley.SetDisabled{User: "ann", Disabled: true}})
	s.reasonOf(s.as["any"], parley.Request{Command: use}) // others cannot write to the log
	s.reasonOf(s.login(parley.Credentials{User: "bob", Password: use.New}), parley.Request{Command: parley.EnableBrowserPush{}})
	want := []string{
		`who="holder of a link" address=10.0.0.9 what=reset-use user=Bob id=`,
		`who="user ann" address="" what=user-disable user=guest result=ok`,
		`who="user ann" address="" what=user-disable user=ann result="permission denied`,
	}
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	if len(lines) != len(want) || strings.Contains(log.String(), string(use.Code)) {
		t.Fatalf("the log is:\n%s", &log)
	}
	for i := range want {
		if !strings.Contains(lines[i], "msg=audit "+want[i]) {
			t.Errorf("got %s\nwant %s", lines[i], want[i])
		}
	}
}

func TestAdministratorsAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newResetStage(t)
		enable := parley.EnableBrowserPush{}
		for range administerRate.Burst - 1 { // the reset link was the first command
			s.must(s.as["ann"], enable)
		}
		if got := s.reasonOf(s.as["ful"], parley.Request{Command: enable}); got != parley.ReasonAdminRateLimit {
			t.Errorf("got %q", got)
		}
		s.must(s.as["adm"], enable)
	})
}
