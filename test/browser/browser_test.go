package browser

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// TestWebClient uses the web client in Chromium. The subtests share one cluster and one browser,
// because both take seconds to start. With -long, a room has 100,000 messages.
func TestWebClient(t *testing.T) {
	t.Parallel()
	browser := webclient.StartBrowser(t)
	c := harness.StartCluster(t, 3)
	t.Run("views", func(t *testing.T) { testViews(t, browser, c) })
	t.Run("history", func(t *testing.T) { testHistory(t, browser, c) })
	t.Run("attackers", func(t *testing.T) { testAttackers(t, browser, c) })
	t.Run("accounts", func(t *testing.T) { testAccounts(t, browser, c) })
	t.Run("logout", func(t *testing.T) { testLogOut(t, browser, c) })
	t.Run("find", func(t *testing.T) { testFind(t, browser, c) })
	t.Run("unread", func(t *testing.T) { testUnread(t, browser, c) })
	t.Run("away", func(t *testing.T) { testAway(t, browser, c) })
	t.Run("members", func(t *testing.T) { testMembers(t, browser, c) })
	t.Run("mentions", func(t *testing.T) { testMentions(t, browser, c) })
	t.Run("administration", func(t *testing.T) { testAdministration(t, browser, c) })
}

// TestWebClientWhileNodesDie uses the web client during failovers. With -long, a node dies 20 times.
func TestWebClientWhileNodesDie(t *testing.T) {
	t.Parallel()
	browser := webclient.StartBrowser(t)
	c := harness.StartCluster(t, 3)
	t.Run("kills", func(t *testing.T) { testKills(t, browser, c) })
	t.Run("tabs", func(t *testing.T) { testTabs(t, browser, c) })
}

