package chat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/name"
	"github.com/parley-chat/parley/internal/transcript"
)

// screen is the user interface of 'parley chat': a console on a terminal, otherwise a pipe.
type screen interface {
	// lines yields the lines of the input. It ends with the input or with ctx. A line
	// that cannot be read comes with an error.
	lines(ctx context.Context) iter.Seq2[string, error]
	// lineBegan returns when the user began to type the current line. A pipe returns the present time.
	lineBegan() time.Time
	// print shows one line. It is safe for concurrent use. If the output fails, the chat ends.
	print(line string) error
	// note shows a status line on a terminal; a pipe drops it. It is safe for concurrent use.
	note(line string)
	// message shows one message. It is safe for concurrent use.
	message(m parley.Message) error
	// urgent shows how many urgent messages wait for the user, and an alarm for each that is new. A pipe drops
	// both. It is safe for concurrent use.
	urgent(waiting int, alarms []string)
	// ring rings the bell of a terminal, unless it has just rung; a pipe has none. It is safe for concurrent use.
	ring()
	// setUser shows which user is logged in, or "" for none.
	setUser(user string)
	// open shows which conversation is open, or "" for none. It reports whether this screen
	// supports open conversations.
	open(conversation string) bool
	// event shows which node serves the chat, and how the search for the first one goes.
	event(e client.Event)
	// close restores the terminal.
	close()
}

// backend is the chat's connection to the cluster. Its operations are function fields so that tests
// can replace them.
type backend struct {
	parley.Service
	session     cli.Session
	withTimeout func(context.Context) (context.Context, context.CancelFunc) // applies --timeout
	receive     func(ctx context.Context, user string) iter.Seq2[parley.Message, error]
	node        func() (id, addr string)
	close       func()
}

// chat is the read-eval-print loop of 'parley chat'.
//
// Commands run one at a time on the goroutine that calls run. While a user is logged in, a second
// goroutine prints incoming messages, and a third one alarms; disconnect stops them and waits for them.
type chat struct {
	backend
	screen screen
	// connectAs opens a new connection that logs in with the given credentials.
	connectAs func(parley.Credentials) (backend, error)
	login     *cli.LoginFlags
	token     parley.Secret

	// conversation is the open room or DM, which is the default target of commands, or "" for none. The
	// goroutine of run changes it under mu, and reads it without.
	conversation    string
	interactive     bool // a person types the commands on a terminal
	sendsPlainLines bool // lines without a leading slash are sent to the open conversation

	lastActive time.Time // when noteActive last told the cluster

	recent recentMessages // what the user can reply to
	echoes echoFilter
	alarms *alarms // replaced at each login, while nothing receives

	outcome struct{ misunderstood, unanswered bool } // decides the exit status

	mu        sync.Mutex
	user      string           // the connected user; "" for none
	lastShown parley.MessageID // the last message that was printed
	progress  chan struct{}    // closed and replaced when lastShown changes or receiving fails
	stop      context.CancelFunc
	stopped   chan struct{} // closed when the receiving goroutine has returned
}

func newChatCmd(a *cli.App) *cobra.Command {
	r := &cli.Remote{}
	cmd := &cobra.Command{
		Use:        "chat",
		SuggestFor: []string{"client"},
		Short:      "Chat on a terminal, or run chat commands from a pipe",
		Long: `Chat reads commands, one per line:

` + indent(chatHelp) + `

On a terminal, the prompt shows your user and the node that serves you. Chat asks for
a password if one is needed, and marks a conversation as read when you write there or
show its history. While an urgent message waits for you, the prompt says so.
After a login, chat shows the direct messages and mentions that have waited, and counts
the unread messages of each room.
The bell rings for an urgent message, and for a new mention or direct message unless you have
muted the conversation: for each of the two kinds, at most once in ` + bellCooldown.String() + `.

In a pipe, each answer is one line, and nothing is marked as read. A password then comes
from PARLEY_PASSWORD (for connect) or PARLEY_NEW_PASSWORD (for create). Chat shows all
unread mail before it ends. Messages of rooms do not count as unread, and may be left for
the next time: use history to see them, also before a reply.

Exit status: 0 if every command got an answer, even a refusal; 2 if a command was not
understood; 3 if a command got no answer.`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error { return runChat(cmd.Context(), a, r) },
	}
	r.AddFlags(cmd, "maximum `time` for one command")
	cmd.Flags().Lookup("user").Usage = "connect as this `user` at the start"
	return cmd
}

