package client

import (
	"context"
	"fmt"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/pause"
)

// loginTimeout limits a login. It is generous, because the server delays logins after failed ones.
const loginTimeout = 12 * time.Second

// Static returns the same credentials each time, for [Config.Credentials].
func Static(c parley.Credentials) func(context.Context) (parley.Credentials, error) {
	return func(context.Context) (parley.Credentials, error) { return c, nil }
}

// loginState is what the client knows of its login. Client.mu guards it.
type loginState struct {
	user    string        // of the first login; "" before it
	ticket  parley.Secret // replaces the password at the next login; "" if there is none
	renewAt time.Time     // when to get a new ticket

	renewing bool // a login for a new ticket is under way
}

// renewAfter is how long a ticket is used before the client gets a new one. It is much shorter
// than the hour for which a ticket is valid, so that the client always has a valid one when it
// loses the connection.
const renewAfter = 40 * time.Minute

// login logs in on a new connection. If the server refuses the login, this is not an
// error, because other servers would refuse it too.
func (c *Client) login(ctx context.Context, l *link) error {
	if c.cfg.Credentials == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	who, err := c.cfg.Credentials(ctx)
	if err != nil {
		return err
	}
	user := who.User
	if user == "" {
		user, _, _ = parley.ParseToken(who.Token)
	}
	c.mu.Lock()
	first, ticket := c.loginState.user, c.loginState.ticket
	c.mu.Unlock()
	if first != "" && !name.Same(user, first) {
		l.denied = parley.Result{
			Code:   parley.CodeUnauthenticated,
			Reason: parley.ReasonOtherUser,
			Detail: fmt.Sprintf("the client logged in as %s before, and cannot log in as %q; use a new client", first, user),
		}
		return nil
	}
	if who == (parley.Credentials{}) {
		return nil
	}
	if who.Password != "" && ticket != "" {
		switch r, err := c.loginWith(ctx, l, user, parley.Credentials{Token: ticket}); {
		case parley.CodeOf(err) == parley.CodeNoQuorum: // the node cannot judge the ticket, but may know the password
		case err != nil, r.Code == parley.CodeOK:
			return err
		}
	}
	r, err := c.loginWith(ctx, l, user, who)
	if err == nil && r.Code != parley.CodeOK {
		l.denied = parley.Result{Code: r.Code, Reason: r.Reason, Detail: r.Detail}
	}
	return err
}

// loginWith logs in with the given credentials, and stores the ticket that it gets. A refusal
// discards the stored ticket.
func (c *Client) loginWith(ctx context.Context, l *link, user string, who parley.Credentials) (parley.Result, error) {
	r, err := l.conn.Login(ctx, who)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err != nil:
	case r.Code != parley.CodeOK:
		c.ticket = ""
	case r.Ticket != "" && r.AsOf == nil: // the ticket of a stale login only reads
		c.loginState = loginState{user: user, ticket: r.Ticket, renewAt: time.Now().Add(pause.Jitter(renewAfter))}
	default:
		c.user = user
	}
	return r, err
}

// renewTicket logs in with the password again, to get a new ticket in time. It returns when to
// call it again.
func (m *manager) renewTicket(ctx context.Context, now time.Time) time.Time {
	c, l := m.c, m.link
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &c.loginState
	if l == nil || s.ticket == "" || s.renewing {
		return time.Time{}
	}
	if now.Before(s.renewAt) {
		return s.renewAt
	}
	user := s.user
	s.renewAt = now.Add(time.Minute) // when to retry if this attempt fails
	s.renewing = true
	m.closing.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, loginTimeout)
		defer cancel()
		if who, err := c.cfg.Credentials(ctx); err == nil && name.Same(who.User, user) {
			_, _ = c.loginWith(ctx, l, user, who)
		}
		c.mu.Lock()
		c.renewing = false
		c.mu.Unlock()
		c.notifyManager()
	})
	return s.renewAt
}

// errLoggingIn replaces a refusal for which logInAgain returns true, so that the request is retried.
var errLoggingIn = parley.Errorf(parley.CodeOverloaded, "the cluster has revoked all tickets, and the client is logging in again").
	WithReason(parley.ReasonTicketRevoked)

// logInAgain has the ticket renewed at once, if a refusal says that the removal of a node has ended it. It reports
// whether the request should be retried, which is not so if the client has no password that the cluster accepts.
func (c *Client) logInAgain(refusal parley.Reason) bool {
	if refusal != parley.ReasonTicketRevoked {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.renewAt = time.Time{}
	c.notifyManager()
	return c.ticket != ""
}

// do sends a command, unless the login was refused. Then the code is always CodeUnauthenticated.
// Another one, such as CodeNoSuchUser, would look like the answer to an earlier attempt.
func (l *link) do(r parley.Request, done func(parley.Result, error)) {
	if l.denied.Code != parley.CodeOK {
		done(parley.Result{Code: parley.CodeUnauthenticated, Reason: l.denied.Reason, Detail: l.denied.Detail}, nil)
		return
	}
	l.conn.Do(r, done)
}

// get sends a query, unless the login was refused, and waits for the answer or until ctx ends.
// ended is called with the outcome, also if that comes after ctx has ended.
func (l *link) get(ctx context.Context, q parley.Query, ended func(error)) (parley.Result, error) {
	if l.denied.Code != parley.CodeOK {
		ended(nil)
		return l.denied, nil
	}
	type outcome struct {
		result parley.Result
		err    error
	}
	ch := make(chan outcome, 1)
	l.conn.Ask(q, func(r parley.Result, err error) {
		ended(err)
		ch <- outcome{r, err}
	})
	select {
	case o := <-ch:
		return o.result, o.err
	case <-ctx.Done():
		return parley.Result{}, context.Cause(ctx)
	}
}
