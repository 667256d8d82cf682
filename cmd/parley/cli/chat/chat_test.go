package chat

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/wait"
)

// newTestChat returns a chat that is connected to a fake cluster and reads its commands from in.
func newTestChat(t *testing.T, f *parleytest.Fake, in io.Reader, out io.Writer) *chat {
	t.Helper()
	c := &chat{
		screen: &pipe{in: in, out: out, hangUp: func(error) {}}, login: &cli.LoginFlags{},
		backend: backend{
			Service: f, session: cli.NewSession(f), close: func() {},
			withTimeout: func(ctx context.Context) (context.Context, context.CancelFunc) {
				return context.WithTimeout(ctx, wait.Timeout)
			},
			node: func() (string, string) { return "n1", "127.0.0.1:3000" },
			receive: func(ctx context.Context, user string) iter.Seq2[parley.Message, error] {
				return f.Watch(ctx, user, 0)
			},
		},
	}
	c.connectAs = func(parley.Credentials) (backend, error) {
		next := c.backend
		next.session = cli.NewSession(f)
		return next, nil
	}
	return c
}

func converse(t *testing.T, f *parleytest.Fake, script string) (output string, err error) {
	t.Helper()
	var out bytes.Buffer
	err = newTestChat(t, f, strings.NewReader(script), &out).run(t.Context(), "")
	return out.String(), err
}

func TestChatFromPipe(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	script := `
# the exercise's conversation
create user2
create user3
create user2
list
list ^user3$
list [
send user3 hello, user3
whoami
send nobody x
connect user3
whoami
send user3 to myself
delete user2
`
	want := `ok: created user2
ok: created user3
refused: name taken
ok: 2 users: user2, user3
ok: 1 user: user3
refused: bad pattern
ok: sent to user3
ok: you are nobody: connect as a user; served by n1 (127.0.0.1:3000)
refused: no such user
ok: connected as user3, 1 unread
message 1 from (anonymous): hello, user3
ok: you are user3; served by n1 (127.0.0.1:3000)
ok: sent to user3
message 2 from user3: to myself
ok: deleted user2
`
	out, err := converse(t, f, script)
	if err != nil {
		t.Errorf("ended with %v", err)
	}
	// Incoming messages can appear at any point and refusals have details, so match prefixes in any
	// order.
	got := strings.Split(strings.TrimSpace(out), "\n")
	for _, line := range strings.Split(strings.TrimSpace(want), "\n") {
		i := 0
		for i < len(got) && !strings.HasPrefix(got[i], line) {
			i++
		}
		if i == len(got) {
			t.Errorf("no line %q in\n%s", line, out)
			continue
		}
		got = append(got[:i], got[i+1:]...)
	}
	if len(got) > 0 {
		t.Errorf("unexpected lines %q", got)
	}
}

// A person who writes or reads the history has seen the messages, and needs no notification for
// them. A script that runs under the person's name has not.
func TestChatMarksAsReadOnlyOnTerminal(t *testing.T) {
	for _, verb := range []string{"say", "send", "history"} {
		for interactive, wantUnread := range map[bool]int{true: 0, false: 1} {
			f := parleytest.NewFake()
			defer f.Close()
			if _, err := converse(t, f, "create a\ncreate b\nconnect b\nsend a hi\n"); err != nil {
				t.Fatal(err)
			}
			c := newTestChat(t, f, nil, io.Discard)
			c.user, c.interactive = "a", interactive
			c.runCommand(t.Context(), chatCommand{verb: verb, target: "b", text: "hello"})
			r, err := parley.Ask(t.Context(), f, parley.Conversations{User: "a"})
			if err != nil || r.Conversations[0].Unread != wantUnread {
				t.Errorf("%s, interactive=%v: %+v, %v", verb, interactive, r.Conversations, err)
			}
		}
	}
}

func TestHistoryThatCannotBeShownStaysUnread(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	if _, err := converse(t, f, "create a\ncreate b\nconnect b\nsend a hi\n"); err != nil {
		t.Fatal(err)
	}
	_, broken := io.Pipe()
	broken.Close()
	c := newTestChat(t, f, nil, broken)
	c.user, c.interactive = "a", true
	if _, err := c.execute(t.Context(), chatCommand{verb: "history", target: "b"}); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("history returned %v, want the error of the screen", err)
	}
	r, err := parley.Ask(t.Context(), f, parley.Conversations{User: "a"})
	if err != nil || r.Conversations[0].Unread != 1 {
		t.Errorf("got %+v, %v, want one unread message", r.Conversations, err)
	}
}

// eofReader closes ended when its input reaches EOF.
type eofReader struct {
	io.Reader
	ended chan struct{}
}

func (r *eofReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err == io.EOF {
		close(r.ended)
	}
	return n, err
}

// TestChatCatchesUp: mail that comes only after the input has ended is shown.
func TestChatCatchesUp(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	in := &eofReader{strings.NewReader("create a\nconnect a\nsend a late\n"), make(chan struct{})}
	var out bytes.Buffer
	c := newTestChat(t, f, in, &out)
	watch := c.receive
	c.receive = func(ctx context.Context, user string) iter.Seq2[parley.Message, error] {
		return func(yield func(parley.Message, error) bool) {
			<-in.ended
			watch(ctx, user)(yield)
		}
	}
	if err := c.run(t.Context(), ""); err != nil {
		t.Error(err)
	}
	if !strings.Contains(out.String(), "message 1 from a: late\n") {
		t.Errorf("not shown: %q", out.String())
	}
}