func indent(text string) string { return "  " + strings.ReplaceAll(text, "\n", "\n  ") }

func runChat(ctx context.Context, a *cli.App, r *cli.Remote) error {
	chatCtx, hangUp := context.WithCancelCause(ctx)
	defer hangUp(nil)
	scr, err := openScreen(chatCtx, a, hangUp)
	if err != nil {
		return err
	}
	defer scr.close()
	// Only a console can prompt for secrets. A pipe may be reading commands from the same terminal,
	// and would run a typed password as a command.
	r.Login.Prompt = nil
	if c, ok := scr.(*console); ok {
		r.Login.Prompt = c.readPassword
	}
	connectAs := func(who parley.Credentials) (backend, error) {
		failovers := newFailoverReporter(scr.note)
		c, err := r.Dial(func(cfg *client.Config) {
			cfg.Credentials = client.Static(who)
			cfg.Events = func(e client.Event) {
				e.Err = r.Explain(e.Err)
				scr.event(e)
				failovers.noteEvent(e)
			}
		})
		if err != nil {
			return backend{}, err
		}
		stopReporting := failovers.start(c, func(ctx context.Context) error { return r.Diagnose(ctx, c) })
		session := cli.NewSession(c)
		session.Warn = func(text string) { scr.note("warning: " + cli.Escape(text)) }
		if _, isPipe := scr.(*pipe); isPipe { // its output has one line for each answer
			session.Warn = a.Warn
		}
		return backend{
			Service: c, session: session, node: c.Node,
			close: func() {
				stopReporting()
				c.Close()
			},
			withTimeout: func(ctx context.Context) (context.Context, context.CancelFunc) { return r.WithTimeout(ctx, c) },
			receive: func(ctx context.Context, user string) iter.Seq2[parley.Message, error] {
				return c.Receive(ctx, user, 0)
			},
		}, nil
	}
	token, err := cli.ReadSecret(r.Login.TokenFile, cli.TokenEnv)
	if err != nil {
		return err
	}
	first, err := connectAs(parley.Credentials{Token: token})
	if err != nil {
		return err
	}
	ch := &chat{backend: first, screen: scr, connectAs: connectAs, login: &r.Login, token: token}
	if c, ok := scr.(*console); ok {
		ch.interactive = true
		c.t.AutoCompleteCallback = func(line string, pos int, key rune) (string, int, bool) {
			c.noteKey(line)
			if key != '\t' {
				ch.previewReply(line[:pos] + string(key))
				return "", 0, false
			}
			typed := ch.complete(chatCtx, line[:pos])
			ch.previewReply(typed)
			return typed + line[pos:], len(typed), true
		}
	}
	err = ch.run(chatCtx, r.Login.User)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if outputErr := context.Cause(chatCtx); outputErr != nil && outputErr != context.Canceled {
		return outputErr
	}
	return err
}

