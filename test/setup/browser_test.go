package setup

import (
	"context"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"os/exec"
	"strings"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// startBrowser starts Chromium on the laptop. It asks the site's DNS server, and verifies certificates as
// usual, with the authority's root from an enterprise policy. The headless shell reads no policies.
func (s *site) startBrowser() context.Context {
	s.t.Helper()
	laptop := newMachine(s, laptopHost)
	root, _ := pem.Decode(s.authority.Root)
	laptop.writeFile("etc/chromium/policies/managed/root.json",
		fmt.Sprintf(`{"CACertificates": [%q]}`, base64.StdEncoding.EncodeToString(root.Bytes)))
	for _, dir := range []string{"/etc/fonts", "/etc/chromium.d"} { // Debian's Chromium needs them
		if out, err := exec.Command("cp", "-rL", dir, laptop.dir+"/etc").CombinedOutput(); err != nil {
			s.t.Fatalf("%v: %s: apt-get install chromium", err, out)
		}
	}
	return webclient.StartChromium(s.t, "chromium", chromedp.ModifyCmdFunc(func(cmd *exec.Cmd) {
		cmd.Args = laptop.enter(cmd.Args...)
		cmd.Path, cmd.Err = exec.LookPath(cmd.Args[0])
	}))
}

// person is somebody with a browser profile of their own.
type person struct {
	webclient.Tab
	name string
}

// enter opens a URL in a new profile, types a name and a password, and waits for the chat.
func (s *site) enter(browser context.Context, url, name string) person {
	s.t.Helper()
	p := person{webclient.OpenURL(s.t, browser, url, chromedp.WithNewBrowserContext()), name}
	p.Do(
		chromedp.WaitVisible(chromedp.CSS("#password"), webclient.PollInterval),
		chromedp.SendKeys(chromedp.CSS("#name"), name, webclient.PollInterval),
		chromedp.SendKeys(chromedp.CSS("#password"), harness.Password+"\r", webclient.PollInterval),
	)
	p.awaitChat()
	return p
}

// awaitChat waits until p can write to #lobby.
func (p person) awaitChat() {
	p.T.Helper()
	p.until(`isSecureContext && document.activeElement.placeholder === 'Write to #lobby'`)
}

// until waits until a JavaScript expression is true.
func (p person) until(expression string) {
	p.T.Helper()
	harness.Eventually(p.T, func() error {
		ok, err := chromedp.Run(p.Ctx, chromedp.Evaluate[bool]("Boolean("+expression+")"))
		if !ok {
			shown, _ := chromedp.Run(p.Ctx, chromedp.Evaluate[string](`document.body.innerText`))
			return fmt.Errorf("not true for %s: %s, %v; the page shows %.1500q", p.name, expression, err, shown)
		}
		return nil
	})
}

// sees waits until p sees a message exactly once, as one that the cluster has stored.
func (p person) sees(message string) {
	p.T.Helper()
	p.until(fmt.Sprintf(`[...document.querySelectorAll('#log .msg:not(.sending) .text')]
		.filter(text => text.textContent === %q).length === 1`, message))
}

// servingNode waits until p's page knows that three nodes are up, and returns the name of the one that it uses.
func (p person) servingNode() string {
	p.T.Helper()
	var node string
	harness.Eventually(p.T, func() error {
		footer, err := chromedp.Run(p.Ctx, chromedp.TextContent(chromedp.CSS(".foot .say")))
		var found bool
		if node, found = strings.CutSuffix(footer, " · 3 of 3 up"); !found {
			return fmt.Errorf("the page of %s says %q, %v", p.name, footer, err)
		}
		return nil
	})
	return node
}

// converse lets each person write about a topic, and waits until all have seen all of it.
func converse(topic string, people ...person) {
	for _, p := range people {
		p.TypeLine(p.name + ": " + topic)
	}
	for _, reader := range people {
		reader.T.Helper()
		for _, p := range people {
			reader.sees(p.name + ": " + topic)
		}
	}
}
