package matrix

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// ircScenarios returns the scenarios with IRC clients.
func ircScenarios() []scenario {
	return []scenario{
		{
			name: "irc-scripts",
			fault: "the scripts in `transport/irc/testdata` run slowly, while the leader is killed every 2 s; their " +
				"clients use two nodes that stay up",
			expect: "each client gets exactly the expected lines",
			run:    ircScripts,
		},
		{
			name: "irc-clients",
			fault: "people chat with irssi, WeeChat, HexChat, ERC, an Eggdrop, `parley chat` and the web client; the " +
				"nodes of the IRC clients are killed",
			expect: "each screen has each message once; the screens are printed",
			needs: []requirement{
				needBinary("tmux"), needBinary("irssi"), needBinary("weechat"), needBinary("chromium"),
				needBinary("hexchat"), needBinary("Xvfb"), needBinary("xdotool"), needBinary("emacs"), needBinary("eggdrop"),
			},
			run: ircClients,
		},
		{
			name: "irc-crowd",
			fault: "10,000 IRC clients connect and are silent; then a node is killed, and 5,000 clients log in to " +
				"another one at once, with tokens",
			expect: "all are registered, the 5,000 within 30 s; the memory per idle client is printed",
			needs:  []requirement{needProc, needDescriptors(12_000)},
			run:    ircCrowd,
		},
	}
}

func withIRC(cfg *local.Config) { cfg.IRC = true }

func ircScripts(e *env) {
	e.start(setup{nodes: 5, senders: 1, configure: withIRC})
	n1, n2 := e.Nodes()[0], e.Nodes()[1]
	scripts := exec.CommandContext(e.Context(), "go", "test", "-count=1", "-run=^TestScripts$", "../../transport/irc",
		"-servers", n1.IRC+","+n2.IRC+","+n1.Client, "-pace", "100ms")
	done := make(chan error, 1)
	go func() {
		out, err := scripts.CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%w\n%s", err, out)
		}
		done <- err
	}()
	next := time.NewTicker(2 * time.Second)
	defer next.Stop()
	for {
		select {
		case err := <-done:
			e.healed()
			if err != nil {
				e.Error(err)
			}
			return
		case <-next.C:
		}
		n := e.leader()
		for ; n == n1 || n == n2; n = e.leader() {
			harness.MustAdmin(e.T, n, "admin", "transfer", e.Nodes()[2].Name)
		}
		e.fault("kill leader", "%s", n.Name)
		n.Kill()
		e.awaitNewLeader(n, commitsWithin)
		e.startNode(n)
		e.awaitReady()
	}
}

// terminals runs interactive clients, each in a tmux session of its own.
type terminals struct {
	e      *env
	socket string
}

func (t terminals) tmux(args ...string) string {
	t.e.Helper()
	out, err := exec.Command("tmux", append([]string{"-S", t.socket, "-f", os.DevNull}, args...)...).CombinedOutput()
	if err != nil {
		t.e.Fatalf("tmux %q: %v: %s", args, err, out)
	}
	return string(out)
}

// open starts a command in a new session, whose screen is tall enough for the whole conversation.
func (t terminals) open(name string, command ...string) {
	t.e.Helper()
	home := filepath.Join(t.e.dir, name)
	if err := os.MkdirAll(home, 0o700); err != nil {
		t.e.Fatal(err)
	}
	args := []string{"new-session", "-d", "-s", name, "-x", "150", "-y", "150", "-e", "HOME=" + home, "-e", "LANG=C.UTF-8"}
	t.tmux(append(args, command...)...)
}

func (t terminals) typeLine(name, line string) {
	t.e.Helper()
	t.tmux("send-keys", "-t", name, "-l", line)
	t.tmux("send-keys", "-t", name, "Enter")
}

func (t terminals) screen(name string) string {
	t.e.Helper()
	return t.tmux("capture-pane", "-p", "-t", name)
}

