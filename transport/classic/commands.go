package classic

import (
	"context"
	"strings"
	"time"
	"unicode"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/wire"
)

// The command fields of the frames that the gateway sends.
const (
	answerOK     = "ok"
	answerNotOK  = "notok"  // the command was refused or not understood
	answerError  = "error"  // there was no answer in time; the command may still take effect
	answerQueued = ""       // not sent: the command has queued its answer itself
	frameList    = "list"   // carries user names
	frameText    = "string" // carries a message
)

// command runs one command and queues its answer.
func (c *conn) command(ctx context.Context, f wire.Classic) error {
	var answer string
	name := f.Command
	switch f.Command {
	case "create":
		answer = c.create(ctx, f.Args)
	case "connect":
		answer = onNewStack(func() string { return c.connect(ctx, f.Args) })
	case "delete":
		answer = c.delete(ctx, f.Args)
	case "list":
		answer = c.list(ctx, f.Args)
	case "send":
		answer = c.send(ctx, f.Args)
	default:
		answer, name = answerNotOK, "other"
	}
	label := answer
	if answer == answerQueued {
		label = answerOK
	}
	c.g.metrics.commands.WithLabelValues(name, label).Inc()
	if answer == answerQueued {
		return ctx.Err()
	}
	return c.reply(ctx, answer)
}

// do runs a command in a session, so that it takes effect at most once. If there is no answer in time,
// it returns an error, and the command may still take effect.
func (c *conn) do(ctx context.Context, cmd parley.Command) (parley.Code, error) {
	ctx, cancel := c.withCommandTimeout(ctx)
	defer cancel()
	session := c.session
	if m := c.connected(); m != nil {
		session = m.session
	}
	r, err := session.Do(ctx, cmd)
	c.refusals.Count(err == nil && r.Code.Forbidden())
	if err != nil {
		c.g.log.Debug("classic command failed",
			"client", transport.SourceOf(c.nc.RemoteAddr()), "command", cmd.Key(), "error", err)
	}
	return r.Code, err
}

// answer returns the answer to a command with this outcome.
func answer(code parley.Code, err error) string {
	switch {
	case err != nil:
		return answerError
	case code != parley.CodeOK:
		return answerNotOK
	}
	return answerOK
}

// create creates a user. A password may follow after a comma, and then an invitation code,
// if the cluster's policy asks for them. Otherwise a comma is not allowed.
func (c *conn) create(ctx context.Context, args string) string {
	name, rest, secrets := strings.Cut(args, ",")
	if !canBeName(name) {
		return answerNotOK
	}
	cmd := parley.CreateUser{Name: name}
	if secrets {
		r, err := c.get(ctx, parley.GetPolicy{})
		if err != nil || r.Policy == nil {
			return answer(r.Code, err)
		}
		invite := r.Policy.Registration == parley.RegistrationInvite
		if r.Policy.Auth == parley.AuthOpen && !invite {
			return answerNotOK
		}
		if i := strings.LastIndexByte(rest, ','); invite && i >= 0 {
			rest, cmd.Invite = rest[:i], parley.Secret(rest[i+1:])
		}
		cmd.Password = parley.Secret(rest)
	}
	return answer(c.do(ctx, cmd))
}

// delete deletes a user. If there is no such user, the answer is "ok" too.
func (c *conn) delete(ctx context.Context, name string) string {
	if !canBeName(name) {
		return answerNotOK
	}
	code, err := c.do(ctx, parley.DeleteUser{Name: name})
	switch {
	case err != nil:
		return answerError
	case code != parley.CodeOK && code != parley.CodeNoSuchUser && code != parley.CodeBadName:
		return answerNotOK
	}
	if m := c.connected(); m != nil && code == parley.CodeOK {
		// Check if that was the connected user, perhaps in another spelling. The watch of its
		// mailbox ends too, but that can happen after the answer.
		r, err := c.get(ctx, parley.Inbox{User: m.user, Limit: -1})
		if err == nil && (r.Code != parley.CodeOK || r.Incarnation != m.incarnation) {
			c.disconnect()
		}
	}
	return answerOK
}

// send sends a message from the connected user. The text is everything after the first comma.
func (c *conn) send(ctx context.Context, args string) string {
	to, body, ok := strings.Cut(args, ",")
	if !ok || body == "" || !canBeName(to) {
		return answerNotOK
	}
	cmd := parley.Send{To: to, Body: body}
	if m := c.connected(); m != nil {
		cmd.From = m.user
	}
	return answer(c.do(ctx, cmd))
}

