// Package providers tests single sign-on in Chromium, at real OpenID providers. It is a module of its own, because
// Parley must not depend on them. Run it with make login-zitadel, or make login-dex.
package providers

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

func TestMain(m *testing.M) { harness.Main(m) }

var (
	ann  = employee{"1001", "ann", "ann@example.org"}
	ben  = employee{"1003", "bbauer", "ben@example.org"}
	carl = employee{"1004", "carl", "carl@example.org"}
	dora = employee{"1005", "dora", "dora@example.org"}
	emil = employee{"1006", "emil", "emil@example.org"}
)

// otherAnn returns somebody else with ann's address, and a name that Parley takes for hers.
func otherAnn() employee {
	if *dexFlag != "" { // dex finds accounts by their addresses, so no two can have the same
		return employee{"1002", "ANN", "ann@branch.example.org"}
	}
	return employee{"1002", "ANN", ann.address}
}

// site is a cluster whose SSO login is set up, with its provider and a browser.
type site struct {
	browser  context.Context
	cluster  *local.Cluster
	provider *provider
}

// TestSSOLogin follows one company. The subtests build on each other: all need ann from the first one, and the
// last one stops the provider.
func TestSSOLogin(t *testing.T) {
	s := startSite(t)
	if !t.Run("first login", s.testFirstLogin) {
		return
	}
	t.Run("name taken", s.testNameTaken)
	t.Run("link", s.testLink)
	t.Run("password later", s.testPasswordLater)
	t.Run("refusals", s.testRefusals)
	t.Run("node dies", s.testNodeDies)
	t.Run("provider down", s.testProviderDown)
}

func startSite(t *testing.T) *site {
	s := &site{browser: webclient.StartBrowser(t), cluster: harness.StartCluster(t, 3)}
	s.admin(t, "policy", "auth", "required")
	s.admin(t, "policy", "registration", "invite")
	var settings struct {
		RedirectURIs []string `json:"redirect_uris"`
	}
	wait.Until(t, "the addresses of all nodes are known", func() bool {
		check(t, json.Unmarshal([]byte(s.admin(t, "sso", "--json")), &settings))
		return len(settings.RedirectURIs) == len(s.cluster.Nodes())
	})
	s.provider = startProvider(t, settings.RedirectURIs, []employee{ann, otherAnn(), ben, carl, dora, emil})
	s.admin(t, "sso", "set", "--name", "Acme", "--issuer", s.provider.issuer,
		"--client-id", clientID, "--client-secret-file", writeFile(t, clientSecret))
	return s
}

// admin runs a subcommand of parley admin, and returns its output.
func (s *site) admin(t *testing.T, args ...string) string {
	t.Helper()
	return harness.MustAdmin(t, s.node(0), append([]string{"admin"}, args...)...)
}

func (s *site) node(i int) *local.Node { return s.cluster.Nodes()[i] }

// invite returns the tab of a new user who has come with an invitation, and not through the provider.
func (s *site) invite(t *testing.T, user string, flags ...string) tab {
	t.Helper()
	_, code, _ := strings.Cut(s.admin(t, append([]string{"invite", "add"}, flags...)...), "#")
	p := tab{webclient.Open(t, s.browser, s.node(0).Client+"/#"+strings.TrimSpace(code)), s.provider}
	p.sees("#purpose", "You are invited")
	p.logInWithPassword(user)
	p.chatsAs(user)
	return p
}

// testFirstLogin asks ann for a name and a password. Her second login, at another node, asks nothing.
func (s *site) testFirstLogin(t *testing.T) {
	p := s.open(t, s.node(0))
	p.sees("button:focus", "Log in with Acme")
	p.CheckView("sso-button")
	p.logIn(ann)
	p.sees("#sso", "Acme knows you as ann@example.org")
	p.until(`document.activeElement.value === 'ann' && location.search === ''`)
	p.press("Continue")
	p.sees("h1", "Choose a password")
	p.Do(chromedp.Reload()) // as a phone may do while the password manager is in front
	p.sees("h1", "Choose a password")
	p.CheckView("sso-password")
	p.choosePassword()
	p.chatsAs("ann")
	p.until(fmt.Sprintf(`sessionStorage.length === 0 && !JSON.stringify(localStorage).includes(%q)`, harness.Password))

	again := tab{webclient.Open(t, s.browser, s.node(1).Client+"/#@ann"), s.provider}
	again.logIn(ann)
	again.sees("#text[placeholder='Write to ann']", "") // the link that she had followed
}

