package root

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/sys/unix"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
	"github.com/parley-chat/parley/cmd/parley/cli"
	"github.com/parley-chat/parley/internal/wait"
)

// terminal is a pseudo-terminal with a program on it.
type terminal struct {
	t   testing.TB
	f   *os.File
	cmd *exec.Cmd
	out string // output that expect has not consumed yet
	all string // all output
}

// onTerminal starts a program on a terminal of its own.
func onTerminal(t testing.TB, program string, args ...string) *terminal {
	t.Helper()
	f, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { f.Close() })
	var number int
	control(t, f, func(fd int) (err error) {
		if err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
			return err
		}
		if number, err = unix.IoctlGetInt(fd, unix.TIOCGPTN); err != nil {
			return err
		}
		return unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 40, Col: 200})
	})
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer tty.Close()
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), "NO_COLOR=1", "TERM=xterm", longTimeoutEnv)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = tty, tty, tty
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	return &terminal{t: t, f: f, cmd: cmd}
}

func control(t testing.TB, f *os.File, do func(fd int) error) {
	t.Helper()
	raw, err := f.SyscallConn()
	if err == nil {
		var inner error
		err = raw.Control(func(fd uintptr) { inner = do(int(fd)) })
		if err == nil {
			err = inner
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// send types keys at the terminal.
func (p *terminal) send(keys string) {
	p.t.Helper()
	if _, err := p.f.WriteString(keys); err != nil {
		p.t.Fatal(err)
	}
}

// expect waits until pattern appears after the previous match, and returns the text of its last
// group.
func (p *terminal) expect(pattern string) string {
	p.t.Helper()
	re := regexp.MustCompile(pattern)
	for {
		if m := re.FindStringSubmatchIndex(p.out); m != nil {
			found := p.out[m[len(m)-2]:m[len(m)-1]]
			p.out = p.out[m[1]:]
			return found
		}
		p.read(pattern)
	}
}

// expectTimes waits until pattern has appeared n times anywhere in the output.
func (p *terminal) expectTimes(n int, pattern string) {
	p.t.Helper()
	for re := regexp.MustCompile(pattern); len(re.FindAllString(p.all, -1)) < n; {
		p.read(pattern)
	}
}

// read reads more output. pattern is only used in the failure message.
func (p *terminal) read(pattern string) {
	p.t.Helper()
	p.f.SetReadDeadline(time.Now().Add(wait.Timeout))
	buf := make([]byte, 4096)
	n, err := p.f.Read(buf)
	p.out += string(buf[:n])
	p.all += string(buf[:n])
	if err != nil {
		p.t.Fatalf("no %q on the terminal but %q (%v)", pattern, p.out, err)
	}
}

// afterSlowElection matches what chat prints instead of the usual line if a failover takes several seconds.
// With slowMachineFlags, one split vote is enough for that.
const afterSlowElection = `the cluster answers again; now at n\d`

// TestChatOnATerminal types, edits, sees a failover and leaves.
func TestChatOnATerminal(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	d := startDev(t, t.TempDir(), "--restart-after", "0")
	p := onTerminal(t, "parley", "chat", "--servers", d.servers())
	p.expect(`n[123]> `)
	p.send("crX\x7feate term\r") // a typo, fixed with backspace
	p.expect(`ok: created term`)
	p.send("conn\tterm\r")
	p.expect(`ok: connected as term, 0 unread`)
	p.expect(`term@n[123]> `)
	p.send("send term one\r")
	p.expect(`ok: sent to term`)
	node := p.expect(`term@(n[123])> `) // the latest prompt, because the client follows the leader

	victim := int(node[1] - '1')
	if err := exec.Command("kill", "-9", d.pids[victim]).Run(); err != nil {
		t.Fatal(err)
	}
	notice := p.expect(`-- (.*\bn[123]\b.*|.*still trying)\r\n`)
	want := `^` + node + ` is down; now at (n[123]) \(\d+ ms\)$`
	if strings.HasSuffix(notice, "still trying") {
		notice, want = p.expect(afterSlowElection), `(n[123])`
	}
	failover := regexp.MustCompile(want).FindStringSubmatch(notice)
	if failover == nil {
		t.Fatalf("the first notice after the death of %s is %q", node, notice)
	}
	next := failover[1]
	if next == node {
		t.Errorf("connected to the dead node %s", next)
	}
	survivor := `term@n[^` + node[1:] + `]` // after another election, the client moves on
	p.expect(survivor + `> `)
	p.send("\x1b[A\r") // the last line again
	p.expect(`ok: sent to term`)
	p.expectTimes(2, `\d\d:\d\d:\d\d term: one`) // before or after the answers

	p.send("join #ops\r")
	p.expect(`ok: created #ops`)
	p.expect(survivor + ` #ops> `)
	p.send("list of disks\r") // no command
	p.send("/history 1\r")
	p.expect(`#ops term: list of disks`)
	p.send("/reply @term none\r")
	p.expect(`ok: replied to #ops term: list of disks`)
	p.send("/search disks\r")
	p.expect(`ok: 1 found`)
	p.send("/topic disks\r")
	p.expect(`ok: disks`)
	p.send("/members\r")
	p.expect(`ok: 1 members: term`)
	p.send("/join nobody\r")
	p.expect(`ok: each line goes to the user nobody`)
	p.send("hello\r")
	p.expect(`refused: no such user`)
	p.send("/leave\r")
	p.expect(survivor + `> `)

	p.send("\x03") // Ctrl-C
	ended := make(chan error, 1)
	go func() { ended <- p.cmd.Wait() }()
	if err := wait.For(t, "chat ends after Ctrl-C", ended); err != nil {
		t.Errorf("chat ended with %v", err)
	}
	if strings.Contains(p.all, "error") {
		t.Errorf("an error on the terminal: %q", p.all)
	}
}

// TestPasswordsOnATerminal requires passwords, and types them.
func TestPasswordsOnATerminal(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	d := startDev(t, t.TempDir(), "--nodes", "1")
	chat := onTerminal(t, "parley", "chat", "--servers", d.servers())
	chat.expect(`n1> `)
	chat.send("create guest\r")
	chat.expect(`ok: created guest`)

	socket := filepath.Join(d.dir, "n1", adminapi.SocketName)
	for _, c := range []struct{ answer, want string }{{"n\r", "nothing was changed"}, {"y\r", "auth required"}} {
		admin := onTerminal(t, "parley", "admin", "policy", "auth", "required", "--admin-socket", socket)
		admin.expect(`users without a password: 1; .*Continue\? \[y/N\] `)
		admin.send(c.answer)
		admin.expect(c.want)
	}

	chat.send("create ann\r")
	chat.expect(`Password for ann: `)
	chat.send("sesame sesame\r")
	chat.expect(`Once more: `)
	chat.send("sesame sesame\r")
	chat.expect(`ok: created ann`)
	chat.send("connect ann\r")
	chat.expect(`Password of ann: `)
	chat.send("sesame sesame\r")
	chat.expect(`ok: connected as ann, 0 unread`)
	chat.send("send ann hello\r")
	chat.expect(`ok: sent to ann`)
	chat.expectTimes(1, `ann: hello`)
	if strings.Contains(chat.all, "sesame") {
		t.Errorf("a password on the terminal: %q", chat.all)
	}
	chat.send("\x04") // Ctrl-D
	if err := chat.cmd.Wait(); err != nil {
		t.Errorf("chat ended with %v", err)
	}
}

// TestChatInAPipeAsksForNoPassword runs "parley chat | cat" on a terminal. The chat already
// reads commands there, so a typed password would run as a command and be shown.
func TestChatInAPipeAsksForNoPassword(t *testing.T) {
	f := parleytest.NewFake()
	defer f.Close()
	servers := serveFake(t, f)
	t.Setenv(cli.PasswordEnv, "sesame sesame")
	if err := run(t.Context(), []string{"create", "ann", "--servers", servers}, strings.NewReader(""), io.Discard, os.Stderr); err != nil {
		t.Fatal(err)
	}
	t.Setenv(cli.PasswordEnv, "")
	p := onTerminal(t, "sh", "-c", "parley chat --servers "+servers+" | cat")
	p.send("connect ann\r")
	if got := p.expect(`(Password|refused: .*; set PARLEY_PASSWORD)`); got == "Password" {
		t.Error("chat asks for a password")
	}
}

func TestChatOnATerminalMarksAsRead(t *testing.T) {
	t.Parallel()
	f := parleytest.NewFake()
	defer f.Close()
	session := parley.NewSession(f)
	for _, cmd := range []parley.Command{
		parley.CreateUser{Name: "ann"}, parley.CreateUser{Name: "bob"}, parley.Send{From: "bob", To: "ann", Body: "hi"},
	} {
		if _, err := session.Do(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
	}
	chat := onTerminal(t, "parley", "chat", "--servers", serveFake(t, f), "--user", "ann")
	chat.expect(`ok: connected as ann`)
	chat.send("send bob hello\r")
	chat.expect(`ok: sent to bob`)
	r, err := parley.Ask(t.Context(), f, parley.Conversations{User: "ann"})
	if err != nil || r.Conversations[0].Unread != 0 {
		t.Errorf("%+v, %v", r.Conversations, err)
	}
}

// newRoomOfTwo serves a fake cluster in which ann and bob are in #ops. do runs commands there.
func newRoomOfTwo(t *testing.T) (servers string, do func(...parley.Command)) {
	f := parleytest.NewFake()
	t.Cleanup(f.Close)
	session := cli.NewSession(f)
	do = func(commands ...parley.Command) {
		t.Helper()
		for _, cmd := range commands {
			if _, err := session.Do(t.Context(), cmd); err != nil {
				t.Fatal(err)
			}
		}
	}
	do(parley.CreateUser{Name: "ann"}, parley.CreateUser{Name: "bob"},
		parley.CreateRoom{Name: "#ops", By: "ann"}, parley.SetRole{Room: "#ops", By: "bob", Role: parley.RoomMember})
	return serveFake(t, f), do
}

func TestChatOnATerminalDoesNotRepeatTypedLines(t *testing.T) {
	t.Parallel()
	servers, do := newRoomOfTwo(t)
	chat := onTerminal(t, "parley", "chat", "--servers", servers, "--user", "ann")
	chat.expect(`ok: connected as ann`)
	chat.send("/join #ops\rtyped here\r/send #ops typed too\r")
	chat.expect(`ok: sent to #ops`)
	do(parley.Send{From: "ann", To: "#ops", Body: "from my phone"})
	chat.expect(`#ops ann: from my phone`)
	if strings.Contains(chat.all, "ann: typed") {
		t.Errorf("a typed line is repeated: %q", chat.all)
	}
}

func TestChatOnATerminalCountsTheBacklogOfRooms(t *testing.T) {
	t.Parallel()
	servers, do := newRoomOfTwo(t)
	do(parley.CreateRoom{Name: "#db", By: "ann"}, parley.SetRole{Room: "#db", By: "bob", Role: parley.RoomMember},
		parley.Send{From: "bob", To: "#ops", Body: "@ann look"})
	for range 120 {
		do(parley.Send{From: "bob", To: "#ops", Body: "chatter"})
	}
	do(parley.Send{From: "bob", To: "#db", Body: "chatter"}, parley.Send{From: "bob", To: "ann", Body: "lunch"})
	chat := onTerminal(t, "parley", "chat", "--servers", servers, "--user", "ann")
	chat.expect(`(?s)#ops bob: @ann look.*bob: lunch`)
	if n := strings.Count(chat.all, "chatter"); n > 0 {
		t.Fatalf("%d ordinary messages of rooms are shown", n)
	}
	chat.expectTimes(1, `-- #ops: 100 or more unread, and you are mentioned; type /history #ops 100`)
	chat.expectTimes(1, `-- #db: 1 unread; type /history #db 1`)
	chat.send("/history #db 1\r")
	chat.expect(`#db bob: chatter`)
	do(parley.Send{From: "bob", To: "#ops", Body: "news"})
	chat.expect(`#ops bob: news`)
}

// TestTerminalScript runs testdata/terminal.txtar. There, "terminal" starts parley with arguments, "type" has
// keys as in a Go string, "paste" has a number of times and such a string, and "see" waits for a pattern.
func TestTerminalScript(t *testing.T) {
	t.Parallel()
	f := parleytest.NewFake()
	t.Cleanup(func() { f.Close() })
	servers := serveFake(t, f)
	var p *terminal
	keys := func(ts *testscript.TestScript, text string) string {
		keys, err := strconv.Unquote(`"` + text + `"`)
		ts.Check(err)
		return keys
	}
	cmds := scriptCmds()
	cmds["terminal"] = func(ts *testscript.TestScript, _ bool, args []string) {
		p = onTerminal(ts.Value("t").(testing.TB), "parley", append(args, "--servers", servers)...)
	}
	cmds["type"] = func(ts *testscript.TestScript, _ bool, args []string) { p.send(keys(ts, args[0])) }
	cmds["see"] = func(_ *testscript.TestScript, _ bool, args []string) { p.expect(args[0]) }
	cmds["paste"] = func(ts *testscript.TestScript, _ bool, args []string) {
		times, err := strconv.Atoi(args[0])
		ts.Check(err)
		p.send("\x1b[200~" + strings.Repeat(keys(ts, args[1]), times) + "\x1b[201~") // bracketed paste
	}
	testscript.Run(t, testscript.Params{Files: []string{"testdata/terminal.txtar"}, RequireExplicitExec: true, Cmds: cmds, Setup: func(env *testscript.Env) error {
		env.Values["t"] = env.T()
		env.Vars = append(env.Vars, longTimeoutEnv, "PARLEY_SERVERS="+servers)
		return os.WriteFile(filepath.Join(env.WorkDir, "long.log"), bytes.Repeat([]byte("disk full\n"), 17_000), 0o600)
	}})
}