// TestChatConnectsAgain checks that the chat neither repeats nor waits for a message that it
// printed before a second connect.
func TestChatConnectsAgain(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	in, script := io.Pipe()
	var out bytes.Buffer
	c := newTestChat(t, f, in, &out)
	watch := c.receive
	shown := make(chan struct{}, 1)
	c.receive = func(ctx context.Context, user string) iter.Seq2[parley.Message, error] {
		return func(yield func(parley.Message, error) bool) {
			for m, err := range watch(ctx, user) {
				if !yield(m, err) || err != nil {
					return
				}
				// Like client.Receive, acknowledge at the latest when the loop ends.
				defer parley.Do(context.WithoutCancel(ctx), f, parley.Request{Command: parley.Ack{User: user, UpTo: m.ID}})
				shown <- struct{}{}
			}
		}
	}
	go func() {
		defer script.Close()
		io.WriteString(script, "create a\nsend a x\nconnect a\n")
		<-shown
		io.WriteString(script, "connect a\n")
	}()
	if err := c.run(t.Context(), ""); err != nil {
		t.Error(err)
	}
	if n := strings.Count(out.String(), "message 1 from"); n != 1 {
		t.Errorf("message 1 was shown %d times:\n%s", n, out.String())
	}
}

func TestChatExitStatus(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	for _, c := range []struct {
		script string
		want   int
	}{
		{"", cli.ExitDone},
		{"create a\nquit\nfoo\n", cli.ExitDone},
		{"create a\n", cli.ExitDone}, // the name is taken, but a refusal is an answer
		{"foo\ncreate b\n", cli.ExitUsage},
		{"send a\n", cli.ExitUsage},
		{strings.Repeat("x", maxLine+10) + "\ncreate c\n", cli.ExitUsage},
	} {
		if _, err := converse(t, f, c.script); cli.ExitCode(err) != c.want {
			t.Errorf("%.20q: exit status %d (%v), want %d", c.script, cli.ExitCode(err), err, c.want)
		}
	}
	f.OnStart(func(parley.Request) parleytest.Fault {
		return parleytest.Fault{Err: parley.Errorf(parley.CodeUnsupported, "not today")}
	})
	out, err := converse(t, f, "create d\nfoo\n")
	if cli.ExitCode(err) != cli.ExitNoAnswer || !strings.HasPrefix(out, "error: ") {
		t.Errorf("unanswered: exit status %d, %q", cli.ExitCode(err), out)
	}
}

// A command without an answer says whether it may still take effect.
func TestChatSaysWhetherCommandMayTakeEffect(t *testing.T) {
	// In real time, the deadline could pass during an attempt, whose outcome would then be unknown.
	synctest.Test(t, testCommandsWithoutAnAnswer)
}

func testCommandsWithoutAnAnswer(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	for _, c := range []struct {
		code parley.Code // of each attempt
		want string
	}{
		{parley.CodeNotLeader, "error: not sent: "},
		{parley.CodeInterrupted, "error: the message may still be delivered: "},
	} {
		f.OnStart(func(r parley.Request) (fault parleytest.Fault) {
			if _, ok := r.Command.(parley.Send); ok {
				fault.Err = parley.Errorf(c.code, "injected")
			}
			return fault
		})
		var out bytes.Buffer
		chat := newTestChat(t, f, strings.NewReader("send a hello\n"), &out)
		chat.withTimeout = func(ctx context.Context) (context.Context, context.CancelFunc) {
			return context.WithTimeout(ctx, 50*time.Millisecond)
		}
		if err := chat.run(t.Context(), ""); cli.ExitCode(err) != cli.ExitNoAnswer || !strings.HasPrefix(out.String(), c.want) {
			t.Errorf("%v: %v, %q", c.code, err, out.String())
		}
	}
}

func TestChatLosesItsUser(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	in, script := io.Pipe()
	outR, outW := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		err := newTestChat(t, f, in, outW).run(t.Context(), "")
		outW.Close()
		ended <- err
	}()
	out := bufio.NewScanner(outR)
	expect := func(prefix string) {
		t.Helper()
		if !out.Scan() || !strings.HasPrefix(out.Text(), prefix) {
			t.Fatalf("got %q, want %q…", out.Text(), prefix)
		}
	}
	io.WriteString(script, "create a\nconnect a\n")
	expect("ok: created a")
	expect("ok: connected as a, 0 unread")
	if _, err := parley.Do(t.Context(), f, parley.Request{Command: parley.Send{From: "x", To: "a", Body: "\x1b[2J\u202eevil"}}); err != nil {
		t.Fatal(err)
	}
	expect(`message 1 from x: \x1b[2J\u202eevil`)
	if _, err := parley.Do(t.Context(), f, parley.Request{Command: parley.DeleteUser{Name: "a"}}); err != nil {
		t.Fatal(err)
	}
	expect("no longer connected as a: no such user")
	io.WriteString(script, "whoami\n")
	expect("ok: you are nobody")
	script.Close()
	if err := <-ended; err != nil {
		t.Errorf("ended with %v", err)
	}
}

func TestChatHangsUp(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	in, _ := io.Pipe() // nobody types
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("hung up"))
	if err := newTestChat(t, f, in, io.Discard).run(ctx, ""); err != nil {
		t.Errorf("ended with %v", err)
	}
}
