package auth

import (
	"bytes"
	"context"
	"fmt"
	"hash/maphash"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/internal/wait"
)

// TestUnknownUserLooksLikeWrongPassword compares the error texts. TestSameWork covers the timing.
func TestUnknownUserLooksLikeWrongPassword(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	var texts []string
	for _, c := range []parley.Credentials{
		{User: "ann", Password: "wrong"}, {User: "nobody", Password: "wrong"}, {User: "guest", Password: "wrong"},
		{User: "ann"}, {User: "nobody"}, {User: "guest"}, {User: "a,b", Password: "wrong"},
		{Token: "parley_x"}, {Token: someToken("ann")}, {Token: someToken("nobody")},
	} {
		svc, _, err := s.guard.Login(s.ctx, c)
		if svc != nil || parley.CodeOf(err) != parley.CodeUnauthenticated {
			t.Errorf("%q: %v, %v", c.User, svc, err)
		}
		texts = append(texts, fmt.Sprint(err))
	}
	for _, text := range texts {
		if text != texts[0] {
			t.Errorf("%q and %q can be told apart", text, texts[0])
		}
	}
}

func someToken(user string) parley.Secret {
	text, _ := parley.NewToken(user)
	return text
}

// TestSameWork: a login costs the same hashes and cluster queries whether or not the user exists.
func TestSameWork(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	work := func(user string) (asked int) {
		s.fake.OnGet(func(parley.Query) error { asked++; return nil })
		defer s.fake.OnGet(nil)
		if _, _, err := s.guard.Login(s.ctx, parley.Credentials{User: user, Password: "wrong"}); err == nil {
			t.Error("a wrong password is taken")
		}
		return asked
	}
	if a, n, g := work("ann"), work("nobody"), work("guest"); a != n || a != g {
		t.Errorf("questions to the cluster: %d, %d, %d", a, n, g)
	}
	h := s.guard.hasher
	for _, verifier := range []string{"", h.dummy} { // both are hashed: an ended context is noticed
		h.slots = make(chan struct{}) // never free
		ctx, cancel := context.WithCancel(s.ctx)
		cancel()
		if _, err := h.verify(ctx, false, verifier, "x"); parley.CodeOf(err) != parley.CodeOverloaded {
			t.Errorf("verifier %q: %v", verifier, err)
		}
	}
}

func TestToken(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	text, hash := parley.NewToken("ann")
	s.must(s.as["ann"], parley.AddToken{User: "ann", Token: parley.Token{Hash: hash, Label: "pager"}})
	_, id, err := s.guard.Login(s.ctx, parley.Credentials{Token: text})
	if err != nil || id.User != "ann" || id.Incarnation == 0 {
		t.Errorf("%+v, %v", id, err)
	}
	if _, _, err := s.guard.Login(s.ctx, parley.Credentials{User: "ANN", Token: text}); err != nil {
		t.Errorf("with the user's name: %v", err)
	}
	if _, _, err := s.guard.Login(s.ctx, parley.Credentials{User: "bob", Token: text}); parley.CodeOf(err) != parley.CodeUnauthenticated {
		t.Errorf("with another's name: %v", err)
	}
	r, err := s.as["ann"].Get(s.ctx, parley.Tokens{User: "ann"})
	if err != nil || len(r.Tokens) < 2 {
		t.Fatalf("%+v, %v", r, err)
	}
	for _, tok := range r.Tokens {
		if !bytes.Equal(tok.Hash[8:], make([]byte, 24)) {
			t.Error("a hash is shown")
		}
	}
}

// A token expires when the cluster's time says so, not the clock of this node.
func TestTokenExpiresInClusterTime(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	text, hash := parley.NewToken("ann")
	s.must(s.as["ann"], parley.AddToken{User: "ann", Token: parley.Token{Hash: hash, Expires: s.fake.Now().Add(time.Hour)}})
	svc := s.login(parley.Credentials{Token: text})
	if got := s.try(svc, "Inbox"); got != parley.CodeOK {
		t.Errorf("before it expires: %v", got)
	}
	later := s.fake.Now().Add(time.Hour)
	s.fake.Clock = func() time.Time { return later }
	if got := s.try(svc, "Inbox"); got != parley.CodeUnauthenticated {
		t.Errorf("after it has expired: %v", got)
	}
	if _, _, err := s.guard.Login(s.ctx, parley.Credentials{Token: text}); parley.CodeOf(err) != parley.CodeUnauthenticated {
		t.Errorf("login after it has expired: %v", err)
	}
}

