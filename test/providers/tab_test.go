package providers

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"testing"

	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// tab is a browser tab that goes back and forth between the web client and the provider. Like a person, it finds
// buttons by their labels. Its methods wait until the page allows them, also if another page must load first.
type tab struct {
	webclient.Tab
	provider *provider
}

// open opens the web client of a node in a fresh browser profile.
func (s *site) open(t *testing.T, n *local.Node) tab {
	t.Helper()
	return tab{webclient.Open(t, s.browser, n.Client), s.provider}
}

// evaluate returns the value of a JavaScript expression, or of the promise that it makes.
func evaluate[T any](p tab, expression string) (T, error) {
	ctx, cancel := context.WithTimeout(p.Ctx, wait.Timeout)
	defer cancel()
	return chromedp.Run(ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
}

// text returns the value of an expression that is a string.
func (p tab) text(expression string) string {
	p.T.Helper()
	text, err := evaluate[string](p, expression)
	check(p.T, err)
	return text
}

// until waits until an expression is true in the page.
func (p tab) until(expression string) {
	p.T.Helper()
	harness.Eventually(p.T, func() error {
		ok, err := evaluate[bool](p, "Promise.resolve("+expression+").then(Boolean)")
		if ok {
			return nil
		}
		shown, _ := evaluate[string](p, `location + '\n' + document.body.innerText`)
		return fmt.Errorf("not true: %s, %v; the page shows %.1000q", expression, err, shown)
	})
}

// find returns an expression for the first visible element that matches selector and contains text.
func find(selector, text string) string {
	return fmt.Sprintf(`[...document.querySelectorAll(%q)].find(e => e.checkVisibility() && e.textContent.includes(%q))`, selector, text)
}

// sees waits until a visible element has a text in it.
func (p tab) sees(selector, text string) {
	p.T.Helper()
	p.until(find(selector, text))
}

// press clicks the button with a label. The click comes after the script, whose result a new page would lose.
func (p tab) press(label string) {
	p.T.Helper()
	p.until(`(e => e && setTimeout(() => e.click()))(` + find("button:not([aria-disabled]), summary", label) + `)`)
}

// fill replaces the text of a field by typing.
func (p tab) fill(selector, text string) {
	p.T.Helper()
	p.until(`(e => e && (e.focus(), e.select(), true))(` + find(selector, "") + `)`)
	p.Do(chromedp.KeyEvent(text))
}

// atProvider waits for the provider's login form.
func (p tab) atProvider() {
	p.T.Helper()
	p.sees(p.provider.loginField, "")
}

// authenticate fills in the provider's login form.
func (p tab) authenticate(e employee) {
	p.T.Helper()
	p.fill(p.provider.loginField, p.provider.loginOf(e))
	p.fill("#password", ssoPassword)
	p.press("Login")
}

// logIn presses the SSO button, and logs in at the provider.
func (p tab) logIn(e employee) {
	p.T.Helper()
	p.press("Log in with Acme")
	p.authenticate(e)
}

// logInUntilReturn is like logIn, but stops the web client before it sees the provider's answer, and returns that.
// A reload lets it go on.
func (p tab) logInUntilReturn(e employee) url.Values {
	p.T.Helper()
	const hold = `if (location.pathname === '/' && location.search && !sessionStorage.held) {
		sessionStorage.held = location.search.slice(1);
		stop();
	}`
	_, err := chromedp.Call(p.Ctx, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: hold})
	check(p.T, err)
	p.logIn(e)
	p.until(`sessionStorage.held`)
	answer, err := url.ParseQuery(p.text(`sessionStorage.held`))
	check(p.T, err)
	return answer
}

// logInWithPassword uses Parley's own form.
func (p tab) logInWithPassword(user string) {
	p.T.Helper()
	p.sees("#password", "") // the form is complete, so the focus moves no more
	p.fill("#name", user)
	p.fill("#password", harness.Password+"\r")
}

// choosePassword answers the question for the first password.
func (p tab) choosePassword() {
	p.T.Helper()
	p.sees("h1", "Choose a password for the day when Acme is down")
	p.fill("#sso-password", harness.Password)
	p.press("Save password")
}

// chatsAs waits until the tab is logged in as user, and has sent a message that the cluster has stored.
func (p tab) chatsAs(user string) {
	p.T.Helper()
	p.until(fmt.Sprintf(`document.querySelector('#me')?.textContent === %q`, user))
	p.until(`import(document.querySelector('script[type=module]').src).then(client => client.ready).then(() => true)`)
	text := "I am in: " + rand.Text()
	p.fill("#text", text+"\r")
	p.sees("#log .msg:not(.sending) .text", text)
}

// isRefused waits until the login form gives a reason, and checks that the tab is not logged in.
func (p tab) isRefused(reason string) {
	p.T.Helper()
	p.sees("#enter [role=alert]", reason)
	p.until(`!JSON.parse(localStorage['parley.login'] ?? '{}').authorization && location.search === ''`)
}

// openAccount opens the card behind the user's name.
func (p tab) openAccount(user string) {
	p.T.Helper()
	p.press(user)
	p.sees("#account", "Log out")
}
