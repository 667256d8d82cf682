package irc

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"net"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/ergochat/irc-go/ircmsg"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/wire"
)

// conn serves one IRC connection.
//
// The handler's goroutine reads lines and runs their commands, one after the other. The outbox
// has a goroutine while it writes. The watch runs on goroutines of the service.
type conn struct {
	g   *Gateway
	nc  net.Conn
	in  input
	out *outbox

	parent context.Context // of ctx
	ctx    context.Context // of all work; it does not end with the drain, so that a command can finish
	cancel context.CancelCauseFunc

	// The registration. Only the handler's goroutine uses it, unless the comment says else.
	caps        atomic.Uint32 // a capability; all goroutines read it
	capVersion  int
	negotiating bool // CAP END has not come yet
	registered  bool
	connectedAt time.Time
	nick        string       // the name of the user; it never changes after the registration
	key         string       // the folded nick, after the registration
	displayNick atomic.Value // the nick as the client knows it, a string; see profile.Nick
	username    string
	realname    string
	userModes   string
	password    string // of PASS
	sasl        []byte // what has come of an AUTHENTICATE
	saslStarted bool
	protected   parley.MessageID // see parley.Identity; 0: the user has no password
	readOnly    bool             // the login is with a token that cannot send
	account     string           // the user that SASL has logged in
	refusedNick string           // the nick that the client could not have without its password

	createdUser        bool        // the client has created its user
	needsSharedWarning atomic.Bool // the client is greeted, and has not heard that its user has another client

	login     atomic.Pointer[login]
	refusals  fair.Refusals
	rateLimit tokenBucket

	response   response
	multiline  multiline
	quitReason string // the reason of a QUIT

	// These are a part of the picture.
	user        *user // nil before the registration
	rooms       map[string]*room
	joinedAfter map[string]parley.MessageID // room.last when the client joined
	monitored   []string
	closed      bool // no room admits the client any more

	mail   mailWatcher
	memory *fair.Account // for what the mail remembers
}

func newConn(g *Gateway, nc net.Conn) *conn {
	who := transport.SourceOf(nc.RemoteAddr()).QuotaKey()
	memory := fair.Account{Budget: g.cfg.Memory, Who: who}
	c := &conn{
		g: g, nc: nc, in: input{nc: nc, memory: memory}, out: newOutbox(nc, memory), memory: &memory, connectedAt: time.Now(),
		rooms: make(map[string]*room), joinedAfter: make(map[string]parley.MessageID),
	}
	c.login.Store(newLogin(g.cfg.Service(who)))
	c.mail.c = c
	return c
}

// login is what a client may use.
type login struct {
	svc     parley.Service
	session *parley.Session
}

func newLogin(svc parley.Service) *login { return &login{svc, parley.NewSession(svc)} }

// has returns whether the client has asked for a capability.
func (c *conn) has(x capability) bool { return capability(c.caps.Load()).has(x) }

const (
	registerTimeout = time.Minute // from the connection to the end of the registration
	closeTimeout    = 2 * time.Second
)

// quitError is the reason why a connection ends, in words for the client.
type quitError string

func (q quitError) Error() string { return string(q) }

// serve serves the connection until the client quits, a limit is reached, or drain ends.
//
// A silent client waits in serve and read. They leave most work to others, so that its stack needs
// only 4 KiB.
func (c *conn) serve(drain context.Context) {
	c.setContext(drain)
	nc := c.nc
	defer context.AfterFunc(drain, func() { stopReading(nc) })()
	err := c.read(drain)
	for next := (connReplaced{}); errors.As(err, &next); {
		c = next.conn
		err = c.read(drain)
	}
	c.end(drain, err)
}

// setContext gives the connection a context. Its end also ends the reading.
func (c *conn) setContext(parent context.Context) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	c.parent, c.ctx, c.cancel = parent, ctx, func(cause error) {
		cancel(cause)
		stopReading(c.nc)
	}
}

func stopReading(nc net.Conn) { nc.SetReadDeadline(time.Unix(1, 0)) }

