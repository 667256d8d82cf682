package client

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/transport/auth"
)

// guarded makes the servers of a cluster ask for logins.
func (c *cluster) guarded() *auth.Authorizer {
	g := auth.New(auth.Config{Cluster: c.fake})
	for _, n := range c.nodes {
		n.svc, n.login = g.Anonymous(""), g.Login
	}
	return g
}

// TestLogsInAgain: after each failover the client logs in again, and continues its session and watch.
func TestLogsInAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 3)
		g := cl.guarded()
		cl.fake.SetNodes(cl.nodeList())
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		for _, c := range []parley.Command{
			parley.CreateUser{Name: "ann", Password: "ann's password"},
			parley.SetPolicy{Change: parley.Policy{Auth: parley.AuthRequired}.AsChange()},
		} {
			if r, err := parley.Do(ctx, g.Root(), parley.Request{Command: c}); err != nil || r.Code != parley.CodeOK {
				t.Fatalf("%T: %+v, %v", c, r, err)
			}
		}
		logins := 0
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial, Credentials: func(context.Context) (parley.Credentials, error) {
			logins++
			return parley.Credentials{User: "ann", Password: "ann's password"}, nil
		}})
		s := c.Session()
		got := make(chan parley.Message, 3)
		go func() {
			for m, err := range c.Watch(ctx, "ann", 0) {
				if err != nil {
					return
				}
				got <- m
			}
		}()
		for i := range 3 {
			r, err := s.Do(ctx, parley.Send{From: "somebody", To: "ann", Body: "x"})
			if err != nil || r.Code != parley.CodeOK {
				t.Fatalf("message %d: %+v, %v", i, r, err)
			}
			if m := <-got; m.From != "ann" || m.Number != uint64(i+1) {
				t.Errorf("%+v", m)
			}
			if i < 2 {
				cl.lead(i + 1)
				cl.nodes[i].kill()
			}
		}
		if logins < 3 {
			t.Errorf("%d logins", logins)
		}
	})
}

// TestLoginRefused: every request fails with the refusal, and none is sent anonymously instead.
func TestLoginRefused(t *testing.T) {
	cl := newCluster(t, 1)
	cl.guarded() // open: nobody's name would do
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	c := open(t, Config{Servers: cl.addrs(), Credentials: Static(parley.Credentials{User: "ann", Password: "wrong"})})
	if r, err := c.Get(ctx, parley.Users{}); err != nil || r.Code != parley.CodeUnauthenticated {
		t.Errorf("query: %+v, %v", r, err)
	}
	if r, err := c.Session().Do(ctx, parley.CreateUser{Name: "bob"}); err != nil || r.Code != parley.CodeUnauthenticated {
		t.Errorf("command: %+v, %v", r, err)
	}
	for _, err := range c.Watch(ctx, "ann", 1) {
		if parley.CodeOf(err) != parley.CodeUnauthenticated {
			t.Errorf("watch: %v", err)
		}
	}
}

// losing runs commands, and loses the answers.
type losing struct {
	parley.Service
	lost func()
}

func (l losing) Start(ctx context.Context, r parley.Request, done func(parley.Result, error)) {
	result, err := parley.Do(ctx, l.Service, r)
	if err == nil && result.Code == parley.CodeOK {
		l.lost()
		err = parley.Errorf(parley.CodeInterrupted, "the answer is lost")
	}
	done(result, err)
}

// TestRefusedLoginAfterLostAnswer: ann's message is delivered, but the answer is lost, and ann is
// deleted. The refused login of the retry must not look like an answer to the message.
func TestRefusedLoginAfterLostAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 2)
		g := cl.guarded()
		ctx := testContext(t)
		run := func(c parley.Command) {
			if r, err := parley.Do(ctx, g.Root(), parley.Request{Command: c}); err != nil {
				t.Errorf("%T: %+v, %v", c, r, err)
			}
		}
		run(parley.CreateUser{Name: "ann"})
		run(parley.CreateUser{Name: "bob"})
		cl.nodes[0].login = func(ctx context.Context, c parley.Credentials) (parley.Service, parley.Identity, error) {
			svc, id, err := g.Login(ctx, c)
			return losing{svc, func() { run(parley.DeleteUser{Name: "ann"}); cl.lead(1) }}, id, err
		}
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial, Credentials: Static(parley.Credentials{User: "ann"})})
		r, err := c.Session().Do(ctx, parley.Send{From: "ann", To: "bob", Body: "x"})
		if parley.CodeOf(err) != parley.CodeOutcomeUnknown {
			t.Errorf("%+v, %v, want outcome unknown", r, err)
		}
		if r, err := cl.fake.Get(ctx, parley.Inbox{User: "bob"}); err != nil || len(r.Messages) != 1 {
			t.Errorf("bob has %+v, %v", r.Messages, err)
		}
	})
}