// documentedCommands returns the commands for a client in docs/irc.md, with the ports of these nodes.
func documentedCommands(e *env, client string) []string {
	doc, err := os.ReadFile("../../docs/irc.md")
	if err != nil {
		e.Fatal(err)
	}
	_, after, _ := strings.Cut(string(doc), "\n**"+client+"**")
	block := strings.Split(after, "```")[1]
	_, first, _ := net.SplitHostPort(e.Nodes()[0].IRC)
	_, second, _ := net.SplitHostPort(e.Nodes()[1].IRC)
	lines := strings.Split(strings.TrimSpace(strings.NewReplacer("6667", first, "6668", second).Replace(block)), "\n")
	return lines[1:] // without the name of the language
}

func ircClients(e *env) {
	e.start(setup{noLoad: true, configure: withIRC})
	t := terminals{e, filepath.Join(e.dir, "tmux")}
	defer t.tmux("kill-server")
	lives := e.Nodes()[2]
	dora := webclient.Open(e.T, webclient.StartBrowser(e.T), lives.Client)
	dora.Enter("dora")
	people := map[string]speaker{"dora": {
		say:    dora.TypeLine,
		screen: func() string { return strings.Join(dora.Messages(), "\n") },
	}}
	t.open("ann", "irssi")
	t.open("ben", "weechat", "-r", "/set weechat.look.paste_max_lines -1") // otherwise it asks to confirm fast input as a paste
	for name, client := range map[string]string{"ann": "irssi", "ben": "WeeChat"} {
		harness.Eventually(e.T, func() error { return wantText(t.screen(name), client) })
		for _, line := range documentedCommands(e, client) {
			if strings.HasPrefix(line, "/join") { // people wait until the client is connected
				harness.Eventually(e.T, func() error {
					t.typeLine(name, line)
					time.Sleep(time.Second) // between polls
					return wantText(t.screen(name), "has joined #lobby")
				})
			} else {
				t.typeLine(name, line)
			}
		}
		people[name] = t.speaker(name)
	}
	t.open("carla", harness.Binary, "chat", "--servers", lives.Client)
	for _, line := range []string{"create carla", "connect carla", "join #lobby"} {
		t.typeLine("carla", line)
	}
	harness.Eventually(e.T, func() error { return wantText(t.screen("carla"), "joined #lobby") })
	people["carla"] = t.speaker("carla")
	people["hanna"] = t.hexChat()
	people["eve"] = t.erc()
	people["egg"] = t.eggdrop()

	var said []string
	say := func(names ...string) {
		for _, name := range names {
			text := fmt.Sprintf("%s has message %d.", name, len(said)+1)
			said = append(said, text)
			people[name].say(text)
		}
		harness.EventuallyWithin(e.T, time.Minute, func() (err error) { // irssi and WeeChat wait 10 s before they connect again
			for name, p := range people {
				now := p.screen()
				for _, text := range said {
					if n := strings.Count(now, text); n != 1 {
						err = errors.Join(err, fmt.Errorf("%s sees %q %d times", name, text, n))
					}
				}
			}
			return err
		})
	}
	defer func() {
		for name, p := range people {
			text := fmt.Sprintf("\n--- %s\n%s", name, blankLines.ReplaceAllString(p.screen(), "\n"))
			e.remarks = append(e.remarks, text)
			if e.Failed() {
				e.Log(text)
			}
		}
	}()
	everybody := slices.Sorted(maps.Keys(people))
	say(everybody...)
	for _, n := range e.Nodes()[:2] {
		for _, name := range []string{"ann", "ben", "hanna", "eve", "egg"} {
			e.awaitAcknowledged(name)
		}
		e.fault("kill", "%s", n.Name)
		n.Kill()
		say("carla", "dora", "carla", "dora")
		say(everybody...)
		e.startNode(n)
		e.awaitReady()
	}

	// These lines exceed IRC's limit. ERC sends them whole. Eggdrop truncates them, at least one in the
	// middle of a UTF-8 sequence.
	for _, name := range []string{"eve", "egg"} {
		for _, start := range []string{name + "-", name + "--"} {
			people[name].say(start + strings.Repeat("語", 200))
			harness.Eventually(e.T, func() error { return wantText(people["dora"].screen(), start+strings.Repeat("語", 100)) })
		}
	}
}