// end says goodbye to the client, and to others.
func (c *conn) end(drain context.Context, err error) {
	if cause := context.Cause(c.ctx); cause != nil {
		err = cause
	}
	if drain.Err() != nil {
		err = quitError("this node is stopping: connect to another one")
	}
	if errors.Is(err, io.EOF) && c.registered && c.quitReason == "" {
		c.quitReason = "Connection closed"
	}
	c.cancel(err)
	c.g.apply(nil, clientClosed{c})
	c.mail.stop()
	c.memory.Settle(0)
	c.in.memory.Settle(0)
	if q := quitError(""); errors.As(err, &q) {
		c.send(line{command: "ERROR", params: []string{"Closing link: " + string(q)}})
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(drain), closeTimeout)
	defer cancel()
	c.out.close(ctx)
	wire.HangUp(c.nc)
}

// read runs commands until the connection ends, and returns the reason.
func (c *conn) read(drain context.Context) error {
	for pinged := false; ; {
		c.setDeadline(pinged)
		if drain.Err() != nil || c.ctx.Err() != nil { // the deadline may have replaced theirs
			return context.Canceled
		}
		text, err := c.in.next()
		if err == nil {
			pinged = false
			err = c.handle(text)
		} else if drain.Err() == nil && c.ctx.Err() == nil {
			pinged, err = c.handleReadError(err, pinged)
		}
		if err != nil {
			return err
		}
	}
}

// setDeadline limits the time until the next line.
func (c *conn) setDeadline(pinged bool) {
	timeout := c.g.cfg.IdleTimeout
	switch {
	case !c.registered:
		timeout = registerTimeout - time.Since(c.connectedAt)
	case pinged:
		timeout += timeout / 3
	}
	c.nc.SetReadDeadline(time.Now().Add(timeout))
}

// handleReadError handles an error in place of a line. It returns whether the client has got a PING, and
// has not answered yet. An error ends the connection.
func (c *conn) handleReadError(err error, pinged bool) (bool, error) {
	switch {
	case errors.Is(err, errLongLine):
		c.refuseLongLine()
		c.finishResponse()
		return false, nil
	case !errors.Is(err, os.ErrDeadlineExceeded):
		return false, err
	case !c.registered:
		return false, quitError("no registration in time")
	case pinged:
		return false, quitError("ping timeout")
	}
	c.send(line{command: "PING", params: []string{c.g.server}})
	return true, nil
}

// People never meet the limit for commands.
const (
	commandBurst  = 100
	commandRate   = 20 // a second, after the burst
	expensiveCost = 4  // more for a command that many others see, or that asks for much
)

// isExpensive returns whether a command costs more than others.
func isExpensive(m *ircmsg.Message) bool {
	switch m.Command {
	case "JOIN", "PART", "TOPIC", "KICK", "AWAY", "SETNAME", "NICK", "LIST", "NAMES":
		return true
	case "MODE":
		return len(m.Params) > 2
	}
	return false
}

// tokenBucket limits how often something happens.
type tokenBucket struct {
	tokens   float64
	refilled time.Time
}

// reserve returns how long the next one must wait. rate is the number of them in a second, after a
// burst.
func (b *tokenBucket) reserve(burst, rate float64) time.Duration {
	now := time.Now()
	if b.refilled.IsZero() {
		b.tokens = burst
	} else {
		b.tokens = min(b.tokens+now.Sub(b.refilled).Seconds()*rate, burst)
	}
	b.refilled = now
	b.tokens--
	return time.Duration(max(-b.tokens, 0) * float64(time.Second) / rate)
}