// run runs commands until the input ends, or until quit.
func (c *chat) run(ctx context.Context, user string) error {
	defer func() {
		c.disconnect()
		c.close()
	}()
	c.progress = make(chan struct{})
	c.alarms = newAlarms()
	if user != "" {
		c.runCommand(ctx, chatCommand{verb: "connect", target: user})
	}
	for line, err := range c.screen.lines(ctx) {
		if err != nil {
			c.outcome.misunderstood = true
			c.screen.print("not understood: " + cli.Escape(err.Error()))
			continue
		}
		cmd, err := c.parse(line)
		if err != nil {
			c.outcome.misunderstood = true
			c.screen.print("not understood: " + cli.Escape(err.Error()))
			continue
		}
		if cmd.verb == "quit" {
			break
		}
		if cmd.verb != "" {
			c.runCommand(ctx, cmd)
		}
		c.noteActive(ctx)
	}
	c.catchUp(ctx)
	return c.exitError()
}

func (c *chat) parse(line string) (chatCommand, error) {
	if text := strings.TrimSpace(line); c.sendsPlainLines && text != "" && (text[0] != '/' || isPastedLog(text)) {
		return chatCommand{verb: "say", target: c.conversation, text: text}, nil
	}
	return parseChat(line)
}

// isPastedLog reports whether text that begins with a slash is a multi-line paste, such as a log
// that starts with a path, and not a command.
func isPastedLog(text string) bool {
	first, _, _ := strings.Cut(text, " ")
	takesPaste := slices.Contains([]string{"/send", "/msg", "/me", "/reply", "/search", "/invite"}, first)
	return strings.Contains(text, "\n") && !takesPaste
}

// open opens a conversation, or closes the current one if conversation is "". On a terminal, plain
// lines are sent to the open conversation.
func (c *chat) open(conversation string) {
	c.mu.Lock()
	c.conversation = conversation
	c.mu.Unlock()
	c.sendsPlainLines = c.screen.open(conversation) && conversation != ""
}

// exitError returns the error that sets the exit status, or nil if every command was answered.
func (c *chat) exitError() error {
	switch {
	case c.outcome.unanswered:
		return &cli.QuietError{Code: cli.ExitNoAnswer}
	case c.outcome.misunderstood:
		return &cli.QuietError{Code: cli.ExitUsage}
	}
	return nil
}

// runCommand runs one command and prints its answer or error. If the command is refused for lack of
// a password or an invitation code, it gets one and tries again.
func (c *chat) runCommand(ctx context.Context, cmd chatCommand) {
	answer, err := c.execute(ctx, cmd)
	for err != nil {
		if err = c.addMissingSecret(&cmd, err); err != nil {
			break
		}
		answer, err = c.execute(ctx, cmd)
	}
	c.printAnswer(answer, err)
}

// printAnswer prints the answer of a command, or its error if there is one.
func (c *chat) printAnswer(answer string, err error) {
	var pe *parley.Error
	switch {
	case err == nil && answer == "": // already printed
	case err == nil:
		c.screen.print(answer)
	case errors.Is(err, context.Canceled): // the user has quit
	case errors.As(err, &pe) && (pe.Code.IsAnswer() || pe.Code == parley.CodeBadRequest):
		c.screen.print("refused: " + cli.Escape(err.Error()))
	default:
		c.outcome.unanswered = true
		c.screen.print("error: " + cli.Escape(err.Error()))
	}
}

// addMissingSecret fills in the password or invitation code whose absence caused a refusal, from
// the environment or a prompt. It returns nil if cmd should be retried, and otherwise the refusal.
func (c *chat) addMissingSecret(cmd *chatCommand, refusal error) error {
	var err error
	missing, env := &cmd.password, cli.PasswordEnv
	switch code := parley.CodeOf(refusal); {
	case cmd.verb == "connect" && code == parley.CodeUnauthenticated && cmd.password == "":
		cmd.password, err = c.login.Password(cmd.target)
	case cmd.verb == "create" && code == parley.CodePasswordNeeded && cmd.password == "":
		env = cli.NewPasswordEnv
		cmd.password, err = c.login.NewPassword("Password for "+cli.Escape(cmd.target)+": ", "", env)
	case cmd.verb == "create" && code == parley.CodeInviteNeeded && cmd.invite == "":
		missing, env = &cmd.invite, cli.InviteEnv
		if cmd.invite, err = cli.ReadSecret("", env); cmd.invite == "" && c.login.Prompt != nil {
			cmd.invite, err = c.login.Prompt("Invitation code: ")
		}
	default:
		return refusal
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w; %w", refusal, err)
	case *missing == "":
		return fmt.Errorf("%w; set %s", refusal, env)
	}
	return nil
}

