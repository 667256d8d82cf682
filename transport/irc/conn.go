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

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fair"
	"github.com/parley-chat/parley/internal/pause"
	"github.com/parley-chat/parley/transport"
	"github.com/parley-chat/parley/wire"
)

// conn serves one IRC connection.
//
// The handler goroutine reads lines and runs their commands in order. The outbox has a goroutine
// only while it is writing, and the watch runs on the gateway's shared goroutines.
type conn struct {
	g   *Gateway
	nc  net.Conn
	in  input
	out *outbox

	parent context.Context // parent of ctx
	ctx    context.Context // for all work; outlives the server's drain, so that a running command can finish
	cancel context.CancelCauseFunc

	// Registration state. Only the handler goroutine uses it, unless noted otherwise.
	caps        atomic.Uint32 // the enabled capabilities; read by any goroutine
	capVersion  int
	negotiating bool // capability negotiation has begun, and CAP END has not arrived
	registered  bool
	connectedAt time.Time
	nick        string       // the name of the user; it never changes after the registration
	key         string       // the case-folded nick; set at registration
	displayNick atomic.Value // string: the nick in the client's own spelling (profile.Nick); read by any goroutine
	username    string
	realname    string
	userModes   string
	password    string // from PASS
	sasl        []byte // the AUTHENTICATE chunks received so far
	saslStarted bool
	protected   parley.MessageID // when the user got a password (parley.Identity.Protected); 0 if there is none
	hasToken    bool             // the client logged in with a token
	readOnly    bool             // the client logged in with a read-only token
	account     string           // the user who logged in with SASL
	isIrssi     bool             // the client has sent JOIN with an empty name before the registration, as only irssi does
	refusedNick string           // a nick that was refused because it needs a password

	createdUser        bool        // the user was created by this connection's registration
	needsSharedWarning atomic.Bool // the client has not yet been warned that another client uses its nick

	login     atomic.Pointer[login]
	refusals  fair.Refusals    // slows down a client that keeps trying forbidden things
	rateLimit fair.TokenBucket // limits the rate of commands

	response   response
	multiline  multiline
	quitReason string // shown to others in the QUIT; "" if the client may be about to reconnect

	// These fields are part of the roster, and guarded by roster.mu.
	user        *user // nil before the registration
	rooms       map[string]*room
	joinedAfter map[string]parley.MessageID // by room key: the room's last message when the client joined
	monitored   []string                    // the nicks on the client's MONITOR list
	closed      bool                        // the connection has ended, and must not be admitted to rooms any more

	mail   mailWatcher
	memory *fair.Account // pays for the read markers that mail keeps
}

func newConn(g *Gateway, nc net.Conn) *conn {
	who := transport.SourceOf(nc.RemoteAddr()).QuotaKey()
	memory := fair.Account{Budget: g.cfg.Memory, Who: who}
	c := &conn{
		g:           g,
		nc:          nc,
		in:          input{nc: nc, memory: memory},
		out:         newOutbox(nc, memory),
		memory:      &memory,
		connectedAt: time.Now(),
		rooms:       make(map[string]*room),
		joinedAfter: make(map[string]parley.MessageID),
	}
	c.login.Store(newLogin(g.cfg.Service(who)))
	c.mail.c = c
	return c
}

// login is a client's access to the cluster, with the rights of its current user.
type login struct {
	svc     parley.Service
	session *parley.Session
}

func newLogin(svc parley.Service) *login { return &login{svc, parley.NewSession(svc)} }

// has reports whether the client has enabled any of the capabilities in x.
func (c *conn) has(x capability) bool { return capability(c.caps.Load()).has(x) }

const (
	registerTimeout = time.Minute // from the connection to the end of the registration
	closeTimeout    = 2 * time.Second
)

// quitError ends a connection. Its text is sent to the client in the final ERROR line.
type quitError string

func (q quitError) Error() string { return string(q) }

// serve serves the connection until the client quits, a limit is reached, or drain ends.
//
// An idle client's goroutine blocks in serve and read. Both keep their frames small and delegate
// the real work, so that its stack stays at 4 KiB.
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

// setContext creates the connection's context. Canceling it also interrupts a blocked read.
func (c *conn) setContext(parent context.Context) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	c.parent, c.ctx, c.cancel = parent, ctx, func(cause error) {
		cancel(cause)
		stopReading(c.nc)
	}
}