// TestSenderCannotBeForged: a user who is logged in cannot send in another user's name.
func TestSenderCannotBeForged(t *testing.T) {
	for _, mode := range []parley.AuthMode{parley.AuthRequired, parley.AuthOpen} {
		s := newStage(t, parley.Policy{Auth: mode}, "ann")
		for _, from := range []string{"bob", "", "ann\u200b", "guest"} {
			s.must(s.as["ann"], parley.Send{From: from, To: "bob", Body: "x"})
		}
		r, err := s.as["bob"].Get(s.ctx, parley.Inbox{User: "bob"})
		if err != nil || len(r.Messages) != 4 {
			t.Fatalf("%+v, %v", r, err)
		}
		for _, m := range r.Messages {
			if m.From != "ann" {
				t.Errorf("%v: from %q", mode, m.From)
			}
		}
	}
	s := newStage(t, parley.Policy{}, "ann")
	for _, from := range []string{"ann", "ANN"} {
		r, err := parley.Do(s.ctx, s.as["any"], parley.Request{Command: parley.Send{From: from, To: "bob"}})
		if err != nil || r.Code != parley.CodeUnauthenticated {
			t.Errorf("anybody as %s: %+v, %v", from, r, err)
		}
	}
}

// TestLoginEnds: once its password, token or user is gone, a login is refused for commands,
// queries and watches.
func TestLoginEnds(t *testing.T) {
	for name, c := range map[string]struct {
		as  string
		end func(*stage)
	}{
		"password changed": {"ann", func(s *stage) {
			s.must(s.as["ann"], parley.SetPassword{User: "ann", Current: annsPassword, New: "a new password"})
		}},
		"password set by an administrator": {"ann", func(s *stage) {
			s.must(s.as["adm"], parley.SetPassword{User: "ann", New: "a new password"})
		}},
		"token revoked": {"ful", func(s *stage) { s.must(s.as["ann"], parley.RevokeToken{User: "ann"}) }},
		"disabled":      {"ann", func(s *stage) { s.must(s.as["adm"], parley.SetDisabled{User: "ann", Disabled: true}) }},
		"disabled, without a password": {"any", func(s *stage) {
			s.must(s.as["adm"], parley.SetDisabled{User: "guest", Disabled: true})
		}},
		"deleted": {"ann", func(s *stage) { s.must(s.as["adm"], parley.DeleteUser{Name: "ann"}) }},
		"deleted and created again": {"ann", func(s *stage) {
			s.must(s.as["adm"], parley.DeleteUser{Name: "ann"})
			s.must(s.as["adm"], parley.CreateUser{Name: "ann", Password: annsPassword})
			s.must(s.as["bob"], parley.Send{To: "ann", Body: "for the new one"})
		}},
		"token, and created again": {"ful", func(s *stage) {
			s.must(s.as["adm"], parley.DeleteUser{Name: "ann"})
			s.must(s.as["adm"], parley.CreateUser{Name: "ann", Password: annsPassword})
		}},
		"auth required": {"any", func(s *stage) {
			s.must(s.as["adm"], parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired}.AsChange()})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			user := "ann"
			if c.as == "any" {
				user = "guest"
			}
			s := newStage(t, parley.Policy{}, user)
			svc := s.as[c.as]
			ended := make(chan error, 1)
			go func() {
				for m, err := range svc.Watch(s.ctx, user, 0) {
					if err != nil {
						ended <- err
						return
					}
					t.Errorf("watched: %+v", m)
				}
			}()
			for s.fake.Watches() == 0 { // what is to end must have begun
				if s.ctx.Err() != nil {
					t.Fatal("the watch does not begin")
				}
				time.Sleep(time.Millisecond)
			}
			c.end(s)
			select {
			case err := <-ended:
				if code := parley.CodeOf(err); code != parley.CodeUnauthenticated && code != parley.CodeNoSuchUser {
					t.Errorf("the watch ended with %v", err)
				}
			case <-s.ctx.Done():
				t.Error("the watch goes on")
			}
			for _, row := range []string{"Send", "Ack", "DeleteUser", "Inbox", "Users", "Status", "Watch"} {
				if row == "Watch" && (c.as == "any" || name == "deleted") { // nobody can send to whoever it is
					continue
				}
				if name == "disabled, without a password" && slices.Contains([]string{"Send", "Users", "Status"}, row) { // these are in nobody's name
					continue
				}
				if got := s.try(svc, row); got != parley.CodeUnauthenticated {
					t.Errorf("%s: %v", row, got)
				}
			}
		})
	}
}