// list queues the names that match a pattern, page by page.
func (c *conn) list(ctx context.Context, pattern string) string {
	q := parley.Users{Pattern: pattern}
	for first := true; ; first = false {
		r, err := c.get(ctx, q)
		if err != nil || r.Code != parley.CodeOK {
			return answer(r.Code, err)
		}
		if first || len(r.Names) > 0 {
			if c.addAnswer(ctx, wire.AppendClassicList(nil, frameList, r.Names)) != nil {
				return answerQueued // the connection is closing
			}
		}
		if !r.More || len(r.Names) == 0 {
			return answerQueued
		}
		q.After = r.Names[len(r.Names)-1]
	}
}

// connect connects a user, who may have a password after a comma. It queues the unread
// mail, then the answer. After that, new mail is queued as it arrives.
func (c *conn) connect(ctx context.Context, args string) string {
	name, password, secret := strings.Cut(args, ",")
	svc := c.svc
	var r parley.Result
	lookup, cancel := c.withCommandTimeout(ctx)
	err := transport.Retry(lookup, func() (err error) {
		if secret {
			if svc, err = c.login(lookup, name, password); err != nil {
				return err
			}
		}
		r, err = svc.Get(lookup, parley.Inbox{User: name, Limit: -1})
		return err
	})
	cancel()
	if code := parley.CodeOf(err); code != parley.CodeOK && code.IsAnswer() {
		return answerNotOK
	}
	if err != nil || r.Code != parley.CodeOK {
		return answer(r.Code, err)
	}
	c.disconnect()
	c.mail = startMail(ctx, c, name, svc, r)
	if err := c.waitCaughtUp(ctx, c.mail); err != nil {
		c.disconnect()
		if parley.CodeOf(err).IsAnswer() { // the user was deleted, or the login has ended
			return answerNotOK
		}
		return answerError
	}
	return answerQueued
}

// login returns the service for a user. If the password is wrong, the code of the error
// is CodeUnauthenticated.
func (c *conn) login(ctx context.Context, user, password string) (parley.Service, error) {
	if c.g.cfg.Login == nil || password == "" {
		return nil, parley.Errorf(parley.CodeUnauthenticated, "this node has no logins")
	}
	address := transport.SourceOf(c.nc.RemoteAddr()).QuotaKey()
	who := parley.Credentials{User: user, Password: parley.Secret(password), Address: address}
	svc, _, err := c.g.cfg.Login(ctx, who)
	return svc, err
}

// onNewStack runs f on a goroutine of its own, and waits for it. Most clients only wait for
// mail after connect. If their own goroutine ran f, its stack would grow and stay large.
func onNewStack(f func() string) (answer string) {
	done := make(chan any)
	go func() {
		defer func() { done <- recover() }()
		answer = f()
	}()
	if p := <-done; p != nil {
		panic(p) // on the handler goroutine, a panic ends only the connection
	}
	return answer
}

// waitCaughtUp waits until the mail that was unread at the connect, and the answer, are queued.
func (c *conn) waitCaughtUp(ctx context.Context, m *mailWatcher) error {
	const minDelay, maxDelay = 100 * time.Millisecond, 2 * time.Second
	delay := minDelay
	timer := time.NewTimer(delay)
	defer timer.Stop()
	for {
		select {
		case <-m.caughtUp:
			return nil
		case <-m.ended:
			select {
			case <-m.caughtUp: // the watch has ended after the answer
				return nil
			default:
				return m.err
			}
		case <-timer.C:
			delay = min(2*delay, maxDelay)
			timer.Reset(delay)
		}
		// The client may be slow, or there may be no leader. Or another connection has acknowledged the
		// remaining mail: then the watch will never yield it, and the answer must be sent from here.
		r, err := c.get(ctx, parley.Inbox{User: m.user, Limit: 1})
		switch {
		case err != nil && m.cancelAnswer():
			return err
		case err != nil: // the answer was queued meanwhile
			return nil
		case r.Incarnation == m.incarnation && (r.Unread == 0 || r.Messages[0].ID > m.target):
			if err := m.answerConnect(ctx); err != nil {
				return err
			}
		}
	}
}

// canBeName reports whether a name has a valid length and no comma, space or control character. Any
// command with another name gets "notok". The cluster has stricter rules, but deleting a user whose
// name breaks only those gets "ok", like deleting any unknown user.
func canBeName(name string) bool {
	return name != "" && len(name) <= 64 && !strings.ContainsFunc(name, func(r rune) bool {
		return r == ',' || unicode.IsSpace(r) || !unicode.IsGraphic(r)
	})
}
