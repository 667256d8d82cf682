// Package webclient drives the web client in Chromium, for the browser tests and for scenarios of
// the matrix. It is separate from package harness so that other tests do not link chromedp.
package webclient

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/internal/wait"
)

// StartBrowser starts Chromium until the test ends, or skips the test if it is not installed. It
// prefers the headless shell, which is a third faster.
func StartBrowser(t *testing.T, options ...chromedp.ExecAllocatorOption) context.Context {
	t.Helper()
	if _, err := exec.LookPath("chromium-headless-shell"); err == nil {
		return StartChromium(t, "chromium-headless-shell", options...)
	}
	return StartChromium(t, "chromium", options...)
}

// browsers is a semaphore that limits how many browsers run at once. Without it, contention costs
// each one half as much processor time again.
var browsers = make(chan struct{}, runtime.NumCPU()+1)

// StartChromium is like StartBrowser, but takes the name of the executable.
func StartChromium(t *testing.T, binary string, options ...chromedp.ExecAllocatorOption) context.Context {
	t.Helper()
	path, err := exec.LookPath(binary)
	if err != nil {
		t.Skip("Chromium is not installed: apt-get install chromium chromium-headless-shell")
	}
	browsers <- struct{}{}
	t.Cleanup(func() { <-browsers })
	// These flags reduce the number of processes, which is faster. By default, each window would also
	// load two web pages for its address bar.
	options = append(options, chromedp.ExecPath(withoutPriority(t, path)), chromedp.NoSandbox,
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

// withoutPriority returns a program that runs the Chromium at path without the capability CAP_SYS_NICE. As root,
// Chromium raises its threads to nice -8, and then starves the nodes and the tests of other packages. If the
// capability cannot be dropped, as for other users, withoutPriority returns path.
func withoutPriority(t *testing.T, path string) string {
	t.Helper()
	const drop = "setpriv --bounding-set=-sys_nice --inh-caps=-sys_nice"
	if exec.Command("sh", "-c", drop+" true").Run() != nil {
		return path
	}
	wrapper := filepath.Join(t.TempDir(), "chromium")
	// While the script is open for writing, a fork would inherit it, and running it would fail with ETXTBSY.
	syscall.ForkLock.RLock()
	err := os.WriteFile(wrapper, fmt.Appendf(nil, "#!/bin/sh\nexec %s %q \"$@\"\n", drop, path), 0o755)
	syscall.ForkLock.RUnlock()
	if err != nil {
		t.Fatal(err)
	}
	return wrapper
}

// Tab is a browser tab that has the web client open.
type Tab struct {
	T   *testing.T
	Ctx context.Context // the tab's chromedp context
}

// Open opens the web client of the node at address in a fresh browser profile.
func Open(t *testing.T, browser context.Context, address string) Tab {
	t.Helper()
	return OpenTab(t, browser, address, chromedp.WithNewBrowserContext())
}

// OpenTab opens the web client of the node at address in a new tab. By default, the tab shares the
// browser profile of parent.
func OpenTab(t *testing.T, parent context.Context, address string, options ...chromedp.ContextOption) Tab {
	t.Helper()
	return OpenURL(t, parent, "http://"+address, options...)
}

// OpenURL is like OpenTab, but takes a URL.
func OpenURL(t *testing.T, parent context.Context, url string, options ...chromedp.ContextOption) Tab {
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
	p.Do(chromedp.Navigate(url))
	return p
}

// Enter logs in by typing a name, and waits until the message field has the focus.
func (p Tab) Enter(name string) {
	p.T.Helper()
	p.Do(
		chromedp.SendKeys(chromedp.CSS("#name"), name+"\r", PollInterval),
		chromedp.WaitVisible(chromedp.CSS("#text:focus"), PollInterval),
	)
}

// Do runs actions in the tab, and fails the test after an error or wait.Timeout.
func (p Tab) Do(steps ...chromedp.Action[chromedp.Void]) {
	p.T.Helper()
	ctx, cancel := context.WithTimeout(p.Ctx, wait.Timeout)
	defer cancel()
	if err := chromedp.Do(ctx, steps...); err != nil {
		p.T.Fatal(err)
	}
}

// TypeLine types text and Enter into the element with the focus. Any goroutine may call it.
func (p Tab) TypeLine(text string) {
	if err := chromedp.Do(p.Ctx, chromedp.KeyEvent(text+"\r")); err != nil {
		p.T.Error(err)
	}
}

// Messages returns the texts of the shown messages, except those that are still being sent.
func (p Tab) Messages() []string { return p.Texts("#log .msg:not(.sending) .text") }

// Texts returns the texts of the elements that a CSS selector matches.
func (p Tab) Texts(selector string) []string {
	texts, err := chromedp.Run(p.Ctx, chromedp.Evaluate[[]string](
		fmt.Sprintf(`[...document.querySelectorAll(%q)].map(element => element.textContent)`, selector)))
	if err != nil {
		p.T.Error(err)
	}
	return texts
}

// PollInterval makes chromedp look for an element less often. Its default of 5 ms would slow down
// the web client.
var PollInterval = chromedp.RetryInterval(60 * time.Millisecond)
