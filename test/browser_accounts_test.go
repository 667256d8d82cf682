package test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/internal/local"
)

// testAccounts follows an invitation link. The login must come back after its token has ended, as
// long as the browser knows the password. Otherwise, the page says what happened.
func testAccounts(t *testing.T, browser context.Context, c *local.Cluster) {
	n := c.Nodes()[0]
	wantAdmin(t, n, "admin", "policy", "registration", "invite")
	defer wantAdmin(t, n, "admin", "policy", "registration", "open")
	link := "#invite=" + strings.TrimSpace(wantAdmin(t, n, "admin", "invite", "add"))
	follow := script(fmt.Sprintf(`location.hash = '%s'`, link))

	ines := open(t, browser, n.Client)
	ines.do(visible("#password"), follow, hidden("#password"))
	ines.enter("Ines")
	inLobby := visible("#text[placeholder='Write to #lobby']")
	ines.do(inLobby, follow, chromedp.Reload(), inLobby)

	first := ines.token()
	ines.do(revokeToken)
	eventually(t, func() error {
		if now := ines.token(); now == "" || now == first {
			return fmt.Errorf("the page has not logged in again")
		}
		return nil
	})
	ines.do(inLobby)
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("correct horse"), 0o600); err != nil {
		t.Fatal(err)
	}
	wantAdmin(t, n, "admin", "passwd", "Ines", "--new-password-file", file)
	ines.do(revokeToken, visible("#wrong:not(:empty)"))
	ines.do(typeInto("#password", "correct horse\r"), inLobby) // the page knows the name

	ivan := open(t, browser, n.Client)
	ivan.do(visible("#password"), follow, hidden("#password"),
		typeInto("#name", "Ivan\r"), visible("#wrong:not(:empty)"))
	if why, err := chromedp.Run(ivan.tab, chromedp.TextContent(chromedp.CSS("#wrong"))); err != nil || !strings.Contains(why, "used up") {
		t.Errorf("the page says %q about a link that was used, %v", why, err)
	}

	// Browsers that nobody has logged out must not lock out their user.
	wantAdmin(t, n, "admin", "policy", "tokens", "1")
	defer wantAdmin(t, n, "admin", "policy", "tokens", "32")
	other := open(t, browser, n.Client)
	other.do(visible("#password"), typeInto("#name", "INES"),
		typeInto("#password", "correct horse\r"), inLobby)
	other.wantText("#me", "Ines")
}

// token returns the id of the token by which the page is logged in.
func (p person) token() (id string) {
	p.t.Helper()
	eventually(p.t, func() (err error) { // the page may be loading again
		id, err = chromedp.Run(p.tab, chromedp.Evaluate[string](`JSON.parse(localStorage['parley.login'] ?? '{}').tokenId ?? ''`))
		return err
	})
	return id
}

// revokeToken ends the token by which the page is logged in.
var revokeToken = script(`(({ user, tokenId, authorization }) => { fetch('/parley.v1.ChatService/RevokeToken', {
	method: 'POST', headers: { 'Content-Type': 'application/json', authorization }, body: JSON.stringify({ user, tokenId }),
}); })(JSON.parse(localStorage['parley.login']))`)
