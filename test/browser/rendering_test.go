package browser

import (
	"bufio"
	"bytes"
	"context"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

var update = flag.Bool("update", false, "rewrite testdata/hooks/shown.golden")

// TestMessageRendering checks how alerts, edits and markup appear in the web client, on the terminal
// and on IRC.
func TestMessageRendering(t *testing.T) {
	t.Parallel()
	browser := webclient.StartBrowser(t)
	c, err := local.Run(t.Context(), local.Config{Binary: harness.Binary, Dir: t.TempDir(), Nodes: 1, IRC: true, Args: harness.SlowElectionFlags()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	t.Run("senders", func(t *testing.T) { testSenders(t, browser, c.Nodes()[0]) })
	t.Run("edits", func(t *testing.T) { testEdits(t, browser, c.Nodes()[0]) })
}

// testSenders posts the webhook payloads of real tools from test/testdata/hooks, and compares how
// they are shown with a golden file.
func testSenders(t *testing.T, browser context.Context, n *local.Node) {
	s := harness.NewClient(t, n.Client).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "maker", Password: harness.Password})
	harness.MustDo(t, s, parley.CreateUser{Name: "reader"})
	harness.MustDo(t, s, parley.CreateRoom{Name: "#ops", By: "reader"})
	maker := harness.NewClientWith(t, client.Config{Servers: []string{n.Client}, Credentials: client.Static(parley.Credentials{User: "maker", Password: harness.Password})}).Session()
	token := parley.Token{Scope: parley.ScopeSend, Room: "#ops", Label: "alerts"}
	hook := "http://" + n.Client + "/hooks/" + string(token.Issue("maker"))
	harness.MustDo(t, maker, parley.SetRole{Room: "#ops", Role: parley.RoomMember})
	harness.MustDo(t, maker, parley.AddToken{User: "maker", Token: token})
	harness.MustDo(t, maker, parley.SetRole{Room: "#ops", Role: parley.RoomNobody})
	post := func(body []byte) {
		r, err := http.Post(hook, "", bytes.NewReader(body))
		if err != nil || r.StatusCode != http.StatusOK {
			t.Fatalf("%s: %v, %v", body, r, err)
		}
		r.Body.Close()
	}
	p, irc := open(t, browser, n.Client), listenOnIRC(t, n, "#ops")
	p.Do(chromedp.EmulateViewport(1440, 940), script(`location.hash = '#ops'`))
	p.Enter("reader")

	var got strings.Builder
	show := func(title string, row int, ready string) {
		_, terminal, _ := harness.RunParley(t, "history", "#ops", "--limit", "1", "--user", "reader", "--servers", n.Client)
		fmt.Fprintf(&got, "=== %s\n--- page\n%s\n--- terminal\n%s--- IRC\n%s\n", title, p.markup(row, ready), terminal[len(time.DateTime)+1:], irc())
	}
	files, _ := filepath.Glob("../testdata/hooks/*.post")
	for i, file := range files {
		body, _ := os.ReadFile(file)
		post(body)
		show(strings.TrimSuffix(filepath.Base(file), ".post"), i, ".text")
		if bytes.Contains(body, []byte("groupKey")) {
			post(bytes.ReplaceAll(body, []byte(`"firing"`), []byte(`"resolved"`)))
			show("the same, resolved", i, ".edited")
		}
	}
	const golden = "../testdata/hooks/shown.golden"
	if *update {
		os.WriteFile(golden, []byte(got.String()), 0o644)
	}
	if want, _ := os.ReadFile(golden); got.String() != string(want) {
		t.Errorf("%s differs; run the test with -update, and look at git diff:\n%s", golden, &got)
	}
	p.Do(visible("#hooks small"))
	p.wantText("#hooks small", "created by maker")
	if _, out, errs := harness.RunParley(t, "token", "list", "--room", "#ops", "--user", "reader", "--servers", n.Client); !strings.HasSuffix(out, "alerts  created by maker\n") {
		t.Errorf("token list: %s%s", out, errs)
	}
	p.CheckView("alerts")
}

func testEdits(t *testing.T, browser context.Context, n *local.Node) {
	ann, will := open(t, browser, n.Client), open(t, browser, n.Client)
	will.Enter("will")
	ann.Enter("ann")
	irc := listenOnIRC(t, n, "#lobby")
	ann.TypeLine("it will do")
	ann.markup(0, "time")
	if got := will.markup(0, ".text"); got != "ann\n<p>it will do</p>" {
		t.Errorf("at first: %s", got)
	}
	ann.Do(script(`document.querySelector('#text').value = ''`), chromedp.KeyEvent(kb.ArrowUp)) // chromedp has typed Enter into it
	ann.TypeLine(", @will.")
	for range 2 { // first as received live, then as loaded from the history
		if got := will.markup(0, ".edited"); got != "ann, mentions the reader, edited\n<p>it will do, <mark>@will</mark>.</p>" {
			t.Errorf("after the edit: %s", got)
		}
		will.Do(click(".edited summary"))
		will.wantText(".edited p", "At first: it will do")
		will.Do(chromedp.Reload())
	}
	if got := irc(); got != "ann PRIVMSG it will do\nann PRIVMSG (correction) it will do, @will.\n" {
		t.Errorf("IRC: %s", got)
	}

	s := harness.NewClient(t, n.Client).Session()
	for i, c := range [][2]string{
		{"*a _b_* ~c~, (**d**)", "<p><strong>a <em>b</em></strong> <s>c</s>, (<strong>d</strong>)</p>"},
		{"rm *.tmp *.log __init__ a_b_c 2*3*4 ~/a ~/b `*x*`", "<p>rm *.tmp *.log __init__ a_b_c 2*3*4 ~/a ~/b <code>*x*</code></p>"},
		{"- a\n* b\n> c\n```go\n- *d*\n```\nend", "<ul><li>a</li><li>b</li></ul>\n<blockquote><p>c</p></blockquote>\n<pre><code>- *d*</code></pre>\n<p>end</p>"},
		{"[a](https://a.example) [b.example](https://a.example)", `<p><a href="https://a.example">a</a> <a href="https://a.example">[b.example](https://a.example)</a></p>`},
	} {
		harness.MustDo(t, s, parley.Send{From: "irc-lobby", To: "#lobby", Body: c[0]})
		if _, got, _ := strings.Cut(will.markup(i+1, ".text"), "\n"); got != c[1] {
			t.Errorf("%q is shown as %s", c[0], got)
		}
		copied, err := chromedp.Run(will.Ctx, chromedp.Evaluate[string](`{
			const text = [...document.querySelectorAll('#log .text')].at(-1), clipboardData = new DataTransfer()
			getSelection().selectAllChildren(text)
			text.dispatchEvent(new ClipboardEvent('copy', { clipboardData, bubbles: true }))
			clipboardData.getData('text/plain')
		}`))
		if err != nil || copied != c[0] {
			t.Errorf("%q is copied as %q, %v", c[0], copied, err)
		}
	}
}

// markup waits until the message with the index row contains the selector ready. It returns the
// sender and the message's HTML, without attributes other than href.
func (p person) markup(row int, ready string) (html string) {
	p.T.Helper()
	harness.Eventually(p.T, func() (err error) {
		html, err = chromedp.Run(p.Ctx, chromedp.Evaluate[string](fmt.Sprintf(`{
			const row = document.querySelectorAll('#log .msg')[%d].querySelector(%q).closest('.msg');
			[row.querySelector('.who').textContent + (row.matches('.tome') ? ', mentions the reader' : '') + (row.querySelector('.edited') ? ', edited' : ''),
				...[...row.querySelectorAll(':is(.text, .long) > :not(.edited, .long, button)')].map(part => part.outerHTML.replace(/ (?!href)[\w-]+="[^"]*"/g, ''))].join('\n')
		}`, row, ready)))
		return err
	})
	return html
}

// listenOnIRC joins a room over IRC. The returned function returns the room's messages since its
// last call.
func listenOnIRC(t *testing.T, n *local.Node, room string) func() string {
	nc, err := net.Dial("tcp", n.IRC)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	nick, lines, s := "irc-"+room[1:], bufio.NewScanner(nc), harness.NewClient(t, n.Client).Session()
	until := func(end string) (said string) {
		for nc.SetDeadline(time.Now().Add(wait.Timeout)); lines.Scan() && !strings.Contains(lines.Text(), end); {
			if w := strings.SplitN(lines.Text(), " ", 4); w[0] == "PING" {
				fmt.Fprintf(nc, "PONG %s\r\n", w[1])
			} else if len(w) == 4 && w[2] == room && (w[1] == "NOTICE" || w[1] == "PRIVMSG") {
				from, _, _ := strings.Cut(w[0][1:], "!")
				said += fmt.Sprintln(from, w[1], strings.TrimPrefix(w[3], ":"))
			}
		}
		return said
	}
	fmt.Fprintf(nc, "NICK %s\r\nUSER x 0 * :x\r\nJOIN %s\r\n", nick, room)
	until(" 366 " + nick + " " + room)
	return func() string {
		harness.MustDo(t, s, parley.Send{To: nick, Body: "that was all"})
		return until("that was all")
	}
}