func stopReading(nc net.Conn) { nc.SetReadDeadline(time.Unix(1, 0)) }

// end removes the client from the roster, sends it a final ERROR line if there is a reason to give,
// and closes the connection.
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
		if drain.Err() != nil || c.ctx.Err() != nil { // setDeadline may have undone their stopReading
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

// setDeadline sets the read deadline for the next line. pinged is true if a PING is unanswered.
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

// handleReadError handles a failure to read a line. At the first idle timeout it sends a PING, and
// reports that it did. If it returns an error, the connection must be closed.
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

// handle runs the command in a line. An error ends the connection.
func (c *conn) handle(text string) error {
	if text == "" {
		return nil
	}
	delay := max(c.rateLimit.Reserve(time.Now(), commandRate), c.refusals.Delay())
	if !pause.For(c.ctx, delay) {
		return context.Cause(c.ctx)
	}
	if err := c.out.wait(c.ctx); err != nil {
		return context.Cause(c.ctx)
	}
	c.mail.awaitHeld() // a reply must not contradict lines that come after it
	c.rateLimit.Adjust(len(text)/bytesPerToken, commandRate)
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
			c.rateLimit.Adjust(expensiveCost, commandRate)
		}
		return c.run(&m)
	}
	return nil
}

func (c *conn) refuseLongLine() {
	c.multiline.fail("MULTILINE_INVALID", "A line was too long") // do not send a message with a line missing
	c.reply(c.numeric(errInputTooLong, "the line is too long: limit 512 bytes, 64 KiB for a message, and 4096 bytes for tags"))
}

// run checks a command and runs it.
func (c *conn) run(m *ircmsg.Message) error {
	cmd, known := commands[m.Command]
	switch {
	case !known:
		c.reply(c.numeric(errUnknownCommand, m.Command, "Unknown command"))
	case !c.registered && !cmd.beforeRegistration:
		c.isIrssi = c.isIrssi || m.Command == "JOIN" && slices.Equal(m.Params, []string{""})
		c.reply(c.numeric(errNotRegistered, "You have not registered"))
	case len(m.Params) < cmd.minParams || slices.Contains(m.Params[:cmd.minParams], ""):
		c.reply(c.numeric(errNeedMoreParams, m.Command, "Not enough parameters"))
	default:
		return cmd.run(c, m)
	}
	return nil
}

// response collects the reply lines of the current command. If the command had a label (IRCv3
// labeled-response), they must go out as a single line or a single batch.
type response struct {
	label string
	lines []line
	batch string // ID of the open labeled-response batch, or ""
	inner string // ID of a batch that the command itself has opened, or ""
}

var lastBatch atomic.Uint64

// newBatchID returns an ID for a batch that is unique in this process.
func newBatchID() string { return strconv.FormatUint(lastBatch.Add(1), 36) }

// reply adds a line to the response to the current command. Only the handler goroutine may call it.
func (c *conn) reply(l line) {
	if l.batch == "" {
		l.batch = c.response.inner
	}
	c.response.lines = append(c.response.lines, l)
}

// maxPendingReplies is how many lines replyStreaming collects before it flushes them.
const maxPendingReplies = 128

// replyStreaming is like reply, but for long responses: it flushes from time to time, so that a
// slow client exerts backpressure.
func (c *conn) replyStreaming(l line) {
	c.reply(l)
	if len(c.response.lines) >= maxPendingReplies {
		c.flushResponse()
	}
}

// takeResponse removes and returns the reply lines collected so far. More may follow, so it opens
// the labeled-response batch if the command has a label.
func (c *conn) takeResponse() []line {
	a := &c.response
	lines := a.lines
	a.lines = nil
	if a.label != "" && a.batch == "" && len(lines) > 0 {
		a.batch = newBatchID()
		params := []string{"+" + a.batch, "labeled-response"}
		c.send(line{source: c.g.server, command: "BATCH", params: params, label: a.label})
	}
	for i := range lines {
		if lines[i].batch == "" {
			lines[i].batch = a.batch
		}
	}
	return lines
}