// TestDisabledUserCannotLogIn: only a disabled user's webhooks still work. The reason is revealed
// only to a client with the right password or token. Enabling the user restores everything.
func TestDisabledUserCannotLogIn(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	_, id, err := s.guard.Login(s.ctx, s.creds["ann"])
	if err != nil || id.Ticket == "" {
		t.Fatalf("%+v, %v", id, err)
	}
	logins := map[string]parley.Credentials{
		"password": s.creds["ann"], "full token": s.creds["ful"], "read-only token": s.creds["rd"], "ticket": {Token: id.Ticket}, "name": {User: "guest"},
	}
	set := func(disabled bool) {
		for _, user := range []string{"ann", "guest"} {
			s.must(s.as["adm"], parley.SetDisabled{User: user, Disabled: disabled})
		}
	}
	set(true)
	for name, c := range logins {
		if _, _, err := s.guard.Login(s.ctx, c); err == nil || !strings.Contains(err.Error(), "disabled") {
			t.Errorf("login with a %s: %v", name, err)
		}
	}
	guess := parley.Credentials{User: "ann", Password: "a wrong guess"}
	if _, _, err := s.guard.Login(s.ctx, guess); err == nil || strings.Contains(err.Error(), "disabled") {
		t.Errorf("login with a wrong password: %v", err)
	}
	s.login(s.creds["hk"])
	set(false)
	for _, c := range logins {
		s.login(c)
	}
}

// TestWatchShowsNothingAfterwards: a watch delivers no message after its login has ended, even
// before the watch itself is closed.
func TestWatchShowsNothingAfterwards(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	s.guard.cfg.Sweep = time.Hour
	s.must(s.as["bob"], parley.Send{To: "ann", Body: "one"})
	n := 0
	for m, err := range s.as["ann"].Watch(s.ctx, "ann", 0) {
		if n++; n == 1 {
			if err != nil {
				t.Fatal(err)
			}
			s.must(s.as["adm"], parley.SetPassword{User: "ann", New: "a new password"})
			s.must(s.as["bob"], parley.Send{To: "ann", Body: "two"})
			continue
		}
		if parley.CodeOf(err) != parley.CodeUnauthenticated {
			t.Errorf("shown: %+v, %v", m, err)
		}
	}
	if n != 2 {
		t.Errorf("%d yields", n)
	}
}

// TestSetPasswordAgain: a SetPassword that is retried in a session, because its answer was lost,
// gets the first answer again.
func TestSetPasswordAgain(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	id := parley.NewSessionID(1)
	r := parley.Request{Session: id, Seq: 1, Command: parley.SetPassword{User: "ann", Current: annsPassword, New: "a new password"}}
	for range 2 {
		if res, err := parley.Do(s.ctx, s.as["ann"], r); err != nil || res.Code != parley.CodeOK {
			t.Errorf("%+v, %v", res, err)
		}
	}
	s.login(parley.Credentials{User: "ann", Password: "a new password"})
	ann := s.login(parley.Credentials{User: "ann", Password: "a new password"})
	wrong := parley.Request{Session: id, Seq: 2, Answered: 1, Command: parley.SetPassword{User: "ann", Current: annsPassword, New: "another password"}}
	if res, err := parley.Do(s.ctx, ann, wrong); err != nil || res.Code != parley.CodeUnauthenticated {
		t.Errorf("with a wrong password: %+v, %v", res, err)
	}
	s.login(parley.Credentials{User: "ann", Password: "a new password"})
}

func TestBadPasswords(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	for name, password := range map[string]parley.Secret{
		"short": "1234567", "long": parley.Secret(strings.Repeat("x", 257)), "control": "secret\x00secret", "no UTF-8": "secret\xffsecret",
	} {
		r, err := parley.Do(s.ctx, s.as["any"], parley.Request{Command: parley.CreateUser{Name: "new", Password: password}})
		if err != nil || r.Code != parley.CodeBadPassword || strings.Contains(r.Detail, string(password)) {
			t.Errorf("%s: %+v, %v", name, r, err)
		}
	}
	// Two Unicode forms of the same password.
	s.must(s.as["any"], parley.CreateUser{Name: "zoe", Password: "Zoe\u0308 secret"})
	s.login(parley.Credentials{User: "zoe", Password: "Zo\u00eb secret"})
}

// TestRehash: a password that was hashed with other parameters is rehashed at the next login, and
// existing logins stay valid.
func TestRehash(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	before, _ := s.fake.Account("ann")
	s.guard.hasher.params = Params{Memory: 16, Passes: 1}
	s.guard.cfg.Params = s.guard.hasher.params
	s.guard.cache = newLoginCache()
	s.login(parley.Credentials{User: "ann", Password: annsPassword})
	after, _ := s.fake.Account("ann")
	if !strings.Contains(after.Verifier, "$m=16,t=1,p=1$") || after.Changed != before.Changed {
		t.Errorf("%+v", after)
	}
	if got := s.try(s.as["ann"], "Inbox"); got != parley.CodeOK {
		t.Errorf("who was logged in: %v", got)
	}
	s.login(parley.Credentials{User: "ann", Password: annsPassword})
}