// defaultChatHistory is how many messages the chat command "history" shows without a number.
const defaultChatHistory = 20

// execute runs one command and returns the line to print, or "" if there is nothing more to print.
func (c *chat) execute(ctx context.Context, cmd chatCommand) (string, error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	if strings.HasPrefix(cmd.target, "#") && cmd.verb != "members" && c.currentUser() == "" && c.token == "" {
		return "", parley.Errorf(parley.CodeBadRequest, "rooms need a user: connect first")
	}
	switch cmd.verb {
	case "invite", "me", "reply", "search":
		if c.currentUser() == "" && c.token == "" {
			return "", parley.Errorf(parley.CodeBadRequest, "%s needs a user: connect first", cmd.verb)
		}
	}
	switch cmd.verb {
	case "leave", "history", "members", "topic", "invite", "me", "reply":
		cmd.target = cmp.Or(cmd.target, c.conversation)
		needsRoom := cmd.verb == "members" || cmd.verb == "topic" || cmd.verb == "invite"
		if cmd.target == "" || needsRoom && !strings.HasPrefix(cmd.target, "#") {
			return "", parley.Errorf(parley.CodeBadRequest, "no room is open: join one first")
		}
	}
	switch cmd.verb {
	case "say": // prints no confirmation: the typed line stands for the message
		return "", c.send(ctx, cmd.target, cmd.text, nil)
	case "me":
		err := c.send(ctx, cmd.target, cmd.text, map[string]string{parley.AttrKind: parley.KindAction})
		return "ok: sent to " + cli.Escape(cmd.target), err
	case "reply":
		return c.reply(ctx, cmd.author, cmd.text)
	case "search":
		return c.search(ctx, cmd.text)
	case "invite":
		for _, user := range splitNames(cmd.text) {
			c.printAnswer(c.invite(ctx, cmd.target, user))
		}
		return "", nil
	case "create":
		_, err := c.session.Do(ctx, parley.CreateUser{Name: cmd.target, Password: cmd.password, Invite: cmd.invite})
		return "ok: created " + cli.Escape(cmd.target), err
	case "delete":
		_, err := c.session.Do(ctx, parley.DeleteUser{Name: cmd.target})
		return "ok: deleted " + cli.Escape(cmd.target), err
	case "list":
		names, err := listUsers(ctx, c, cmd.pattern)
		for i, name := range names {
			names[i] = cli.Escape(name)
		}
		return "ok: " + formatUsers(names), err
	case "send":
		err := c.send(ctx, cmd.target, cmd.text, nil)
		sender := ""
		if c.currentUser() == "" && c.token == "" {
			sender = ", from nobody ('connect USER' first to send as USER)"
		}
		return fmt.Sprintf("ok: sent to %s%s", cli.Escape(cmd.target), sender), err
	case "rooms":
		names, err := listNames(ctx, c, func(after string) parley.Query {
			return parley.Rooms{Pattern: cmd.pattern, After: after, By: c.currentUser()}
		})
		for i, name := range names {
			names[i] = cli.Escape(name)
		}
		return fmt.Sprintf("ok: %d rooms: %s", len(names), strings.Join(names, ", ")), err
	case "join":
		return c.join(ctx, cmd.target)
	case "leave":
		if cmd.target == c.conversation {
			c.open("")
		}
		if !strings.HasPrefix(cmd.target, "#") {
			return "ok", nil
		}
		_, err := c.session.Do(ctx, parley.SetRole{Room: cmd.target, By: c.currentUser(), Role: parley.RoomNobody})
		return "ok: left " + cli.Escape(cmd.target), err
	case "members":
		r, err := showRoom(ctx, c, cmd.target, c.currentUser())
		if err != nil {
			return "", err
		}
		var members []string
		for _, m := range r.Members {
			if m.Role >= parley.RoomMember {
				members = append(members, cli.Escape(m.User))
			}
		}
		return fmt.Sprintf("ok: %d members: %s", len(members), strings.Join(members, ", ")), nil
	case "topic":
		r, err := showRoom(ctx, c, cmd.target, c.currentUser())
		if err == nil && cmd.text != "" {
			r.Settings.Topic = cmd.text
			_, err = c.session.Do(ctx, parley.SetRoom{Name: cmd.target, By: c.currentUser(), Change: parley.RoomChange{Topic: &cmd.text}})
		}
		if err != nil {
			return "", err
		}
		return "ok: " + cli.Escape(cmp.Or(r.Settings.Topic, "no topic")), nil
	case "history":
		query := parley.History{Of: cmd.target, By: c.currentUser(), Limit: cmp.Or(cmd.limit, defaultChatHistory)}
		messages, err := fetchHistory(ctx, c, query, transcript.Period{})
		var newest parley.MessageID
		for _, m := range messages {
			if err := c.showMessage(m, c.currentUser()); err != nil {
				return "", err
			}
			edit, _ := parley.ParseMessageID(m.Attributes.Get(parley.AttrEdited))
			newest = max(newest, m.ID, edit)
		}
		c.markRead(ctx, cmd.target, newest)
		return fmt.Sprintf("ok: the last %d messages of %s", len(messages), cli.Escape(cmd.target)), err
	case "confirm":
		return c.confirm(ctx, cmd.target)
	case "connect":
		return "", c.connect(ctx, cmd.target, cmd.password)
	case "whoami":
		return c.whoami(), nil
	}
	return chatHelp, nil
}

