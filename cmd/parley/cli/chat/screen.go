package chat

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/cli"
)

// openScreen returns a console if both stdin and stdout are terminals, and otherwise a pipe. The
// screen stops reading when ctx is done. It calls hangUp with nil when the user quits at the
// terminal, and with the error when writing to a pipe fails.
func openScreen(ctx context.Context, a *cli.App, hangUp context.CancelCauseFunc) (screen, error) {
	if cli.IsTerminal(a.Stdin) && cli.IsTerminal(a.Stdout) {
		return openConsole(ctx, a.Stdin.(*os.File), a.Stdout.(*os.File), func() { hangUp(nil) })
	}
	return &pipe{in: a.Stdin, out: a.Stdout, hangUp: hangUp}, nil
}

// pipe is a screen without a terminal: lines in, lines out.
type pipe struct {
	in     io.Reader
	hangUp context.CancelCauseFunc

	mu  sync.Mutex
	out io.Writer
}

var _ screen = (*pipe)(nil)

func (p *pipe) print(line string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, err := fmt.Fprintln(p.out, line)
	if err != nil {
		p.hangUp(err)
	}
	return err
}

func (p *pipe) note(string) {}

func (p *pipe) message(m parley.Message) error {
	if m.To != "" || m.Attributes.Kind() != "" {
		return p.print(cli.FormatMessage(m, cli.Escape))
	}
	body := cli.Escape(m.Attributes.NameFile(m.Body))
	return p.print(fmt.Sprintf("message %d from %s: %s", m.Number, cli.FormatSender(m), body))
}

func (p *pipe) lineBegan() time.Time { return time.Now() }
func (p *pipe) urgent(int, []string) {}
func (p *pipe) ring()                {}
func (p *pipe) setUser(string)       {}
func (p *pipe) open(string) bool     { return false }
func (p *pipe) event(client.Event)   {}
func (p *pipe) close()               {}

