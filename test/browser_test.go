package test

import (
	"context"
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/local"
)

// TestWebClient uses the chat page in Chromium. The parts share one cluster and one browser, because
// both take seconds to start. With -long, a room has 100,000 messages.
func TestWebClient(t *testing.T) {
	t.Parallel()
	browser := startBrowser(t)
	c := startCluster(t, 3)
	t.Run("views", func(t *testing.T) { testViews(t, browser, c) })
	t.Run("history", func(t *testing.T) { testHistory(t, browser, c) })
	t.Run("attackers", func(t *testing.T) { testAttackers(t, browser, c) })
	t.Run("accounts", func(t *testing.T) { testAccounts(t, browser, c) })
	t.Run("find", func(t *testing.T) { testFind(t, browser, c) })
	t.Run("unread", func(t *testing.T) { testUnread(t, browser, c) })
	t.Run("away", func(t *testing.T) { testAway(t, browser, c) })
	t.Run("members", func(t *testing.T) { testMembers(t, browser, c) })
}

// TestWebClientWhileNodesDie: with -long, a node dies 20 times.
func TestWebClientWhileNodesDie(t *testing.T) {
	t.Parallel()
	browser := startBrowser(t)
	c := startCluster(t, 3)
	t.Run("kills", func(t *testing.T) { testKills(t, browser, c) })
	t.Run("tabs", func(t *testing.T) { testTabs(t, browser, c) })
}

// testKills lets two people type in their browsers while the node crashes that serves the first
// one. In the first round, it also leads. Both must see every message once and in the same order,
// and no key gets lost. Then they talk in private, and one of them loads the page again.
func testKills(t *testing.T, browser context.Context, c *local.Cluster) {
	dying := leader(t, c)
	ann, ben := open(t, browser, dying.Client), open(t, browser, others(c, dying)[0].Client)
	ann.enter("Ann")
	ben.enter("Ben")
	kills := 1
	if *matrixLong {
		kills = 20
	}
	for round := range kills {
		if round > 0 {
			dying = ann.node(c)
		}
		typeWhile(t, ann, ben, round, func() { dying.SendKill() })
		<-dying.Exited()
		if err := dying.Start(); err != nil {
			t.Fatal(err)
		}
		waitReady(t, c)
	}

	ben.do(chromedp.KeyEvent("k", chromedp.KeyModifiers(chromedp.ModifierCtrl)), visible("#find:focus"),
		chromedp.KeyEvent("@ann"), visible("#found a"), chromedp.KeyEvent("\r"),
		visible("#text[placeholder='Write to Ann']:focus"))
	ben.typeLine("between us")
	ann.do(click("#mine .new"), visible("#text[placeholder='Write to Ben']:focus"))
	ann.typeLine("yes")
	ben.do(chromedp.KeyEvent("not sent yet"), chromedp.Reload(), visible("#text:focus"))
	ben.wantMessages("between us", "yes")
	draft, err := chromedp.Run(ben.tab, chromedp.Value(chromedp.CSS("#text")))
	if err != nil || strings.TrimSpace(draft) != "not sent yet" { // chromedp types Enter even if the page has handled the key
		t.Errorf("after a reload, the text field has %q, %v", draft, err)
	}
}

// typeWhile lets two people type at the same time, and calls kill in between.
func typeWhile(t *testing.T, ann, ben person, round int, kill func()) {
	t.Helper()
	const each = 20
	lines := func(name string) (all []string) {
		for i := range each {
			all = append(all, fmt.Sprintf("%s %d.%d", name, round, i))
		}
		return all
	}
	var typing sync.WaitGroup
	typing.Go(func() {
		for i, line := range lines("Ann") {
			if i == each/4 {
				kill()
			}
			ann.typeLine(line)
		}
	})
	typing.Go(func() {
		for _, line := range lines("Ben") {
			ben.typeLine(line)
		}
	})
	typing.Wait()

	shown := func(p person) []string { // only this round: the page forgets old messages
		return slices.DeleteFunc(p.messages(), func(s string) bool { return !strings.Contains(s, fmt.Sprintf(" %d.", round)) })
	}
	var all []string
	eventuallyFor(t, 4*patience, func() error { // two nodes on a busy machine elect leaders again and again
		all = shown(ann)
		if other := shown(ben); len(all) < 2*each || !slices.Equal(all, other) {
			return fmt.Errorf("round %d: Ann sees %q\nBen sees %q", round, all, other)
		}
		return nil
	})
	for _, name := range []string{"Ann", "Ben"} {
		said := slices.DeleteFunc(slices.Clone(all), func(s string) bool { return !strings.HasPrefix(s, name) })
		if !slices.Equal(said, lines(name)) {
			t.Errorf("round %d: messages of %s: %q", round, name, said)
		}
	}
}