// TestTicket: the client logs in with the ticket after it has lost the connection, renews the
// ticket, and falls back to the password.
func TestTicket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 2)
		g := cl.guarded()
		logins := make(chan parley.Credentials, 10)
		for _, n := range cl.nodes {
			n.login = func(ctx context.Context, c parley.Credentials) (parley.Service, parley.Identity, error) {
				logins <- c
				return g.Login(ctx, c)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		run := func(c parley.Command) {
			t.Helper()
			if r, err := parley.Do(ctx, g.Root(), parley.Request{Command: c}); err != nil || r.Code != parley.CodeOK {
				t.Fatalf("%T: %+v, %v", c, r, err)
			}
		}
		run(parley.CreateUser{Name: "ann", Password: "ann's password"})
		var password atomic.Value
		password.Store(parley.Secret("ann's password"))
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial, Credentials: func(context.Context) (parley.Credentials, error) {
			return parley.Credentials{User: "ann", Password: password.Load().(parley.Secret)}, nil
		}})
		next := func() parley.Credentials {
			t.Helper()
			select {
			case c := <-logins:
				return c
			case <-ctx.Done():
				t.Fatal("no login")
			}
			return parley.Credentials{}
		}
		if got := next(); got.Password == "" {
			t.Errorf("the first login has no password")
		}
		if r, err := c.Get(ctx, parley.Inbox{User: "ann"}); err != nil || r.Code != parley.CodeOK {
			t.Fatalf("%+v, %v", r, err)
		}
		c.mu.Lock()
		c.renewAt = time.Now()
		c.mu.Unlock()
		c.notifyManager()
		if got := next(); got.Password == "" {
			t.Errorf("the ticket is not renewed: %+v", got)
		}
		eventually(t, "the answer with the new ticket", func() bool {
			c.mu.Lock()
			defer c.mu.Unlock()
			return time.Until(c.renewAt) > 2*time.Minute // less until then
		})
		cl.lead(1)
		cl.nodes[0].kill()
		if got := next(); got.Token == "" || got.Password != "" {
			t.Errorf("the next login has no ticket: %+v", got)
		}
		onNode(t, c, "n2") // the ticket has been checked
		run(parley.SetPassword{User: "ann", New: "another password"})
		password.Store(parley.Secret("another password"))
		cl.nodes[1].kill()
		cl.nodes[1].restart()
		if got := next(); got.Token == "" {
			t.Errorf("the last login has no ticket: %+v", got)
		}
		if got := next(); got.Password == "" {
			t.Errorf("the ticket was refused, but the client does not use the password")
		}
		if r, err := c.Get(ctx, parley.Inbox{User: "ann"}); err != nil || r.Code != parley.CodeOK {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

// TestOneUser: a session belongs to one login, so a client must not change its user.
func TestOneUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newMemoryCluster(t, 2)
		g := cl.guarded()
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		for _, name := range []string{"ann", "bob"} {
			if _, err := parley.Do(ctx, g.Root(), parley.Request{Command: parley.CreateUser{Name: name, Password: "a password"}}); err != nil {
				t.Fatal(err)
			}
		}
		var user atomic.Value
		user.Store("ann")
		c := open(t, Config{Servers: cl.addrs(), Dial: cl.dial, Credentials: func(context.Context) (parley.Credentials, error) {
			return parley.Credentials{User: user.Load().(string), Password: "a password"}, nil
		}})
		if r, err := c.Get(ctx, parley.Inbox{User: "ann"}); err != nil || r.Code != parley.CodeOK {
			t.Fatalf("%+v, %v", r, err)
		}
		user.Store("bob")
		cl.lead(1)
		cl.nodes[0].kill()
		for {
			r, err := c.Get(ctx, parley.Inbox{User: "bob"})
			if err != nil {
				t.Fatal(err)
			}
			if r.Code == parley.CodeUnauthenticated && strings.Contains(r.Detail, "logged in as ann before") {
				return
			}
			if r.Code == parley.CodeOK {
				t.Fatal("the client is bob now")
			}
		}
	})
}

// TestRedirectDuringLogin: the leader changes again while the client logs in on the next one.
func TestRedirectDuringLogin(t *testing.T) {
	cl := newCluster(t, 3)
	g := cl.guarded()
	cl.fake.SetNodes(cl.nodeList())
	who := parley.Credentials{User: "ann", Password: "ann's password"}
	if _, err := parley.Do(t.Context(), g.Root(), parley.Request{Command: parley.CreateUser{Name: who.User, Password: who.Password}}); err != nil {
		t.Fatal(err)
	}
	var redirect sync.Once
	cl.nodes[1].login = func(ctx context.Context, c parley.Credentials) (parley.Service, parley.Identity, error) {
		redirect.Do(func() { cl.lead(2) })
		return g.Login(ctx, c)
	}
	c := open(t, Config{Servers: cl.addrs(0), Credentials: Static(who)}) // if the first login is slow, it would try the others
	onNode(t, c, "n1")
	cl.lead(1)
	onNode(t, c, "n3")
}