// awaitAcknowledged waits until a user's client has acknowledged all messages so far. Others would
// be delivered again after a crash, and appear twice.
func (e *env) awaitAcknowledged(user string) {
	e.Helper()
	c := harness.NewClient(e.T, e.Servers()...)
	defer c.Close()
	harness.Eventually(e.T, func() error {
		harness.MustDo(e.T, c.Session(), parley.Send{From: "test", To: user, Body: "the last message"})
		ctx, cancel := context.WithTimeout(e.Context(), time.Second)
		defer cancel()
		for m, err := range c.Receive(ctx, user, 0) {
			if err == nil && m.From != "test" {
				time.Sleep(500 * time.Millisecond) // between polls
				err = fmt.Errorf("%s has not acknowledged %q", user, m.Body)
			}
			return err
		}
		return ctx.Err()
	})
}

// blankLines matches runs of screen lines without text.
var blankLines = regexp.MustCompile(`\n[\s│]*\n`)

func wantText(screen, text string) error {
	if !strings.Contains(screen, text) {
		return fmt.Errorf("no %q on this screen:\n%s", text, blankLines.ReplaceAllString(screen, "\n"))
	}
	return nil
}

func ircCrowd(e *env) {
	const idle, crowd, users = 10_000, 5_000, 100
	e.start(setup{noLoad: true, configure: withIRC})
	dies, n := e.Nodes()[0], e.Nodes()[1]
	setup := harness.NewClient(e.T, e.Servers()...).Session()
	var passwords []string // PASS lines with tokens
	for i := range users {
		who := parley.Credentials{User: fmt.Sprint("crowd", i), Password: "correct horse battery"}
		harness.MustDo(e.T, setup, parley.CreateUser{Name: who.User, Password: who.Password})
		token, hash := parley.NewToken(who.User)
		owner := harness.NewClientWith(e.T, client.Config{Servers: e.Servers(), Credentials: client.Static(who)})
		harness.MustDo(e.T, owner.Session(), parley.AddToken{User: who.User, Token: parley.Token{Hash: hash}})
		passwords = append(passwords, "PASS "+string(token)+"\r\n")
	}

	before := harness.ResidentMemory(e.T, n.PID())
	disconnect := e.connectIRC(n, idle, func(i int) string { return fmt.Sprintf("NICK idle%d\r\n", i) })
	perClient := (harness.ResidentMemory(e.T, n.PID()) - before) / idle
	e.remarks = append(e.remarks, fmt.Sprintf("a silent client costs %d KiB right after its login", perClient>>10))
	disconnect()

	e.fault("kill", "%s", dies.Name)
	dies.Kill()
	began := time.Now()
	disconnect = e.connectIRC(n, crowd, func(i int) string { return passwords[i%users] + fmt.Sprintf("NICK crowd%d\r\n", i%users) })
	took := time.Since(began)
	disconnect()
	e.remarks = append(e.remarks, fmt.Sprintf("%d logins took %v", crowd, took.Round(time.Millisecond)))
	if took > 30*time.Second {
		e.Errorf("%d logins took %v", crowd, took)
	}
}

// connectIRC connects many clients at once, and waits until all are registered.
func (e *env) connectIRC(n *local.Node, clients int, login func(int) string) (disconnect func()) {
	e.Helper()
	conns := make([]net.Conn, clients)
	var all errgroup.Group
	for i := range conns {
		all.Go(func() (err error) {
			if conns[i], err = (&net.Dialer{LocalAddr: newAddress()}).Dial("tcp", n.IRC); err != nil {
				return err
			}
			conns[i].SetDeadline(time.Now().Add(time.Minute))
			fmt.Fprint(conns[i], login(i), "USER crowd 0 * :crowd\r\n")
			last := ""
			for in := bufio.NewReader(conns[i]); !strings.Contains(last, " 376 "); {
				l, err := in.ReadString('\n')
				if err != nil {
					return fmt.Errorf("client %d, after %q: %w", i, last, err)
				}
				last = l
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		e.Error(err)
	}
	return func() {
		for _, nc := range conns {
			if nc != nil {
				nc.Close()
			}
		}
	}
}