// lines reads the input on a separate goroutine, so that the iterator can stop when ctx is done. A
// blocked read cannot be interrupted, so that goroutine may live until the next line arrives.
func (p *pipe) lines(ctx context.Context) iter.Seq2[string, error] {
	type input struct {
		line string
		err  error
	}
	return func(yield func(string, error) bool) {
		inputs := make(chan input)
		go func() {
			defer close(inputs)
			br := bufio.NewReader(p.in)
			for {
				line, err := readLine(br)
				if err == io.EOF {
					return
				}
				select {
				case inputs <- input{line, err}:
				case <-ctx.Done():
					return
				}
				if err != nil && !errors.Is(err, errLineTooLong) {
					return
				}
			}
		}()
		for {
			select {
			case in, ok := <-inputs:
				if !ok || !yield(in.line, in.err) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// maxLine is the maximum length of a line in a chat. The limit of the cluster is usually
// lower.
const maxLine = 1 << 20

var errLineTooLong = fmt.Errorf("a line of more than %d bytes", maxLine)

// readLine reads a line and strips its line ending, which the last line may lack. It consumes a
// line that exceeds maxLine and returns errLineTooLong.
func readLine(br *bufio.Reader) (string, error) {
	var line []byte
	for {
		part, err := br.ReadSlice('\n')
		if len(line) <= maxLine {
			line = append(line, part...)
		}
		if errors.Is(err, bufio.ErrBufferFull) || err == io.EOF && len(part) > 0 {
			continue
		}
		switch {
		case err != nil && len(line) == 0:
			return "", err
		case len(line) > maxLine:
			return "", errLineTooLong
		}
		return strings.TrimRight(string(line), "\r\n"), nil
	}
}

// console is a screen on a terminal. term.Terminal does line editing and history.
type console struct {
	t          *term.Terminal
	keys       *keyReader
	pastes     *pasteFilter
	in         int // file descriptor
	out        io.Writer
	savedState *term.State
	hangUp     func()
	stopResize func() // stops tracking the window size
	color      bool

	firstKey time.Time // when the current line got its first key, or zero; only for the goroutine that reads lines

	// Urgent messages have a cooldown of their own, so that a mention cannot silence them.
	mentionBell, urgentBell bell

	mu           sync.Mutex
	user         string
	node         string // "" while not connected
	wasConnected bool   // there has been a connection
	lastProblem  string // the last kind of problem that was shown before that, to suppress repeats

	conversation string // the open conversation, for the prompt
	waiting      int    // how many urgent messages wait for the user, for the prompt
}

var _ screen = (*console)(nil)

func openConsole(ctx context.Context, in, out *os.File, hangUp func()) (*console, error) {
	color := os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
	c := &console{in: int(in.Fd()), out: out, hangUp: hangUp, color: color}
	c.keys = newKeyReader(ctx, in, hangUp)
	c.pastes = &pasteFilter{keys: bufio.NewReader(c.keys)}
	c.t = term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{c.pastes, out}, "")
	resize := func() {
		if width, height, err := term.GetSize(int(out.Fd())); err == nil && width > 0 {
			_ = c.t.SetSize(width, height)
		}
	}
	resize()
	c.updatePrompt()
	var err error
	if c.savedState, err = term.MakeRaw(c.in); err != nil {
		return nil, err
	}
	c.t.SetBracketedPasteMode(true)
	c.stopResize = onResize(resize)
	return c, nil
}

func (c *console) close() {
	c.stopResize()
	c.t.SetBracketedPasteMode(false)
	_, _ = io.WriteString(c.out, "\r\x1b[K") // erase the prompt
	_ = term.Restore(c.in, c.savedState)
}

func (c *console) lines(context.Context) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for {
			c.firstKey = time.Time{}
			line, err := c.t.ReadLine()
			if err != nil {
				c.hangUp()
				return
			}
			if !yield(c.pastes.expand(line)) {
				return
			}
		}
	}
}

// noteKey must be called before a key is added to line. A line that was erased begins anew.
func (c *console) noteKey(line string) {
	if line == "" || c.firstKey.IsZero() {
		c.firstKey = c.keys.current.at
	}
}

func (c *console) lineBegan() time.Time {
	if c.firstKey.IsZero() { // the line was recalled from the history
		return c.keys.current.at
	}
	return c.firstKey
}

// readPassword prompts for a secret and reads it without echo.
func (c *console) readPassword(prompt string) (parley.Secret, error) {
	text, err := c.t.ReadPassword(prompt)
	return parley.Secret(text), err
}

const ctrlC = 0x03

// keyReader buffers terminal input, which a goroutine reads as soon as it is typed. In raw mode
// Ctrl-C is an ordinary byte, so without that goroutine it could not interrupt a running command.
type keyReader struct {
	ctx     context.Context
	typed   chan keystrokes
	current keystrokes // what Read has not yet returned of the input that it took last
}

// keystrokes is input with the time at which it was typed. The line editor gets it much later if a
// command is still running, as during a failover.
type keystrokes struct {
	keys []byte
	at   time.Time
}

// newKeyReader starts reading from in until ctx is done. It calls hangUp on Ctrl-C and when the
// terminal closes.
func newKeyReader(ctx context.Context, in io.Reader, hangUp func()) *keyReader {
	k := &keyReader{ctx: ctx, typed: make(chan keystrokes, 1024)}
	go func() { // a blocked Read cannot be interrupted, so this may outlive ctx
		defer hangUp()
		for {
			buf := make([]byte, 256)
			n, err := in.Read(buf)
			if err != nil || bytes.IndexByte(buf[:n], ctrlC) >= 0 {
				return
			}
			select {
			case k.typed <- keystrokes{buf[:n], time.Now()}:
			case <-ctx.Done():
				return
			}
		}
	}()
	return k
}

func (k *keyReader) Read(p []byte) (int, error) {
	if len(k.current.keys) == 0 {
		select {
		case k.current = <-k.typed:
		case <-k.ctx.Done():
			return 0, io.EOF
		}
	}
	n := copy(p, k.current.keys)
	k.current.keys = k.current.keys[n:]
	return n, nil
}

func (c *console) print(text string) error {
	_, err := fmt.Fprintln(c.t, text)
	return err
}

func (c *console) note(text string) {
	text = "-- " + cli.Escape(text)
	if c.color {
		text = string(c.t.Escape.Yellow) + text + string(c.t.Escape.Reset)
	}
	c.print(text)
}

// formatTime returns the local time of a message, with the date unless it is recent.
func formatTime(at time.Time) string {
	if time.Since(at) > 12*time.Hour {
		return at.Local().Format(time.DateTime)
	}
	return at.Local().Format(time.TimeOnly)
}

// mentionStyle is the escape sequence for the text of a message that mentions the user: bold magenta.
const mentionStyle = "\x1b[1;35m"

func (c *console) message(m parley.Message) error {
	text := cli.FormatMessage(m, cli.EscapeLines)
	if !c.color {
		return c.print(formatTime(m.Time) + " " + text)
	}
	c.mu.Lock()
	user := c.user
	c.mu.Unlock()
	sender := cli.FormatMessage(m, func(string) string { return "" }) // the part before the body
	body, reset := text[len(sender):], string(c.t.Escape.Reset)
	if mentionsUser(m, user) {
		body = mentionStyle + body + reset
	}
	return c.print(string(c.t.Escape.Cyan) + formatTime(m.Time) + " " + sender + reset + body)
}

func (c *console) urgent(waiting int, alarms []string) {
	const reverse = "\x1b[7m"
	c.mu.Lock()
	c.waiting = waiting
	c.updatePrompt()
	c.mu.Unlock()
	for _, text := range alarms {
		if c.color {
			text = string(c.t.Escape.Red) + reverse + text + string(c.t.Escape.Reset)
		}
		c.print(text)
	}
	if len(alarms) > 0 {
		c.urgentBell.ring(c.t)
	}
	_, _ = c.t.Write(nil) // redraws the prompt
}

func (c *console) ring() { c.mentionBell.ring(c.t) }

func (c *console) setUser(user string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.user, c.waiting = user, 0
	c.updatePrompt()
}

func (c *console) open(conversation string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conversation = conversation
	c.pastes.inConversation = conversation != ""
	c.updatePrompt()
	return true
}

// event keeps the node in the prompt up to date. It prints notes only up to the first connection: from
// then on, a failoverReporter does.
func (c *console) event(e client.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch e.Kind {
	case client.Connected:
		if !c.wasConnected {
			c.note(e.String())
		}
		c.node, c.wasConnected = e.Node, true
	case client.Lost:
		c.node = ""
	case client.Retrying:
		problem, _, _ := strings.Cut(e.Err.Error(), ":")
		if !c.wasConnected && problem != c.lastProblem {
			c.note(e.Err.Error() + "; still trying")
		}
		c.lastProblem = problem
		return
	default:
		return
	}
	c.updatePrompt()
	_, _ = c.t.Write(nil) // redraws the prompt
}

// updatePrompt sets the prompt, such as "alice@n1 #ops> ". The caller must hold c.mu once
// openConsole has returned.
func (c *console) updatePrompt() {
	node := c.node
	if node == "" {
		node = "(no node)"
	}
	if c.user != "" {
		node = c.user + "@" + node
	}
	if c.conversation != "" {
		node += " " + c.conversation
	}
	if c.waiting > 0 {
		node = fmt.Sprintf("[%d URGENT] %s", c.waiting, node)
	}
	c.t.SetPrompt(cli.Escape(node) + "> ")
}