// send sends a text as the connected user. A person who writes in a conversation has read it.
func (c *chat) send(ctx context.Context, to, text string, attributes map[string]string) error {
	send := parley.Send{From: c.currentUser(), To: to, Body: text, Attributes: parley.MakeAttributes(attributes)}
	var sent parley.Result
	var err error
	if c.interactive && name.IsRoom(to) && fitsLineEditor(text) { // otherwise, only a paste's placeholder was shown
		sent, err = c.echoes.send(ctx, c.session, send)
	} else {
		sent, err = c.session.Do(ctx, send)
	}
	if err == nil {
		c.markRead(ctx, to, sent.Message)
	}
	return err
}

// maxChatMatches is how many messages the chat command "search" shows.
const maxChatMatches = 20

// search shows the newest messages that match a query in the language of 'parley search'.
func (c *chat) search(ctx context.Context, text string) (answer string, err error) {
	query, err := transcript.ParseSearch(text, time.Now())
	if err != nil {
		return "", parley.Errorf(parley.CodeBadRequest, "%v", err)
	}
	query.By, query.Limit = c.currentUser(), maxChatMatches
	found, more, err := searchMessages(ctx, c, query, func(m parley.Message) error {
		return c.screen.message(withRecipient(m))
	})
	switch {
	case more:
		return fmt.Sprintf("ok: these are the newest %d; add a word or until:TIME to find older ones", found), err
	case found == 0:
		return "ok: nothing found", err
	}
	return fmt.Sprintf("ok: %d found, the newest first", found), err
}

// invite invites a user to a room, as 'parley room invite' does.
func (c *chat) invite(ctx context.Context, room, user string) (answer string, err error) {
	by := c.currentUser()
	err = checkRole(ctx, c, room, user, by, checkInvite)
	if err == nil {
		err = changeRole(ctx, c.session, parley.SetRole{Room: room, By: by, User: user, Role: parley.RoomInvited})
	}
	if err != nil {
		return "", fmt.Errorf("invite %s: %w", user, err)
	}
	return fmt.Sprintf("ok: invited %s to %s", cli.Escape(user), cli.Escape(room)), nil
}

