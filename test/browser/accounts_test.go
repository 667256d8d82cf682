package browser

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/internal/local"
	"github.com/parley-chat/parley/test/internal/harness"
)

// testAccounts registers through an invitation link. When its token is revoked, the web client must
// log in again as long as it knows the password, and otherwise show an error.
func testAccounts(t *testing.T, browser context.Context, c *local.Cluster) {
	n := c.Nodes()[0]
	harness.MustAdmin(t, n, "admin", "policy", "registration", "invite")
	defer harness.MustAdmin(t, n, "admin", "policy", "registration", "open")
	link := fragmentOf(harness.MustAdmin(t, n, "admin", "invite", "add"))
	follow := script(fmt.Sprintf(`location.hash = '%s'`, link))

	ines := open(t, browser, n.Client)
	ines.Do(visible("#password"), follow, hidden("#password"))
	ines.Enter("Ines")
	inLobby := visible("#text[placeholder='Write to #lobby']")
	ines.Do(inLobby, follow, chromedp.Reload(), inLobby)

	first := ines.token()
	ines.Do(revokeToken)
	harness.Eventually(t, func() error {
		if now := ines.token(); now == "" || now == first {
			return fmt.Errorf("the page has not logged in again")
		}
		return nil
	})
	ines.Do(inLobby)
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("correct horse"), 0o600); err != nil {
		t.Fatal(err)
	}
	harness.MustAdmin(t, n, "admin", "passwd", "Ines", "--new-password-file", file)
	ines.Do(revokeToken, visible("#wrong:not(:empty)"))
	ines.Do(typeInto("#password", "correct horse\r"), inLobby) // the web client remembers the name

	ines.Do(typeInto("#text", "a draft"), revokeToken, visible("#wrong:not(:empty)"))
	second := openTab(t, ines.Ctx, n.Client)
	second.Do(visible("#password"))
	another := fragmentOf(harness.MustAdmin(t, n, "admin", "invite", "add"))
	ines.Do(script(fmt.Sprintf(`location.hash = '%s', document.querySelector('#name').value = ''`, another)), hidden("#password"))
	ines.Enter("Iris")
	second.wantText("#me", "Iris")
	second.until(`text.value === ''`) // the draft was somebody else's

	ivan := open(t, browser, n.Client)
	ivan.Do(visible("#password"), follow, hidden("#password"),
		typeInto("#name", "Ivan\r"), visible("#wrong:not(:empty)"))
	if why, err := chromedp.Run(ivan.Ctx, chromedp.TextContent(chromedp.CSS("#wrong"))); err != nil || !strings.Contains(why, "used up") {
		t.Errorf("the page says %q about a link that was used, %v", why, err)
	}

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