// keepApart picks a hash seed for a rate limiter with which these users and addresses do not collide.
// With a random seed, any two of them would collide once in tableSize runs.
func keepApart(f *rateLimiter, users []string, addresses ...string) {
	for ; ; f.seed = maphash.MakeSeed() {
		counters := make(map[uint64]bool)
		for _, address := range addresses {
			for _, user := range users {
				k := f.keys(parley.Credentials{User: user, Address: address})
				counters[k.user], counters[k.address], counters[k.both] = true, true, true
			}
		}
		if len(counters) == len(users)+len(addresses)+len(users)*len(addresses) {
			return
		}
	}
}

// TestFailuresSlowDown: failed logins delay later ones from the same address or for the same user,
// but no others, and never by more than MaxDelay.
func TestFailuresSlowDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := parleytest.NewFake()
		g := quick(Config{Cluster: fake})
		keepApart(g.limiter, []string{"ann", "bob", "cy"}, "", "10.0.0.1", "10.0.0.2", "10.0.0.3")
		ctx := context.Background()
		if _, err := parley.Do(ctx, g.Root(), parley.Request{Command: parley.CreateUser{Name: "ann", Password: annsPassword}}); err != nil {
			t.Fatal(err)
		}
		took := func(c parley.Credentials) time.Duration {
			start := time.Now()
			_, _, _ = g.Login(ctx, c)
			return time.Since(start)
		}
		wrong := parley.Credentials{User: "ann", Password: "wrong", Address: "10.0.0.1"}
		var last time.Duration
		for i := range 40 {
			d := took(wrong)
			if d < last || d > g.cfg.MaxDelay || i < freeFailures && d != 0 {
				t.Errorf("try %d took %v, the one before %v", i, d, last)
			}
			last = d
		}
		if last != g.cfg.MaxDelay {
			t.Errorf("after many failures: %v", last)
		}
		if got := took(parley.Credentials{User: "Ann", Password: annsPassword, Address: "10.0.0.2"}); got != g.cfg.MaxDelay {
			t.Errorf("the same account: %v", got)
		}
		if got := took(parley.Credentials{User: "bob", Password: "x", Address: "10.0.0.1"}); got != g.cfg.MaxDelay {
			t.Errorf("the same address: %v", got)
		}
		if got := took(parley.Credentials{User: "cy", Password: "x", Address: "10.0.0.3"}); got != 0 {
			t.Errorf("another address and account: %v", got)
		}
		for range 40 { // behind a load balancer that hides their addresses
			took(parley.Credentials{User: "ann", Password: "wrong"})
		}
		if got := took(parley.Credentials{User: "cy", Password: "x"}); got != 0 {
			t.Errorf("another account at no known address: %v", got)
		}
		time.Sleep(g.cfg.Forget + time.Second)
		if got := took(wrong); got != 0 {
			t.Errorf("after %v: %v", g.cfg.Forget, got)
		}
	})
}

// TestKnownPasswordWaits: even a cached password must wait out the delay for failed logins, and
// canceled guesses count as failures. Otherwise a fast answer would reveal the right guess.
func TestKnownPasswordWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := quick(Config{Cluster: parleytest.NewFake()})
		keepApart(g.limiter, []string{"ann"}, "10.0.0.1", "10.0.0.2")
		if _, err := parley.Do(t.Context(), g.Root(), parley.Request{Command: parley.CreateUser{Name: "ann", Password: annsPassword}}); err != nil {
			t.Fatal(err)
		}
		took := func(ctx context.Context, password parley.Secret, address string) time.Duration {
			start, user := time.Now(), "ann"
			if password == "wrong" {
				user = "\uff21\uff2e\uff2e" // ANN in wide letters, which is the same user
			}
			_, _, _ = g.Login(ctx, parley.Credentials{User: user, Password: password, Address: address})
			return time.Since(start)
		}
		took(t.Context(), annsPassword, "10.0.0.1")
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for range 40 {
			took(canceled, "wrong", "10.0.0.2")
		}
		if got := took(t.Context(), annsPassword, "10.0.0.1"); got != 0 {
			t.Errorf("ann waits %v at the address that she has used, because of an attacker at another one", got)
		}
		if got := took(t.Context(), annsPassword, "10.0.0.2"); got != g.cfg.MaxDelay {
			t.Errorf("the right guess at the attacker's address took %v", got)
		}
		for range 40 {
			took(canceled, "wrong", "10.0.0.1")
		}
		if got := took(t.Context(), annsPassword, "10.0.0.1"); got != g.cfg.MaxDelay {
			t.Errorf("the right guess at ann's address took %v", got)
		}
	})
}