// markRead moves the user's read marker, unless the commands come from a script: its user has not
// seen the messages.
func (c *chat) markRead(ctx context.Context, conversation string, upTo parley.MessageID) {
	user := c.currentUser()
	if !c.interactive || user == "" || upTo == 0 {
		return
	}
	// If the marker is not stored, the worst result is a needless notification.
	_, _ = c.session.Do(ctx, parley.Mark{User: user, Conversation: conversation, UpTo: upTo})
}

// join joins a room, creating it if necessary. On a terminal it also opens the conversation, and
// the argument may then be a user, for direct messages.
func (c *chat) join(ctx context.Context, room string) (answer string, err error) {
	if !strings.HasPrefix(room, "#") && c.interactive {
		c.open(room)
		return "ok: each line goes to the user " + cli.Escape(room), nil
	}
	defer func() {
		if err == nil {
			c.open(room)
		}
	}()
	_, err = c.session.Do(ctx, parley.SetRole{Room: room, By: c.currentUser(), Role: parley.RoomMember})
	if parley.CodeOf(err) == parley.CodeNoSuchUser {
		_, err := c.session.Do(ctx, parley.CreateRoom{Name: room, By: c.currentUser()})
		return "ok: created " + cli.Escape(room), err
	}
	return "ok: joined " + cli.Escape(room), err
}

// formatUsers returns "no users", "1 user: a" or "2 users: a, b".
func formatUsers(names []string) string {
	switch len(names) {
	case 0:
		return "no users"
	case 1:
		return "1 user: " + names[0]
	}
	return fmt.Sprintf("%d users: %s", len(names), strings.Join(names, ", "))
}

func (c *chat) whoami() string {
	who, where := "nobody: connect as a user", "no node"
	if name := c.currentUser(); name != "" {
		who = cli.Escape(name)
	}
	if id, addr := c.node(); id != "" {
		where = fmt.Sprintf("%s (%s)", cli.Escape(id), cli.Escape(addr))
	}
	return fmt.Sprintf("ok: you are %s; served by %s", who, where)
}

func (c *chat) currentUser() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.user
}

// connect logs in as a user and shows the user's messages from now on. It prints its
// answer itself, before the messages.
func (c *chat) connect(ctx context.Context, user string, password parley.Secret) error {
	who := parley.Credentials{User: user, Password: password}
	if password == "" {
		who.Token = c.token
	}
	next, err := c.connectAs(who)
	if err != nil {
		return err
	}
	box, err := peekMailbox(ctx, next, user)
	var opened parley.Result // the ID of a new session contains the current log index
	if err == nil {
		opened, err = next.Get(ctx, parley.OpenSession{})
	}
	if err != nil {
		next.close()
		return err
	}
	isOtherUser := user != c.currentUser()
	c.disconnect()
	if isOtherUser { // who may not be a member of the open room, and has other direct messages
		c.open("")
		c.recent.clear()
	}
	c.close()
	c.backend = next
	c.alarms = newAlarms()
	receiving, stop := context.WithCancel(context.WithoutCancel(ctx))
	stopped := make(chan struct{})
	c.mu.Lock()
	c.user, c.lastShown = user, 0
	c.stop, c.stopped = stop, stopped
	c.mu.Unlock()
	c.screen.setUser(user)
	c.screen.print(fmt.Sprintf("ok: connected as %s, %d unread", cli.Escape(user), box.Unread))
	go func() {
		defer close(stopped)
		var following sync.WaitGroup
		following.Go(func() { c.followAlarms(receiving, user) })
		c.showMessages(receiving, user, opened.Session.Index())
		stop()
		following.Wait()
	}()
	return nil
}

