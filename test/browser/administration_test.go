package browser

import (
	"context"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
	"github.com/parley-chat/parley/test/lab/pushservice"
)

// testAdministration makes Ada the first administrator. She invites Ben, turns notifications on, resets
// his password while he is logged in, and disables him.
func testAdministration(t *testing.T, browser context.Context, c *local.Cluster) {
	n := c.Nodes()[0]
	service := pushservice.New(t)
	server := httptest.NewServer(service)
	defer server.Close()
	harness.MustAdmin(t, n, "admin", "policy", "push-hosts", server.Listener.Addr().String())
	defer harness.MustAdmin(t, n, "admin", "policy", "push-hosts", "none")

	ada := open(t, browser, n.Client+"/"+fragmentOf(harness.MustAdmin(t, n, "admin", "invite", "add", "--admin")))
	ada.Do(visible("#purpose"), chromedp.Reload(), visible("#purpose"))
	ada.until(`location.hash === ''`)
	ada.screenshotView("invitation")
	ada.acceptInvitation("Ada", "ada's password")
	ada.until(exports + `.then(profile => profile.isAdministrator())`)
	ada.Do(click(".me"), click("#administer"), click("#browser-push .go"))
	ada.sees("#browser-push", "are on")
	ada.Do(typeInto("#push-host input", "ntfy.example.org\r"))
	ada.sees("#push-host", "can now add devices at ntfy.example.org")

	takeLink := func() string {
		ada.Do(visible(".new-url input"))
		ada.Screenshot("new-link.png")
		link := ada.text(`document.querySelector('.new-url input').value`)
		ada.Do(click(".new-url .quiet"))
		return link
	}
	ada.Do(click("#invite .go"))
	ben := open(t, browser, strings.TrimPrefix(takeLink(), "http://"))
	ben.acceptInvitation("Ben.B", "ben's password")
	ben.Do(click(".me"), visible("#account > button"))
	ben.until(`!document.querySelector('#administer')`)

	ada.Do(typeInto("#find-person", "ben."))
	ada.until(`people.children.length === 1`)
	ada.sees("#people", "No device")
	subscribe(t, c, parley.Credentials{User: "Ben.B", Password: "ben's password"}, service, server.URL)

	ada.Do(click("#people [aria-label^=Reset]"), click(".confirm .go"))
	reset := takeLink()
	ada.sees("#people", "Gets notifications · reset link until")
	ben.Do(script(`location.hash = '`+fragmentOf(reset)+`'`), visible("#password[autocomplete=new-password]"))
	ben.until(`location.hash === '' && document.querySelector('#name').value === 'Ben.B'`)
	ben.screenshotView("reset")
	old := ben.token()
	ben.Do(typeInto("#password", "a new password\r"), visible("#chat"))
	if ben.token() == old {
		t.Error("Ben still has the token from before the reset")
	}
	if !slices.ContainsFunc(service.Notifications(), func(n pushservice.Notification) bool {
		return strings.Contains(n.Body, "a link from Ada to set a new password for Ben.B")
	}) {
		t.Errorf("the reset is done, but Ben's device has only got %+v", service.Notifications())
	}

	ada.Do(click("#people [aria-label^=Disable]"), click(".confirm .go"))
	ada.sees("#people", "Disabled")
	ben.Do(visible("#wrong:not(:empty)"))

	ada.Do(click("#invite .go"))
	takeLink()
	ada.Do(script(`document.querySelector('#find-person').value = ''`), typeInto("#find-person", "a"))
	ada.sees("#people", "Administrator")
	ada.sees("#invitations", "By Ada")
	ada.CheckView("administration")
	ada.Do(script(`void (self.revoked = invitations.querySelector('button'))`), click("#invitations button"))
	ada.until(`!revoked.isConnected`)

	harness.MustAdmin(t, n, "admin", "demote", "Ada")
	ada.until(`!administration.open`)
}

// screenshotView is CheckView if -screenshots names a directory. It is for views that differ little
// from one that is always checked.
func (p person) screenshotView(name string) {
	if *webclient.Screenshots != "" {
		p.CheckView(name)
	}
}

// subscribe gives a user a device at a fake push service.
func subscribe(t *testing.T, c *local.Cluster, user parley.Credentials, service *pushservice.Service, origin string) {
	t.Helper()
	as := harness.NewClientWith(t, client.Config{Servers: c.Servers(), Credentials: client.Static(user)})
	var key string
	wait.Until(t, "the cluster has a key for Web Push", func() bool {
		if r, err := parley.Ask(t.Context(), as, parley.GetProfile{User: user.User}); err == nil {
			key = r.Profile.PushKey
		}
		return key != ""
	})
	device := service.Subscribe(origin, "phone", key)
	harness.MustDo(t, as.Session(), parley.SetProfile{User: user.User, Item: parley.ItemDevice + "phone", Value: device})
}
