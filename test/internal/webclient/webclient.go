// Package webclient drives the web client in Chromium, for the browser tests and for scenarios of
// the matrix. It is separate from package harness so that other tests do not link chromedp.
package webclient

import (
	"context"
	"os/exec"
	"runtime"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/internal/lab/wait"
)

// StartBrowser starts Chromium, or skips the test if there is none. It prefers the headless shell, which
// has no windows, and needs a third less time.
func StartBrowser(t *testing.T, options ...chromedp.ExecAllocatorOption) context.Context {
	t.Helper()
	if _, err := exec.LookPath("chromium-headless-shell"); err == nil {
		return StartChromium(t, "chromium-headless-shell", options...)
	}
	return StartChromium(t, "chromium", options...)
}

// browsers limits how many run at once. If all run together, each needs half as much processor time again.
var browsers = make(chan struct{}, runtime.NumCPU()+1)

func StartChromium(t *testing.T, program string, options ...chromedp.ExecAllocatorOption) context.Context {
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

// Tab is somebody who has the page open.
type Tab struct {
	T   *testing.T
	Ctx context.Context
}

// Open opens the page of a node, for somebody who has not seen it before.
func Open(t *testing.T, browser context.Context, address string) Tab {
	t.Helper()
	return OpenTab(t, browser, address, chromedp.WithNewBrowserContext())
}

func OpenTab(t *testing.T, parent context.Context, address string, options ...chromedp.ContextOption) Tab {
	t.Helper()
	tab, cancel := chromedp.NewContext(parent, options...)
	t.Cleanup(cancel)
	if err := chromedp.Do(tab); err != nil {
		t.Fatal(err)
	}
	if _, err := chromedp.Call(tab, network.Disable, cdp.Empty{}); err != nil { // no test reads these events
		t.Fatal(err)
	}
	p := Tab{t, tab}
	p.Do(chromedp.Navigate("http://" + address))
	return p
}

// Enter types a name, and waits until it is possible to write.
func (p Tab) Enter(name string) {
	p.T.Helper()
	p.Do(
		chromedp.SendKeys(chromedp.CSS("#name"), name+"\r", PollInterval),
		chromedp.WaitVisible(chromedp.CSS("#text:focus"), PollInterval),
	)
}

func (p Tab) Do(steps ...chromedp.Action[chromedp.Void]) {
	p.T.Helper()
	ctx, cancel := context.WithTimeout(p.Ctx, wait.Timeout)
	defer cancel()
	if err := chromedp.Do(ctx, steps...); err != nil {
		p.T.Fatal(err)
	}
}

// TypeLine types into whatever has the focus. Any goroutine can call it.
func (p Tab) TypeLine(text string) {
	if err := chromedp.Do(p.Ctx, chromedp.KeyEvent(text+"\r")); err != nil {
		p.T.Error(err)
	}
}

// Messages returns the kept messages that the page shows.
func (p Tab) Messages() []string {
	texts, err := chromedp.Run(p.Ctx, chromedp.Evaluate[[]string](
		`[...document.querySelectorAll('#log .msg:not(.sending) .text')].map(text => text.textContent)`))
	if err != nil {
		p.T.Error(err)
	}
	return texts
}

// PollInterval is how often chromedp looks for an element. With its default of 5 ms, looking would slow down the page.
var PollInterval = chromedp.RetryInterval(60 * time.Millisecond)