// TestManyLogins: the number of concurrent password hashes is limited.
func TestManyLogins(t *testing.T) {
	h := newHasher(Config{Hashes: 1, Params: Params{Memory: 8, Passes: 1}})
	h.slots <- struct{}{} // one is under way
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := h.hash(ctx, false, "x"); parley.CodeOf(err) != parley.CodeOverloaded {
		t.Errorf("canceled: %v", err)
	}
	<-h.slots
	if _, err := h.hash(context.Background(), false, "x"); err != nil {
		t.Error(err)
	}
}

// TestAttackersLeaveLoginSlots: attackers at a few addresses must leave slots for real users' logins.
func TestAttackersLeaveLoginSlots(t *testing.T) {
	at := func(i int) string { return fmt.Sprintf("10.0.0.%d", i) }
	addresses := []string{"", "10.0.1.1"}
	for i := range 30 {
		addresses = append(addresses, at(i))
	}
	newLimiter := func() *rateLimiter {
		f := newRateLimiter(Config{MaxWaiting: 64, MaxDelay: 1, Forget: time.Hour})
		keepApart(f, []string{"", "ann", "bob"}, addresses...)
		return f
	}
	// fill takes slots until none is left, and returns how many it got.
	fill := func(f *rateLimiter, c parley.Credentials, known bool) (n int) {
		for {
			if _, _, err := f.enter(t.Context(), c, known); err != nil {
				if parley.CodeOf(err) != parley.CodeOverloaded {
					t.Fatal(err)
				}
				return n
			}
			n++
		}
	}
	for name, attack := range map[string]func(f *rateLimiter) int{
		"new users": func(f *rateLimiter) (n int) {
			for i := range 30 {
				n += fill(f, parley.Credentials{Address: at(i)}, false)
			}
			return n
		},
		"guesses": func(f *rateLimiter) (n int) {
			for i := range 30 {
				c := parley.Credentials{User: "ann", Address: at(i)}
				for range 10 {
					if leave, _, err := f.enter(t.Context(), c, true); err == nil {
						leave(false)
					}
				}
				n += fill(f, c, true)
			}
			return n
		},
	} {
		f := newLimiter()
		if n := attack(f); n != 32 {
			t.Errorf("%s: attackers got %d slots", name, n)
		}
		for user, address := range map[string]string{"ann": "10.0.1.1", "bob": at(1)} {
			if _, _, err := f.enter(t.Context(), parley.Credentials{User: user, Address: address}, true); err != nil {
				t.Errorf("%s: no place for %s: %v", name, user, err)
			}
		}
	}
	if n := fill(newLimiter(), parley.Credentials{User: "ann", Address: at(1)}, true); n != 16 {
		t.Errorf("one address got %d slots", n)
	}
	if n := fill(newLimiter(), parley.Credentials{User: "ann"}, true); n < 32 {
		t.Errorf("all clients of a balancer that does not tell their addresses got only %d slots", n)
	}
}

// TestNewUsers: sign-ups are rate-limited by address, with a large burst. Administrators and other
// addresses are not affected.
func TestNewUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := quick(Config{Cluster: parleytest.NewFake()})
		keepApart(g.limiter, []string{""}, "2001:db8::/64", "2001:db8:0:1::/64")
		n := 0
		create := func(svc parley.Service) parley.Result {
			n++
			r, err := parley.Do(t.Context(), svc, parley.Request{Command: parley.CreateUser{Name: fmt.Sprintf("user%d", n)}})
			if err != nil {
				t.Fatal(err)
			}
			return r
		}
		here, there := g.Anonymous("2001:db8::/64"), g.Anonymous("2001:db8:0:1::/64")
		for range newUserRate.Burst {
			if r := create(here); r.Code != parley.CodeOK {
				t.Fatalf("user %d: %+v", n, r)
			}
		}
		r := create(g.Anonymous("2001:db8::/64"))
		if r.Code != parley.CodeTooManyUsers || !strings.Contains(r.Detail, "try again in 1s") {
			t.Errorf("one more: %+v", r)
		}
		r, err := parley.Do(t.Context(), here, parley.Request{Command: parley.CreateRoom{Name: "#ops", By: "user1"}})
		if err != nil || r.Code != parley.CodeTooManyUsers {
			t.Errorf("a room: %+v, %v", r, err)
		}
		for name, svc := range map[string]parley.Service{"another address": there, "an administrator": g.Root()} {
			if r := create(svc); r.Code != parley.CodeOK {
				t.Errorf("%s: %+v", name, r)
			}
		}
		time.Sleep(newUserRate.Every)
		if r := create(here); r.Code != parley.CodeOK {
			t.Errorf("after %v: %+v", newUserRate.Every, r)
		}
	})
}