// testKills has two people type while the node that serves the first one is killed. In the first
// round, that node is the leader. Both must see every message once and in the same order, and no
// keystroke may be lost. Then they exchange direct messages, and one of them reloads.
func testKills(t *testing.T, browser context.Context, c *local.Cluster) {
	dying := harness.Leader(t, c)
	ann, ben := open(t, browser, dying.Client), open(t, browser, harness.OtherNodes(c, dying)[0].Client)
	ann.Enter("Ann")
	ben.Enter("Ben")
	kills := 1
	if *harness.Long {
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
		harness.WaitReady(t, c)
	}

	ben.Do(chromedp.KeyEvent("k", chromedp.KeyModifiers(chromedp.ModifierCtrl)), visible("#find:focus"),
		chromedp.KeyEvent("@ann"), visible("#found a"), chromedp.KeyEvent("\r"),
		visible("#text[placeholder='Write to Ann']:focus"))
	ben.TypeLine("between us")
	ann.Do(click("#mine .new"), visible("#text[placeholder='Write to Ben']:focus"))
	ann.TypeLine("yes")
	ben.Do(chromedp.KeyEvent("not sent yet"), chromedp.Reload(), visible("#text:focus"))
	ben.wantMessages("between us", "yes")
	draft, err := chromedp.Run(ben.Ctx, chromedp.Value(chromedp.CSS("#text")))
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
			ann.TypeLine(line)
		}
	})
	typing.Go(func() {
		for _, line := range lines("Ben") {
			ben.TypeLine(line)
		}
	})
	typing.Wait()

	shown := func(p person) []string { // only this round, because the web client drops old messages
		return slices.DeleteFunc(p.Messages(), func(s string) bool { return !strings.Contains(s, fmt.Sprintf(" %d.", round)) })
	}
	var all []string
	harness.EventuallyWithin(t, 4*wait.Timeout, func() error { // on a busy machine, the two remaining nodes may need many elections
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

// testTabs opens the web client in eight tabs, although a browser allows only six connections to a
// host across all tabs. Each tab must show new messages, and the loss of the majority.
func testTabs(t *testing.T, browser context.Context, c *local.Cluster) {
	n := c.Nodes()[0]
	first := open(t, browser, n.Client)
	first.Enter("Otto")
	tabs := []person{first}
	for range 7 {
		p := openTab(t, first.Ctx, n.Client)
		p.Do(visible("#text:focus"))
		tabs = append(tabs, p)
	}
	for i, p := range tabs {
		p.TypeLine(fmt.Sprintf("tab %d", i))
	}
	see := func(link string) {
		t.Helper()
		for _, p := range tabs {
			p.Do(chromedp.WaitVisible(chromedp.CSS("#chat[data-link=" + link + "]")))
		}
	}
	harness.Eventually(t, func() error {
		for i, p := range tabs {
			if all := p.Messages(); !slices.Equal(all, tabs[0].Messages()) || len(all) < len(tabs) {
				return fmt.Errorf("tab %d shows %q, and tab 0 %q", i, all, tabs[0].Messages())
			}
		}
		return nil
	})
	for _, n := range harness.OtherNodes(c, n) {
		n.SendKill()
		<-n.Exited()
	}
	see("alone")
	first.TypeLine("alone")
	first.sees(".news", "Alerts do not arrive")
	first.CheckView("alone")
	for _, n := range harness.OtherNodes(c, n) {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	see("up")
	harness.Eventually(t, func() error {
		for i, p := range tabs {
			if all := p.Messages(); all[len(all)-1] != "alone" {
				return fmt.Errorf("tab %d shows %q", i, all)
			}
		}
		return nil
	})
}

// testFind searches for a user's exact name, which must be found although many longer names contain it.
func testFind(t *testing.T, browser context.Context, c *local.Cluster) {
	s := harness.NewClientWith(t, client.Config{Servers: c.Servers()}).Session()
	for i := range 30 {
		harness.MustDo(t, s, parley.CreateUser{Name: fmt.Sprintf("Ali%d", i)})
	}
	harness.MustDo(t, s, parley.CreateUser{Name: "Li"})
	p := open(t, browser, c.Nodes()[0].Client)
	p.Enter("Xenia")
	p.Do(typeInto("#find", "li"), visible("#found a"), chromedp.KeyEvent("\r"),
		visible("#text[placeholder='Write to Li']:focus"))
	// Names in links are case-insensitive.
	p.Do(script(`location.hash = '#LOBBY'`), visible("#text[placeholder='Write to #lobby']"),
		script(`location.hash = '#@LI'`), visible("#text[placeholder='Write to Li']"))
}

// testUnread has Vera create a room and write to Uma. What Uma reads in one tab must not stay
// unread in her other tab.
func testUnread(t *testing.T, browser context.Context, c *local.Cluster) {
	n := c.Nodes()[0]
	uma, vera := open(t, browser, n.Client), open(t, browser, n.Client)
	uma.Enter("Uma")
	other := openTab(t, uma.Ctx, n.Client)
	other.Do(visible("#text:focus"))
	vera.Enter("Vera")
	vera.Do(script(`location.hash = '#vera'`), click(".outside .go"), visible("#text:focus"),
		script(`location.hash = '#@Uma'`), visible("#text[placeholder='Write to Uma']:focus"))
	vera.TypeLine("are you there?")
	uma.Do(visible("#mine .new"))
	other.Do(click("#mine .new"))
	harness.Eventually(t, func() error { // read markers are sent only every few seconds
		uma.Do(script(`dispatchEvent(new Event('focus'))`))
		if title, err := chromedp.Run(uma.Ctx, chromedp.Title()); err != nil || strings.HasPrefix(title, "(") {
			return fmt.Errorf("the title is %q, %v", title, err)
		}
		return nil
	})
}

// testAway sends Olga messages while she is offline. Messages without a sender are in no history,
// so the web client must get them from the mailbox, even from beyond its first page.
func testAway(t *testing.T, browser context.Context, c *local.Cluster) {
	s := harness.NewClientWith(t, client.Config{Servers: c.Servers()}).Session()
	for _, name := range []string{"Olga", "Piet"} {
		harness.MustDo(t, s, parley.CreateUser{Name: name})
		harness.MustDo(t, s, parley.SetRole{Room: "#lobby", By: name, Role: parley.RoomMember})
	}
	sent := time.Now()
	harness.MustDo(t, s, parley.Send{From: "Piet", To: "Olga", Body: strings.Repeat("W", 64<<10)})
	harness.MustDo(t, s, parley.Send{To: "Olga", Body: "disk full"})
	harness.MustDo(t, s, parley.Send{From: "Piet", To: "#lobby", Body: "hello"})

	olga := open(t, browser, c.Nodes()[0].Client)
	olga.Do(script(`location.hash = '#@'`), typeInto("#name", "Olga\r"))
	olga.wantMessages("disk full")
	olga.wantText(".conversation h2 .name", "Messages without a sender")
	// The page names the day, and does not say that older messages are missing. Midnight may have passed.
	olga.until(fmt.Sprintf(`['Today', new Date().getDate() !== %d && 'Yesterday'].includes(document.querySelector('#log .mid')?.textContent)`, sent.Day()))
	olga.Do(hidden("#text"))

	piet := open(t, browser, c.Nodes()[0].Client)
	piet.Do(script(`location.hash = '#@cron'`), typeInto("#name", "Piet\r"), visible(".outside"))
	harness.MustDo(t, s, parley.Send{From: "cron", To: "Piet", Body: "disk full"})
	piet.wantMessages("disk full")
}

// person is a user who has the web client open in a tab. It adds the assertions of this package.
type person struct{ webclient.Tab }

// open opens the web client of a node in a fresh browser profile.
func open(t *testing.T, browser context.Context, address string) person {
	t.Helper()
	return person{webclient.Open(t, browser, address)}
}

// openTab opens the web client in another tab of the profile that parent belongs to.
func openTab(t *testing.T, parent context.Context, address string) person {
	t.Helper()
	return person{webclient.OpenTab(t, parent, address)}
}

// wantMessages waits until the page shows these messages, and no others.
func (p person) wantMessages(want ...string) {
	p.T.Helper()
	harness.Eventually(p.T, func() error {
		if got := p.Messages(); !slices.Equal(got, want) {
			return fmt.Errorf("the page shows %.500q", got)
		}
		return nil
	})
}

// node returns the node that serves the page, once the page knows that all nodes are up.
func (p person) node(c *local.Cluster) (n *local.Node) {
	p.T.Helper()
	harness.Eventually(p.T, func() error {
		words, err := chromedp.Run(p.Ctx, chromedp.TextContent(chromedp.CSS(".foot .say")))
		name, up, _ := strings.Cut(words, " · ")
		if err != nil || up != "3 of 3 up" {
			return fmt.Errorf("the page says %q, %v", words, err)
		}
		n = c.Node(name)
		return nil
	})
	return n
}
