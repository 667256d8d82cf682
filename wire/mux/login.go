package mux

import (
	"context"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/wire"
)

// loginTimeout limits a login, including the time that it waits behind other logins.
const loginTimeout = 10 * time.Second

// login handles a login. Later requests use the service of the user. Reading pauses until
// the login has ended.
func (s *serverConn) login(ctx context.Context, id uint64, c parley.Credentials) error {
	if s.cfg.Login == nil {
		return s.refuse(id, parley.Errorf(parley.CodeUnsupported, "no logins on this connection"))
	}
	reserved, err := s.reserve(smallSpace)
	if err != nil {
		return err
	}
	c.Address = s.address
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	svc, who, err := s.cfg.Login(ctx, c)
	r := parley.Result{Incarnation: who.Incarnation, Ticket: who.Ticket}
	switch code := parley.CodeOf(err); {
	case err == nil:
		s.svc = svc
	case code.IsAnswer():
		r, err = parley.Refusal(err), nil
	}
	r.AsOf = asOf(ctx)
	s.answer(id, &r, err, reserved)
	return nil
}

// Login logs in, so that later requests on this connection are made as the user. The Result may
// have a Ticket for the next login.
func (c *Conn) Login(ctx context.Context, who parley.Credentials) (parley.Result, error) {
	end := c.expectHashing()
	defer end()
	return c.ask(ctx, &wire.Frame{Kind: wire.KindLogin, Login: who})
}

// hasPassword reports whether the server must hash a password for a command.
func hasPassword(command parley.Command) bool {
	switch c := command.(type) {
	case parley.CreateUser:
		return c.Password != ""
	case parley.SetPassword, parley.ResetPassword:
		return true
	}
	return false
}

// expectHashing lets the server be silent for longer, until end is called. The server answers no pings while
// it hashes a password, or waits for its turn to do so. On a busy server, a client that took this for
// a failure would start again and again.
func (c *Conn) expectHashing() (end func()) {
	add := func(n int) {
		c.out.mu.Lock()
		c.hashing += n
		c.out.mu.Unlock()
		_ = c.renewDeadline() // reading fails all the same
	}
	add(1)
	return func() { add(-1) }
}