// TestManySessions: new sessions are rate-limited, so one address cannot quickly evict those of others.
func TestManySessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := quick(Config{Cluster: parleytest.NewFake()})
		keepApart(g.limiter, []string{""}, "192.0.2.1", "192.0.2.2")
		open := func(svc parley.Service) parley.Code {
			r := parley.Request{Session: parley.NewSessionID(1), Seq: 1, Command: parley.DeleteUser{Name: "nobody"}}
			_, err := parley.Do(t.Context(), svc, r)
			return parley.CodeOf(err)
		}
		here := g.Anonymous("192.0.2.1")
		for n := range newSessionRate.Burst {
			if code := open(here); code != parley.CodeOK {
				t.Fatalf("session %d: %v", n, code)
			}
		}
		if code := open(g.Anonymous("192.0.2.1")); code != parley.CodeOverloaded {
			t.Errorf("one more: %v", code)
		}
		if code := open(g.Anonymous("192.0.2.2")); code != parley.CodeOK {
			t.Errorf("another address: %v", code)
		}
		time.Sleep(newSessionRate.Every)
		if code := open(here); code != parley.CodeOK {
			t.Errorf("after %v: %v", newSessionRate.Every, code)
		}
	})
}

// A forged link opens no session, so it must not count against the rate limit that its address has for those.
func TestForgedConfirmLinksUseUpNoSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here := quick(Config{Cluster: parleytest.NewFake()}).Anonymous("192.0.2.1")
		for n := range newSessionRate.Burst + 1 {
			forged := parley.Request{Session: parley.NewSessionID(1), Seq: 1, Command: parley.ConfirmByLink{Secret: "forged"}}
			if r, err := parley.Do(t.Context(), here, forged); err != nil || r.Reason != parley.ReasonBadConfirmLink {
				t.Fatalf("link %d: %v, %v", n, r.Err(), err)
			}
		}
	})
}

// TestPanicInQueryIsContained: a panic while answering a query does not crash the node.
func TestPanicInQueryIsContained(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	s.fake.OnGet(func(parley.Query) error { panic("injected") })
	if r, err := s.as["ann"].Get(s.ctx, parley.Users{}); parley.CodeOf(err) != parley.CodeUnsupported {
		t.Errorf("%+v, %v", r, err)
	}
}

// TestManyWatches: one address cannot use up the watches, and with them the node's memory.
func TestManyWatches(t *testing.T) {
	s := newStage(t, parley.Policy{}, "ann")
	s.guard.maxWatches = 4
	for _, c := range []struct {
		address string
		code    parley.Code
	}{
		{"192.0.2.1", parley.CodeOK}, {"192.0.2.1", parley.CodeOK}, {"192.0.2.1", parley.CodeOverloaded},
		{"192.0.2.2", parley.CodeOK}, {"", parley.CodeOK}, {"", parley.CodeOverloaded},
	} {
		next := parley.Subscribe(s.ctx, s.guard.Anonymous(c.address), "guest", 0, func() {})
		if _, _, err := next(); parley.CodeOf(err) != c.code {
			t.Errorf("a watch from %s: %v", c.address, err)
		}
	}
}

// TestHashedLast: a node hashes no password for a command that is bound to fail, and a retried
// command gets its first answer.
func TestHashedLast(t *testing.T) {
	s := newStage(t, parley.Policy{Registration: parley.RegistrationInvite}, "ann")
	code, hash := parley.NewInvite()
	s.must(s.as["adm"], parley.AddInvite{Hash: hash})
	id := parley.NewSessionID(1)
	create := parley.CreateUser{Name: "cy", Password: "cy is cy", Invite: code}
	first, err := parley.Do(s.ctx, s.as["any"], parley.Request{Session: id, Seq: 1, Command: create})
	if err != nil || first.Code != parley.CodeOK {
		t.Fatalf("%+v, %v", first, err)
	}
	s.guard.hasher.slots = make(chan struct{}) // never free
	for name, c := range map[string]struct {
		r    parley.Request
		want parley.Code
	}{
		"again":                {parley.Request{Session: id, Seq: 1, Command: create}, parley.CodeOK},
		"taken":                {parley.Request{Command: create}, parley.CodeNameTaken},
		"taken, in a session":  {parley.Request{Session: id, Seq: 2, Command: create}, parley.CodeNameTaken},
		"bad name":             {parley.Request{Command: parley.CreateUser{Name: "a,b", Password: "cy is cy", Invite: code}}, parley.CodeBadName},
		"without invitation":   {parley.Request{Command: parley.CreateUser{Name: "dan", Password: "dan is dan"}}, parley.CodeInviteNeeded},
		"invitation is used":   {parley.Request{Command: parley.CreateUser{Name: "dan", Password: "dan is dan", Invite: code}}, parley.CodeInviteNeeded},
		"no such invitation":   {parley.Request{Command: parley.CreateUser{Name: "dan", Password: "dan is dan", Invite: "x"}}, parley.CodeInviteNeeded},
		"unacceptable, though": {parley.Request{Command: parley.CreateUser{Name: "dan", Password: "short"}}, parley.CodeBadPassword},
	} {
		r, err := parley.Do(s.ctx, s.as["any"], c.r)
		if err != nil || r.Code != c.want || r.Incarnation != 0 && r.Incarnation != first.Incarnation {
			t.Errorf("%s: %+v, %v", name, r, err)
		}
	}
}

