package browser

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// testAccounts registers with and without an invitation link. When its token is revoked, the web client must
// log in again as long as it knows the password, and otherwise show an error.
func testAccounts(t *testing.T, browser context.Context, c *local.Cluster) {
	n := c.Nodes()[0]
	// Without an invitation, the web client makes a password that only it knows.
	ida := open(t, browser, n.Client)
	ida.Enter("Ida")
	first := ida.token()
	ida.Do(revokeToken)
	harness.Eventually(t, func() error {
		if now := ida.token(); now == "" || now == first {
			return fmt.Errorf("the page has not logged in again")
		}
		return nil
	})
	ida.Do(visible("#text"))
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("correct horse"), 0o600); err != nil {
		t.Fatal(err)
	}
	harness.MustAdmin(t, n, "admin", "passwd", "Ida", "--new-password-file", file)
	ida.Do(revokeToken, visible("#wrong:not(:empty)"))

	harness.MustAdmin(t, n, "admin", "policy", "registration", "invite")
	defer harness.MustAdmin(t, n, "admin", "policy", "registration", "open")
	link := fragmentOf(harness.MustAdmin(t, n, "admin", "invite", "add"))
	follow := script(fmt.Sprintf(`location.hash = '%s'`, link))

	ines := open(t, browser, n.Client)
	inLobby := visible("#text[placeholder='Write to #lobby']")
	ines.Do(visible("#password"), follow)
	ines.acceptInvitation("Ines", "correct horse")
	ines.Do(inLobby, follow, chromedp.Reload(), inLobby)
	ines.until(`!history.state`) // a user needs no invitation
	ines.wantNoStoredPassword("correct horse")
	ines.Do(revokeToken, visible("#wrong:not(:empty)"))
	ines.Do(typeInto("#password", "correct horse\r"), inLobby) // the web client remembers the name
	ines.until(`password.value === ''`)

	ines.Do(typeInto("#text", "a draft"), revokeToken, visible("#wrong:not(:empty)"))
	second := openTab(t, ines.Ctx, n.Client)
	second.Do(visible("#password"))
	another := fragmentOf(harness.MustAdmin(t, n, "admin", "invite", "add"))
	ines.Do(script(fmt.Sprintf(`location.hash = '%s'`, another)))
	ines.acceptInvitation("Iris", "battery staple")
	second.wantText("#me", "Iris")
	second.until(`text.value === ''`) // the draft was somebody else's

	// The login of a former cluster at this address must not swallow an invitation.
	inga := open(t, browser, n.Client)
	inga.Do(visible("#password"), script(fmt.Sprintf(`
		localStorage['parley.login'] = JSON.stringify({ user: 'Former', authorization: 'Bearer unknown', tokenId: '1' }),
		location.href = '/?former%s'`, fragmentOf(harness.MustAdmin(t, n, "admin", "invite", "add")))))
	inga.acceptInvitation("Inga", "battery staple")
	inga.until(`password.value === ''`)

	ivan := open(t, browser, n.Client)
	ivan.Do(visible("#password"), follow, visible("#purpose"),
		typeInto("#name", "Ivan"), typeInto("#password", "a long password\r"), visible("#wrong:not(:empty)"))
	if why, err := chromedp.Run(ivan.Ctx, chromedp.TextContent(chromedp.CSS("#wrong"))); err != nil || !strings.Contains(why, "used up") {
		t.Errorf("the page says %q about a link that was used, %v", why, err)
	}

	// A used link still logs its user in, although a closed cluster does not say that the name is taken.
	harness.MustAdmin(t, n, "admin", "policy", "auth", "required")
	defer harness.MustAdmin(t, n, "admin", "policy", "auth", "open")
	phone := open(t, browser, n.Client)
	phone.Do(visible("#password"), follow)
	phone.acceptInvitation("Ines", "correct horse")

	// The tokens of browsers that never logged out must not use up the user's quota.
	harness.MustAdmin(t, n, "admin", "policy", "tokens", "1")
	defer harness.MustAdmin(t, n, "admin", "policy", "tokens", "32")
	other := open(t, browser, n.Client)
	other.Do(visible("#password"), typeInto("#name", "INES"),
		typeInto("#password", "correct horse\r"), inLobby)
	other.wantText("#me", "Ines")

	// But a login that has a device must stay, because the device would go with it.
	harness.MustAdmin(t, n, "admin", "policy", "push-hosts", "ntfy.test")
	defer harness.MustAdmin(t, n, "admin", "policy", "push-hosts", "none")
	other.until(exports + `.then(({ call }) =>
		call('SetProfile', { user: 'Ines', key: 'device:pager', value: '{"endpoint":"https://ntfy.test/ines"}' })).then(() => true)`)
	third := open(t, browser, n.Client)
	third.Do(visible("#password"), typeInto("#name", "Ines"), typeInto("#password", "correct horse\r"))
	third.sees("#wrong", "log out on another device")
}

// acceptInvitation fills in the form that an invitation link shows, and waits for the chat.
func (p person) acceptInvitation(name, password string) {
	p.T.Helper()
	p.Do(visible("#password[autocomplete=new-password]"),
		typeInto("#name", name), typeInto("#password", password+"\r"), visible("#text:focus"))
}

// token returns the ID of the token that the web client is logged in with.
func (p person) token() (id string) {
	p.T.Helper()
	harness.Eventually(p.T, func() (err error) { // the page may be loading again
		id, err = chromedp.Run(p.Ctx, chromedp.Evaluate[string](`JSON.parse(localStorage['parley.login'] ?? '{}').tokenId ?? ''`))
		return err
	})
	return id
}

// revokeToken revokes the token that the web client is logged in with.
var revokeToken = script(`(({ user, tokenId, authorization }) => { fetch('/parley.v1.ChatService/RevokeToken', {
	method: 'POST', headers: { 'Content-Type': 'application/json', authorization }, body: JSON.stringify({ user, tokenId }),
}); })(JSON.parse(localStorage['parley.login']))`)

// fragmentOf returns the part of a link from the # on.
func fragmentOf(link string) string { return strings.TrimSpace(link[strings.Index(link, "#"):]) }