// testNameTaken checks that somebody else with ann's name and address gets neither her user, nor a link to it.
func (s *site) testNameTaken(t *testing.T) {
	p := s.open(t, s.node(2))
	p.logIn(otherAnn())
	p.press("Continue")
	p.sees("#sso-wrong", "is taken. Choose another")
	p.CheckView("sso-name")

	p.press("I have an account")
	p.sees("h1", "Link your account")
	p.fill("#sso-name", "ann")
	p.fill("#sso-password", "only a guess\r")
	p.sees("#sso-wrong", "not the Parley password of ann")

	p.press("Back")
	p.sees("h1", "Choose your name")
	p.fill("#sso-name", "Ann Other\r")
	p.choosePassword()
	p.chatsAs("Ann-Other")
}

// testLink has users from before single sign-on link themselves: Ben while he is logged in, Carl at the login.
func (s *site) testLink(t *testing.T) {
	p := s.invite(t, "Ben")
	link := func(e employee) {
		t.Helper()
		p.openAccount("Ben")
		p.press("Link with Acme")
		p.press("Continue to Acme")
		p.authenticate(e)
	}
	link(ann)
	p.sees("#sso", "belongs to the user ann. This browser stays logged in as Ben")
	p.press("Back to the chat")
	link(ben)
	p.sees("h1", "Link your account")
	p.CheckView("sso-link")
	p.fill("#sso-password", harness.Password+"\r")
	p.sees("h1", "You are linked")
	p.press("Back to the chat")
	p.chatsAs("Ben")

	p = s.open(t, s.node(1))
	p.logIn(ben)
	p.chatsAs("Ben")

	s.invite(t, "Carl")
	p = s.open(t, s.node(1))
	p.logIn(carl)
	p.press("I have an account")
	p.sees("h1", "Link your account")
	p.fill("#sso-name", "carl")
	p.fill("#sso-password", harness.Password+"\r")
	p.chatsAs("Carl")
}

// testPasswordLater has dora skip the password. She and an administrator see that, until she has chosen one.
func (s *site) testPasswordLater(t *testing.T) {
	p := s.open(t, s.node(0))
	p.logIn(dora)
	p.press("Continue")
	p.press("Not now")
	p.chatsAs("dora")
	p.sees(".me small", "No password")

	admin := s.invite(t, "Ada", "--admin")
	admin.openAccount("Ada")
	admin.press("Administration")
	admin.sees("label", "Only those without a password (1)")
	admin.until(`passwordless.click() ?? true`)
	admin.until(`people.children.length === 1`)
	admin.sees("#people", "single sign-on as dora@example.org · no password")
	admin.CheckView("sso-administration")

	p.openAccount("dora")
	p.sees("#account", "you cannot log in while Acme is down")
	p.CheckView("sso-account")
	p.press("Choose a password")
	p.authenticate(dora)
	p.choosePassword()
	p.chatsAs("dora")
	p.openAccount("dora")
	p.sees("#account", "Change password")
	p.until(`!` + find(".me small", "No password"))

	p = s.open(t, s.node(1))
	p.logInWithPassword("dora")
	p.chatsAs("dora")
}