// TestSecretsStaySecret: no password, token or hash in the log, in an error or in
// what is replicated.
func TestSecretsStaySecret(t *testing.T) {
	var log bytes.Buffer
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	var mu sync.Mutex
	fake.OnStart(func(r parley.Request) parleytest.Fault {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintf(&log, "%#v %+v\n", r, r)
		return parleytest.Fault{}
	})
	g := quick(Config{Cluster: fake, Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))})
	ctx := context.Background()
	do := func(svc parley.Service, c parley.Command) {
		r, err := parley.Do(ctx, svc, parley.Request{Command: c})
		fmt.Fprintln(&log, r, err, c)
	}
	const secret = "s3cr3t s3cr3t"
	token, hash := parley.NewToken("ann")
	do(g.Anonymous(""), parley.CreateUser{Name: "ann", Password: secret})
	ann, id, err := g.Login(ctx, parley.Credentials{User: "ann", Password: secret})
	fmt.Fprintln(&log, id, err)
	do(ann, parley.AddToken{User: "ann", Token: parley.Token{Hash: hash}})
	do(ann, parley.SetPassword{User: "ann", Current: secret, New: secret + " s3cr3t"})
	for _, c := range []parley.Credentials{{User: "ann", Password: secret}, {Token: token}, {Token: token + "x"}} {
		_, id, err := g.Login(ctx, c)
		fmt.Fprintln(&log, c, id, err)
		g.cfg.Logger.Info("as an attribute", "credentials", c, "secret", c.Token)
	}
	for _, s := range []string{"s3cr3t", string(token), string(token[10:30])} {
		if strings.Contains(log.String(), s) {
			t.Errorf("%q is in\n%s", s, log.String())
		}
	}
	if !strings.Contains(log.String(), "ann") || !strings.Contains(log.String(), "[secret]") {
		t.Error("nothing was logged")
	}
}

// TestKnownPasswordsAreQuick: a repeated login with the right password is answered from the cache.
func TestKnownPasswordsAreQuick(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	s.guard.hasher.slots = nil // hashing blocks
	s.login(parley.Credentials{User: "ann", Password: annsPassword})
	ctx, cancel := context.WithCancel(s.ctx)
	cancel()
	if _, _, err := s.guard.Login(ctx, parley.Credentials{User: "ann", Password: "another"}); parley.CodeOf(err) != parley.CodeOverloaded {
		t.Errorf("another password: %v", err)
	}
	s.must(s.as["adm"], parley.DeleteUser{Name: "ann"})
	if _, _, err := s.guard.Login(ctx, parley.Credentials{User: "ann", Password: annsPassword}); err == nil {
		t.Error("the password of a user that is gone")
	}
}

func FuzzVerifier(f *testing.F) {
	f.Add("$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA")
	f.Add("$argon2id$v=19$m=8,t=1,p=1$$")
	f.Fuzz(func(t *testing.T, s string) {
		p, salt, key, err := parseVerifier(s)
		if err == nil && formatVerifier(p, salt, key) != s {
			t.Errorf("%q is read and not written again", s)
		}
	})
}

// BenchmarkHash is what a login costs.
func BenchmarkHash(b *testing.B) {
	h := newHasher(Config{Hashes: 1, MaxWaiting: 1, Params: Params{}.withDefaults()})
	b.ReportAllocs()
	for b.Loop() {
		if _, err := h.hash(context.Background(), false, "correct horse battery staple"); err != nil {
			b.Fatal(err)
		}
	}
}

// TestUsersHashFirst: only one suspect password at a time competes with real users for the hasher.
func TestUsersHashFirst(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	h := s.guard.hasher
	h.slots <- struct{}{} // one is under way
	const attackers = 8
	var all sync.WaitGroup
	for i := range attackers {
		all.Go(func() {
			s.must(s.guard.Anonymous(fmt.Sprint("10.0.0.", i)), parley.CreateUser{Name: fmt.Sprint("spam", i), Password: "a password"})
		})
	}
	wait.Until(t, "all other attackers wait for their turn", func() bool { return h.suspects.Waiting() == attackers-1 })
	<-h.slots
	all.Wait()
}