// testTabs opens the page in eight tabs. A browser has six connections to a node, for all tabs
// together. Each tab must show what is new, also that there is no majority.
func testTabs(t *testing.T, browser context.Context, c *local.Cluster) {
	n := c.Nodes()[0]
	first := open(t, browser, n.Client)
	first.enter("Otto")
	tabs := []person{first}
	for range 7 {
		p := openTab(t, first.tab, n.Client)
		p.do(visible("#text:focus"))
		tabs = append(tabs, p)
	}
	for i, p := range tabs {
		p.typeLine(fmt.Sprintf("tab %d", i))
	}
	see := func(link string) {
		t.Helper()
		for _, p := range tabs {
			p.do(chromedp.WaitVisible(chromedp.CSS("#chat[data-link=" + link + "]")))
		}
	}
	eventually(t, func() error {
		for i, p := range tabs {
			if all := p.messages(); !slices.Equal(all, tabs[0].messages()) || len(all) < len(tabs) {
				return fmt.Errorf("tab %d shows %q, and tab 0 %q", i, all, tabs[0].messages())
			}
		}
		return nil
	})
	for _, n := range others(c, n) {
		n.SendKill()
		<-n.Exited()
	}
	see("alone")
	first.typeLine("alone")
	first.checkView("alone")
	for _, n := range others(c, n) {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	see("up")
	eventually(t, func() error {
		for i, p := range tabs {
			if all := p.messages(); all[len(all)-1] != "alone" {
				return fmt.Errorf("tab %d shows %q", i, all)
			}
		}
		return nil
	})
}

// testFind types a whole name. The page must find it, although many longer names contain it.
func testFind(t *testing.T, browser context.Context, c *local.Cluster) {
	s := newClientOf(t, client.Config{Servers: c.Servers()}).Session()
	for i := range 30 {
		must(t, s, parley.CreateUser{Name: fmt.Sprintf("Ali%d", i)})
	}
	must(t, s, parley.CreateUser{Name: "Li"})
	p := open(t, browser, c.Nodes()[0].Client)
	p.enter("Xenia")
	p.do(typeInto("#find", "li"), visible("#found a"), chromedp.KeyEvent("\r"),
		visible("#text[placeholder='Write to Li']:focus"))
	// Links can have a name in another form than the one as created.
	p.do(script(`location.hash = '#LOBBY'`), visible("#text[placeholder='Write to #lobby']"),
		script(`location.hash = '#@LI'`), visible("#text[placeholder='Write to Li']"))
}

// testUnread lets Vera start a room, and write to Uma. What Uma reads in one tab must not stay
// unread in the other one.
func testUnread(t *testing.T, browser context.Context, c *local.Cluster) {
	n := c.Nodes()[0]
	uma, vera := open(t, browser, n.Client), open(t, browser, n.Client)
	uma.enter("Uma")
	other := openTab(t, uma.tab, n.Client)
	other.do(visible("#text:focus"))
	vera.enter("Vera")
	vera.do(script(`location.hash = '#vera'`), click(".outside .go"), visible("#text:focus"),
		script(`location.hash = '#@Uma'`), visible("#text[placeholder='Write to Uma']:focus"))
	vera.typeLine("are you there?")
	uma.do(visible("#mine .new"))
	other.do(click("#mine .new"))
	eventually(t, func() error { // the cluster learns every few seconds what was read
		uma.do(script(`dispatchEvent(new Event('focus'))`))
		if title, err := chromedp.Run(uma.tab, chromedp.Title()); err != nil || strings.HasPrefix(title, "(") {
			return fmt.Errorf("the title is %q, %v", title, err)
		}
		return nil
	})
}

// testAway sends Olga mail while she is away. No history keeps messages without a sender, so the
// page must show them, also behind more mail than the cluster returns at a time.
func testAway(t *testing.T, browser context.Context, c *local.Cluster) {
	s := newClientOf(t, client.Config{Servers: c.Servers()}).Session()
	for _, name := range []string{"Olga", "Piet"} {
		must(t, s, parley.CreateUser{Name: name})
		must(t, s, parley.SetRole{Room: "#lobby", By: name, Role: parley.RoomMember})
	}
	sent := time.Now()
	must(t, s, parley.Send{From: "Piet", To: "Olga", Body: strings.Repeat("W", 64<<10)})
	must(t, s, parley.Send{To: "Olga", Body: "disk full"})
	must(t, s, parley.Send{From: "Piet", To: "#lobby", Body: "hello"})

	olga := open(t, browser, c.Nodes()[0].Client)
	olga.do(script(`location.hash = '#@'`), typeInto("#name", "Olga\r"))
	olga.wantMessages("disk full")
	olga.wantText(".talk h2 .name", "Messages without a sender")
	// The page names the day, and does not say that older messages are missing. Midnight may have passed.
	olga.until(fmt.Sprintf(`['Today', new Date().getDate() !== %d && 'Yesterday'].includes(document.querySelector('#log .mid')?.textContent)`, sent.Day()))
	olga.do(hidden("#text"))

	piet := open(t, browser, c.Nodes()[0].Client)
	piet.do(script(`location.hash = '#@cron'`), typeInto("#name", "Piet\r"), visible(".outside"))
	must(t, s, parley.Send{From: "cron", To: "Piet", Body: "disk full"})
	piet.wantMessages("disk full")
}

// startBrowser starts Chromium, or skips the test if there is none. It prefers the headless shell, which
// has no windows, and needs a third less time.
func startBrowser(t *testing.T, options ...chromedp.ExecAllocatorOption) context.Context {
	t.Helper()
	if _, err := exec.LookPath("chromium-headless-shell"); err == nil {
		return startChromium(t, "chromium-headless-shell", options...)
	}
	return startChromium(t, "chromium", options...)
}

// browsers limits how many run at once. If all run together, each needs half as much processor time again.
var browsers = make(chan struct{}, runtime.NumCPU()+1)

func startChromium(t *testing.T, program string, options ...chromedp.ExecAllocatorOption) context.Context {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		t.Skip("Chromium is not installed: apt-get install chromium chromium-headless-shell")
	}
	browsers <- struct{}{}
	t.Cleanup(func() { <-browsers })
	// Fewer processes are faster. Each window would also load two web pages for its address bar.
	options = append(options, chromedp.ExecPath(path), chromedp.NoSandbox,
		chromedp.Flag("in-process-gpu", true), chromedp.Flag("enable-features", "NetworkServiceInProcess2"),
		chromedp.Flag("disable-features", "Translate,WebUIOmniboxPopup,WebUIOmniboxAimPopup,SpareRendererForSitePerProcess"))
	ctx, cancel := chromedp.NewExecAllocator(t.Context(), append(chromedp.DefaultExecAllocatorOptions[:], options...)...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatal(err)
	}
	return ctx
}