// testRefusals comes back from the provider with answers that must log nobody in.
func (s *site) testRefusals(t *testing.T) {
	const attempt = `sessionStorage['parley.sso']`
	origin := "http://" + s.node(0).Client
	p := s.open(t, s.node(0))
	beginLogin := func() (state string) {
		t.Helper()
		p.press("Log in with Acme")
		p.atProvider()
		p.Do(chromedp.Navigate(origin + "/manifest.json")) // to read the tab's storage
		return p.text(`JSON.parse(` + attempt + `).state`)
	}
	comeBack := func(answer url.Values) { p.Do(chromedp.Navigate(origin + "/?" + answer.Encode())) }

	// A good answer for another tab is refused: if this one has begun no login, and if it has another state.
	owner := s.open(t, s.node(0))
	answer := owner.logInUntilReturn(ann)
	comeBack(answer)
	p.isRefused("not begun in this tab")
	beginLogin()
	comeBack(answer)
	p.isRefused("not begun in this tab")

	// Its code works for its owner, but not a second time, even with the owner's verifier.
	ownersAttempt := owner.text(attempt)
	owner.Do(chromedp.Reload())
	owner.chatsAs("ann")
	p.until(fmt.Sprintf(`%s = %q`, attempt, ownersAttempt))
	comeBack(answer)
	p.isRefused("not valid for this login")

	// A stolen code in a login of one's own has the right state, but fails PKCE.
	answer = s.open(t, s.node(0)).logInUntilReturn(ann)
	answer.Set("state", beginLogin())
	comeBack(answer)
	p.isRefused("not valid for this login")

	comeBack(url.Values{"error": {"access_denied"}, "error_description": {"<b>no</b>"}, "state": {beginLogin()}})
	p.isRefused("Acme has not let you in: <b>no</b>")

	s.admin(t, "disable", "ann")
	defer s.admin(t, "enable", "ann")
	p.logIn(ann)
	p.isRefused("disabled")
}

// testNodeDies kills the node that has served the page and begun the login, while emil is at the provider. The provider
// sends him back to that node's address.
func (s *site) testNodeDies(t *testing.T) {
	dying := s.node(0)
	p, late := s.open(t, dying), s.open(t, dying)
	p.press("Log in with Acme")
	p.atProvider()
	// A person types for longer than the service worker needs to install.
	observer := tab{webclient.OpenTab(t, p.Ctx, dying.Client+"/manifest.json"), s.provider}
	observer.until(`navigator.serviceWorker.ready`)
	late.sees("button", "Log in with Acme")
	dying.Kill()

	p.authenticate(emil)
	p.press("Continue")
	p.choosePassword()
	p.chatsAs("emil")

	// This tab could not come back, so it must not leave.
	late.press("Log in with Acme")
	late.isRefused("This node does not answer")

	check(t, dying.Start())
	harness.WaitReady(t, s.cluster)
}

// testProviderDown makes the provider silent, and then stops it. Each time, the button must say what to do instead.
// Then all nodes restart without it, and passwords and tokens go on working.
func (s *site) testProviderDown(t *testing.T) {
	const advice = "Acme does not answer. Log in below with your Parley password"
	withToken := s.open(t, s.node(0))
	withToken.logIn(ann)
	withToken.chatsAs("ann")
	returning := s.open(t, s.node(1))
	returning.logInUntilReturn(ann)

	// The nodes reach the provider, but this browser does not, so its page stays.
	cutOff := s.open(t, s.node(0))
	cutOff.until(`navigation.onnavigate = event => { event.preventDefault(); self.leaving = true; }`)
	cutOff.press("Log in with Acme")
	cutOff.until(`self.leaving`)

	s.provider.freeze(t)
	returning.Do(chromedp.Reload())
	p := s.open(t, s.node(2))
	p.press("Log in with Acme")
	pressed := time.Now()
	p.isRefused(advice)
	t.Logf("a silent provider is reported after %.1f s", time.Since(pressed).Seconds())
	p.CheckView("sso-down")
	returning.isRefused(advice)
	cutOff.isRefused(advice)

	s.provider.stop()
	for _, n := range s.cluster.Nodes() {
		n.Kill()
	}
	for _, n := range s.cluster.Nodes() {
		check(t, n.Start())
	}
	harness.WaitReady(t, s.cluster)
	p = s.open(t, s.node(2))
	p.press("Log in with Acme")
	p.isRefused(advice)
	p.logInWithPassword("ann")
	p.chatsAs("ann")
	withToken.chatsAs("ann")
}