// TestUnknownNamesDelayNoUser: failed logins with names that do not exist delay no user.
func TestUnknownNamesDelayNoUser(t *testing.T) {
	f := newRateLimiter(Config{MaxWaiting: 64, MaxDelay: 1, Forget: time.Hour})
	for i := range 6 * tableSize {
		c := parley.Credentials{User: fmt.Sprint("nobody", i), Password: "a guess", Address: fmt.Sprint(i % 100)}
		if leave, _, err := f.enter(t.Context(), c, false); err == nil {
			leave(false)
		}
	}
	now, delayed := f.now(), 0
	for i := range 100 {
		if f.delay(f.keys(parley.Credentials{User: fmt.Sprint("user", i)}).user, now) > 0 {
			delayed++
		}
	}
	if delayed > 10 { // a few collide with an address in the hash table
		t.Errorf("%d of 100 users are delayed", delayed)
	}
}

// TestLogOfFailedLogins: the log of failed logins is rate-limited, so an attacker cannot fill the disk.
func TestLogOfFailedLogins(t *testing.T) {
	var log bytes.Buffer
	fake := parleytest.NewFake()
	t.Cleanup(fake.Close)
	g := quick(Config{Cluster: fake, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	long := strings.Repeat("n", 100<<10)
	for _, c := range []struct {
		who  parley.Credentials
		most int
	}{{parley.Credentials{User: long, Token: "parley_"}, 0}, {parley.Credentials{User: long, Password: "guess"}, 300}} {
		log.Reset()
		if _, _, err := g.Login(t.Context(), c.who); err == nil {
			t.Error("logged in")
		}
		if log.Len() > c.most || c.most > 0 && log.Len() == 0 {
			t.Errorf("%d bytes in the log: %.200s", log.Len(), log.String())
		}
	}
}

// TestTokensForgetNoPasswords: many logins with tokens do not evict a password from the login cache.
func TestTokensForgetNoPasswords(t *testing.T) {
	s := newStage(t, parley.Policy{Auth: parley.AuthRequired}, "ann")
	who := parley.Credentials{User: "ann", Password: annsPassword}
	_, id, err := s.guard.Login(s.ctx, who)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 8 * maxCachedLogins {
		s.login(parley.Credentials{Token: id.Ticket, Address: fmt.Sprintf("10.0.%d.%d", i/256, i%256)})
	}
	s.guard.hasher.slots = nil // hashing blocks
	s.login(who)
}

// A node without a leader cannot tell a new token from a wrong one. It must keep saying so, because a
// webhook's sender is led to another node after that error, but not after a rate limit.
func TestUncheckedTokenIsNoFailedLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := parleytest.NewFake()
		defer fake.Close()
		fake.OnGet(func(parley.Query) error { return parley.Errorf(parley.CodeNoQuorum, "there is no leader") })
		g := quick(Config{Cluster: fake})
		token := parley.Token{Scope: parley.ScopeSend, Room: "#ops"}
		who := parley.Credentials{Token: token.Issue("ann"), Address: "192.0.2.1"}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		for attempt := range 30 {
			if _, _, err := g.Login(ctx, who); parley.CodeOf(err) != parley.CodeNoQuorum {
				t.Fatalf("attempt %d: %v", attempt, err)
			}
		}
	})
}

// A wrong token or reset link does not delay a user's logins, so it must not delay those of an unknown name either.
func TestDelayAfterWrongTokensDoesNotRevealNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStage(t, closedPolicy, "ann")
		users := []string{"bob", "zoe"}
		keepApart(s.guard.limiter, users, "first", "second")
		for _, user := range users {
			token, _ := parley.NewToken(user)
			code, _ := parley.NewReset()
			for range freeFailures + 1 {
				reset := parley.Request{Command: parley.ResetPassword{User: user, Code: code, New: annsPassword}}
				if got := s.reasonOf(s.guard.Anonymous("first"), reset); got != parley.ReasonBadResetLink {
					t.Fatalf("a wrong reset link: %q", got)
				}
				if _, _, err := s.guard.Login(s.ctx, parley.Credentials{Token: token, Password: "ignored", Address: "first"}); err == nil {
					t.Fatal("a wrong token was accepted")
				}
			}
			began := time.Now()
			_, _, err := s.guard.Login(s.ctx, parley.Credentials{User: user, Password: "only a guess", Address: "second"})
			if delay := time.Since(began); err == nil || delay != 0 {
				t.Errorf("the first guess for %s was delayed by %v: %v", user, delay, err)
			}
		}
	})
}