// person is somebody who has the page open.
type person struct {
	t   *testing.T
	tab context.Context
}

// open opens the page of a node, for somebody who has not seen it before.
func open(t *testing.T, browser context.Context, address string) person {
	t.Helper()
	return openTab(t, browser, address, chromedp.WithNewBrowserContext())
}

func openTab(t *testing.T, parent context.Context, address string, options ...chromedp.ContextOption) person {
	t.Helper()
	tab, cancel := chromedp.NewContext(parent, options...)
	t.Cleanup(cancel)
	if err := chromedp.Do(tab); err != nil {
		t.Fatal(err)
	}
	if _, err := chromedp.Call(tab, network.Disable, cdp.Empty{}); err != nil { // no test reads these events
		t.Fatal(err)
	}
	p := person{t, tab}
	p.do(chromedp.Navigate("http://" + address))
	return p
}

// enter types a name, and waits until it is possible to write.
func (p person) enter(name string) {
	p.t.Helper()
	p.do(typeInto("#name", name+"\r"), visible("#text:focus"))
}

func (p person) do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.tab, patience)
	defer cancel()
	if err := chromedp.Do(ctx, steps...); err != nil {
		p.t.Fatal(err)
	}
}

// typeLine types into whatever has the focus. Any goroutine can call it.
func (p person) typeLine(text string) {
	if err := chromedp.Do(p.tab, chromedp.KeyEvent(text+"\r")); err != nil {
		p.t.Error(err)
	}
}

// messages returns the kept messages that the page shows.
func (p person) messages() []string {
	texts, err := chromedp.Run(p.tab, chromedp.Evaluate[[]string](
		`[...document.querySelectorAll('#log .msg:not(.sending) .text')].map(text => text.textContent)`))
	if err != nil {
		p.t.Error(err)
	}
	return texts
}

// wantMessages waits until the page shows these messages, and no others.
func (p person) wantMessages(want ...string) {
	p.t.Helper()
	eventually(p.t, func() error {
		if got := p.messages(); !slices.Equal(got, want) {
			return fmt.Errorf("the page shows %.500q", got)
		}
		return nil
	})
}

// node returns the node that serves the page, once the page knows that all nodes are up.
func (p person) node(c *local.Cluster) (n *local.Node) {
	p.t.Helper()
	eventually(p.t, func() error {
		words, err := chromedp.Run(p.tab, chromedp.TextContent(chromedp.CSS(".foot .say")))
		name, up, _ := strings.Cut(words, " · ")
		if err != nil || up != "3 of 3 up" {
			return fmt.Errorf("the page says %q, %v", words, err)
		}
		n = c.Node(name)
		return nil
	})
	return n
}