// flushResponse sends the reply lines collected so far.
func (c *conn) flushResponse() { c.sendLines(slices.Values(c.takeResponse())) }

// finishResponse sends the rest of the response and closes its batch. A labeled command without
// any reply gets an ACK.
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

// isBatch reports whether lines form exactly one batch.
func isBatch(lines []line) bool {
	first, last := &lines[0], &lines[len(lines)-1]
	return first.command == "BATCH" && last.command == "BATCH" && last.params[0] == "-"+first.params[0][1:]
}

// sendLines queues lines with backpressure: it waits for the client to read, because one message
// or response can be larger than the outbox.
func (c *conn) sendLines(lines iter.Seq[line]) {
	var b []byte
	for l := range lines {
		if b = l.append(b, capability(c.caps.Load())); len(b) >= softLimit {
			c.out.add(b)
			b = nil
			_ = c.out.wait(c.ctx) // then the connection ends
		}
	}
	c.out.add(b)
}

// send queues a line that is not part of a response. It never blocks, and any goroutine may call it.
func (c *conn) send(l line) { c.out.add(l.append(nil, capability(c.caps.Load()))) }

// numeric returns a numeric reply, or another line whose first parameter is the client's nick.
func (c *conn) numeric(code string, params ...string) line {
	return line{source: c.g.server, command: code, params: append([]string{c.currentNick()}, params...)}
}

// currentNick returns the nick by which lines address the client, or "*" before registration.
func (c *conn) currentNick() string {
	nick, _ := c.displayNick.Load().(string)
	return cmp.Or(nick, "*")
}

// capsWithFail are the capabilities whose specifications use FAIL. A client with any of them
// understands it.
const capsWithFail = capStandardReplies | capChatHistory | capReadMarker | capRedaction |
	capMultiline | capAccounts | capSetname

// fail replies with an error that has no numeric: a standard FAIL reply if the client understands
// those, and otherwise a NOTICE with the last of the words.
func (c *conn) fail(command, code string, words ...string) {
	if c.has(capsWithFail) {
		c.reply(line{source: c.g.server, command: "FAIL", params: append([]string{command, code}, words...)})
		return
	}
	c.reply(c.numeric("NOTICE", command+": "+words[len(words)-1]))
}

// safeParam returns s, or "*" if s is empty or begins with a colon. IRC allows such values only in
// the last parameter of a line.
func safeParam(s string) string {
	if s == "" || s[0] == ':' {
		return "*"
	}
	return s
}

// commandTimeout returns how long a command may take. Registration gets more time, because
// thousands of clients reconnect at once after a node crashes.
func (c *conn) commandTimeout() time.Duration {
	if !c.registered {
		return max(registerTimeout/2, c.g.cfg.CommandTimeout)
	}
	return c.g.cfg.CommandTimeout
}

// do runs a command in the user's session, so that it takes effect at most once despite retries.
func (c *conn) do(cmd parley.Command) (parley.Result, error) {
	ctx, cancel := context.WithTimeout(c.ctx, c.commandTimeout())
	defer cancel()
	r, err := c.login.Load().session.Do(ctx, cmd)
	if _, ok := cmd.(parley.SetRole); ok && parley.CodeOf(err) == parley.CodeOutcomeUnknown {
		// If a retry was refused, the session cannot tell whether the first attempt had an effect.
		// SetRole is idempotent, so send it again: then the user learns the reason for the refusal.
		r, err = c.login.Load().session.Do(ctx, cmd)
	}
	if r.Warning != "" {
		c.send(c.numeric("NOTICE", "Warning: "+stripLineBreaks(r.Warning)))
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

// replyFailure replies to a command that the cluster refused, or did not answer in time. The code
// in the FAIL line of a refusal is its reason, such as DISK_FULL.
func (c *conn) replyFailure(command string, r parley.Result, err error, context ...string) {
	switch {
	case parley.NotApplied(err):
		c.fail(command, "TRY_AGAIN", append(context, "there is no answer now, and nothing was changed: "+err.Error())...)
	case err != nil:
		c.fail(command, "UNKNOWN_OUTCOME", append(context, "there is no answer in time, it may still be done: "+err.Error())...)
	default:
		c.fail(command, string(parley.ReasonOf(r.Err())), append(context, r.Err().Error())...)
	}
}