// showMessages prints a user's messages until ctx is done or receiving fails, for example because
// the user was deleted. connectIndex is the log index at login: messages up to it are the backlog,
// which gets a heading of its own. A person gets a count for each room instead of its backlog.
func (c *chat) showMessages(ctx context.Context, user string, connectIndex uint64) {
	inBacklog := false
	backlog := make(backlogFilter)
	roomsCounted := c.interactive && c.showUnreadRooms(ctx, user)
	c.showUrgent(ctx, user)
	muted := mutedConversations{service: c.Service, user: user}
	for m, err := range c.receive(parley.WithEvents(ctx), user) {
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			c.handleReceiveError(user, err)
			return
		}
		if m.Event != nil {
			c.showEvent(m.Event)
			c.recent.noteEvent(m.Event)
			muted.noteEvent(m.Event)
			if affectsUrgent(m.Event) {
				c.alarms.checkSoon()
			}
			continue
		}
		if m.Attributes.Urgent() && name.IsRoom(m.From) { // its event may be older than the watch
			c.alarms.checkSoon()
		} else if m.Attributes.Urgent() { // a person's alarm takes the place of the message, so it cannot wait
			c.showUrgent(ctx, user)
		}
		if c.alarms.cover(m) {
			c.markShown(m.ID)
			continue
		}
		if c.echoes.take(m, user) {
			c.recent.add(m, m.To)
			c.markShown(m.ID)
			continue
		}
		missed := m.ID.Index() <= connectIndex
		if missed && roomsCounted && !backlog.admit(m, user, c.alarms) {
			c.markShown(m.ID)
			continue
		}
		switch {
		case missed && !inBacklog:
			c.screen.note("while you were away:")
		case !missed && inBacklog:
			c.screen.note("now:")
		}
		inBacklog = missed
		if c.showMessage(m, user) != nil {
			return // the message stays unread
		}
		// The backlog is silent: whoever has just connected is looking at the terminal.
		if c.interactive && !missed && isAddressedTo(m, user) && !muted.has(ctx, conversationOf(m, user)) {
			c.screen.ring()
		}
		c.markShown(m.ID)
	}
}

// markShown records the last message that was printed, and wakes up catchUp.
func (c *chat) markShown(to parley.MessageID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastShown = to
	close(c.progress)
	c.progress = make(chan struct{})
}

// handleReceiveError logs the user out and says why, after the stream of messages has failed.
func (c *chat) handleReceiveError(user string, err error) {
	c.mu.Lock()
	c.user = ""
	close(c.progress)
	c.progress = make(chan struct{})
	c.mu.Unlock()
	c.screen.setUser("")
	c.screen.print(fmt.Sprintf("no longer connected as %s: %s", cli.Escape(user), cli.Escape(err.Error())))
}

// disconnect ends the goroutine that shows messages, if there is one, and waits for it.
func (c *chat) disconnect() {
	c.mu.Lock()
	stop, stopped := c.stop, c.stopped
	c.stop, c.stopped, c.user = nil, nil, ""
	c.mu.Unlock()
	if stop != nil {
		stop()
		<-stopped
	}
}

// catchUp waits until the messages that are unread now have been printed, so that a script that
// ends with a message to its own user sees that message.
func (c *chat) catchUp(ctx context.Context) {
	user := c.currentUser()
	if user == "" || ctx.Err() != nil {
		return
	}
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	box, err := peekMailbox(ctx, c, user)
	if err != nil || box.Unread == 0 {
		return
	}
	for {
		c.mu.Lock()
		done := c.user == "" || c.lastShown >= box.Last
		progress := c.progress
		c.mu.Unlock()
		if done {
			return
		}
		select {
		case <-progress:
		case <-ctx.Done():
			c.outcome.unanswered = true
			c.screen.print("error: not all messages arrived in time")
			return
		}
	}
}