// handle runs the command in a line. An error ends the connection.
func (c *conn) handle(text string) error {
	if text == "" {
		return nil
	}
	if !pause.For(c.ctx, max(c.rateLimit.reserve(commandBurst, commandRate), c.refusals.Delay())) {
		return context.Cause(c.ctx)
	}
	if err := c.out.wait(c.ctx); err != nil {
		return context.Cause(c.ctx)
	}
	c.rateLimit.tokens -= float64(len(text) / (2 * maxBody)) // readers get it as many lines
	m, err := parse(text)
	if c.has(capLabels) {
		_, c.response.label = m.GetTag("label")
	}
	defer c.finishResponse()
	switch {
	case errors.Is(err, ircmsg.ErrorTagsTooLong), errors.Is(err, ircmsg.ErrorBodyTooLong):
		c.refuseLongLine()
	case errors.Is(err, ircmsg.ErrorLineIsEmpty):
	case errors.Is(err, errNotUTF8):
		c.multiline.fail("MULTILINE_INVALID", "A line was not UTF-8")
		c.fail(safeParam(m.Command), "INVALID_UTF8", err.Error())
	case err != nil:
		c.reply(c.numeric(errUnknownCommand, "*", "this is no IRC command: "+err.Error()))
	default:
		if isExpensive(&m) {
			c.rateLimit.tokens -= expensiveCost
		}
		return c.run(&m)
	}
	return nil
}

func (c *conn) refuseLongLine() {
	c.multiline.fail("MULTILINE_INVALID", "A line was too long") // the message is not sent without this line
	c.reply(c.numeric(errInputTooLong, "the line is too long: limit 512 bytes, 64 KiB for a message, and 4096 bytes for tags"))
}

// run checks a command and runs it.
func (c *conn) run(m *ircmsg.Message) error {
	cmd, known := commands[m.Command]
	switch {
	case !known:
		c.reply(c.numeric(errUnknownCommand, m.Command, "Unknown command"))
	case !c.registered && !cmd.beforeRegistration:
		c.reply(c.numeric(errNotRegistered, "You have not registered"))
	case len(m.Params) < cmd.minParams || slices.Contains(m.Params[:cmd.minParams], ""):
		c.reply(c.numeric(errNeedMoreParams, m.Command, "Not enough parameters"))
	default:
		return cmd.run(c, m)
	}
	return nil
}

// response collects the lines that answer a command. With a label, they are one line or one batch.
type response struct {
	label string
	lines []line
	batch string // the open batch of the label; "": none
	inner string // the open batch of the command; "": none
}

var lastBatch atomic.Uint64

// newBatchID returns the name of a batch.
func newBatchID() string { return strconv.FormatUint(lastBatch.Add(1), 36) }

// reply adds a line to the answer of the current command. Only the handler's goroutine calls it.
func (c *conn) reply(l line) {
	if l.batch == "" {
		l.batch = c.response.inner
	}
	c.response.lines = append(c.response.lines, l)
}

// replyStreaming is reply for long answers. It waits until the client has taken most of the previous lines.
func (c *conn) replyStreaming(l line) {
	if c.reply(l); len(c.response.lines) >= 128 {
		c.flushResponse()
	}
}

// takeResponse removes the lines of the answer that are there. More can follow.
func (c *conn) takeResponse() []line {
	a := &c.response
	lines := a.lines
	if a.lines = nil; a.label != "" && a.batch == "" && len(lines) > 0 {
		a.batch = newBatchID()
		c.send(line{source: c.g.server, command: "BATCH", params: []string{"+" + a.batch, "labeled-response"}, label: a.label})
	}
	for i := range lines {
		if lines[i].batch == "" {
			lines[i].batch = a.batch
		}
	}
	return lines
}

// flushResponse sends the lines of the answer that are there.
func (c *conn) flushResponse() { c.sendLines(slices.Values(c.takeResponse())) }

// finishResponse ends the answer.
func (c *conn) finishResponse() {
	a := &c.response
	if a.label != "" && a.batch == "" {
		if len(a.lines) == 0 {
			a.lines = []line{{source: c.g.server, command: "ACK"}}
		}
		if len(a.lines) == 1 || isBatch(a.lines) {
			a.lines[0].label, a.label = a.label, ""
		}
	}
	c.flushResponse()
	if a.batch != "" {
		c.send(line{source: c.g.server, command: "BATCH", params: []string{"-" + a.batch}})
	}
	*a = response{}
}

// isBatch returns whether lines are one batch.
func isBatch(lines []line) bool {
	first, last := &lines[0], &lines[len(lines)-1]
	return first.command == "BATCH" && last.command == "BATCH" && last.params[0] == "-"+first.params[0][1:]
}

// sendLines queues lines as the client takes them. A message or an answer can be longer than what may
// wait for a client.
func (c *conn) sendLines(lines iter.Seq[line]) {
	var b []byte
	for l := range lines {
		if b = l.append(b, capability(c.caps.Load())); len(b) >= softLimit {
			c.out.add(b)
			b = nil
			c.out.wait(c.ctx) //nolint:errcheck // then the connection ends
		}
	}
	c.out.add(b)
}

// send queues a line that answers no command. It can be called on any goroutine.
func (c *conn) send(l line) { c.out.add(l.append(nil, capability(c.caps.Load()))) }

// numeric returns a numeric reply, or another line whose first parameter is the client's nick.
func (c *conn) numeric(code string, params ...string) line {
	return line{source: c.g.server, command: code, params: append([]string{c.currentNick()}, params...)}
}

// currentNick returns the nick as lines to the client have it.
func (c *conn) currentNick() string {
	nick, _ := c.displayNick.Load().(string)
	return cmp.Or(nick, "*")
}

// fail answers with a failure that has no numeric.
func (c *conn) fail(command, code string, words ...string) {
	if c.has(capStandardReplies | capChatHistory | capReadMarker | capRedaction | capMultiline | capAccounts | capSetname) { // these use FAIL
		c.reply(line{source: c.g.server, command: "FAIL", params: append([]string{command, code}, words...)})
		return
	}
	c.reply(c.numeric("NOTICE", command+": "+words[len(words)-1]))
}

// safeParam returns a parameter that can stand before others.
func safeParam(s string) string {
	if s == "" || s[0] == ':' {
		return "*"
	}
	return s
}

// commandTimeout returns how long a command may take. Who logs in can wait longer, because thousands
// come back at once after a crash.
func (c *conn) commandTimeout() time.Duration {
	if !c.registered {
		return max(registerTimeout/2, c.g.cfg.CommandTimeout)
	}
	return c.g.cfg.CommandTimeout
}

// do runs a command of the user, which takes effect once.
func (c *conn) do(cmd parley.Command) (parley.Result, error) {
	ctx, cancel := context.WithTimeout(c.ctx, c.commandTimeout())
	defer cancel()
	r, err := c.login.Load().session.Do(ctx, cmd)
	if _, ok := cmd.(parley.SetRole); ok && parley.CodeOf(err) == parley.CodeOutcomeUnknown {
		// If a retry was refused, the session cannot tell whether the first attempt had an effect.
		// To set a role twice does no harm, so the user hears the reason for the refusal.
		r, err = c.login.Load().session.Do(ctx, cmd)
	}
	c.refusals.Count(err == nil && r.Code.Forbidden())
	return r, err
}

// get returns the answer to a query. It retries until CommandTimeout.
func (c *conn) get(q parley.Query) (r parley.Result, err error) {
	ctx, cancel := context.WithTimeout(c.ctx, c.commandTimeout())
	defer cancel()
	err = transport.Retry(ctx, func() error {
		r, err = c.login.Load().svc.Get(ctx, q)
		return err
	})
	c.refusals.Count(err == nil && r.Code.Forbidden())
	return r, err
}

// replyFailure answers a command that the cluster has refused, or that has no result.
func (c *conn) replyFailure(command string, r parley.Result, err error, context ...string) {
	switch {
	case parley.NotApplied(err):
		c.fail(command, "TRY_AGAIN", append(context, "there is no answer now, and nothing was changed: "+err.Error())...)
	case err != nil:
		c.fail(command, "UNKNOWN_OUTCOME", append(context, "there is no answer in time, it may still be done: "+err.Error())...)
	default:
		c.fail(command, "REFUSED", append(context, r.Err().Error())...)
	}
}
