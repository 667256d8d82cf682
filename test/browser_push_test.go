package test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/internal/lab/wait"
	"github.com/parley-chat/parley/internal/local"
)

// TestPushToChromium follows Ann's phone. It uses the browser's default context, because no other one can subscribe.
func TestPushToChromium(t *testing.T) {
	t.Parallel()
	v := startFakePushService(t)
	browser := startChromium(t, "chromium", v.switches...) // the headless shell has no push service
	c := startClusterOf(t, local.Config{Wrap: func(_ string, argv []string) []string { return slices.Concat([]string{"env"}, v.env, argv) }})
	home := others(c, leader(t, c))[0]
	wantAdmin(t, home, "admin", "policy", "push-hosts", "browsers")
	wantAdmin(t, home, "admin", "policy", "push-text", "on")
	must(t, newClient(t, c.Servers()...).Session(), parley.CreateUser{Name: "Bob", Password: "a long password"})
	bob := newClientOf(t, client.Config{Servers: c.Servers(), Credentials: client.Static(parley.Credentials{User: "Bob", Password: "a long password"})}).Session()
	must(t, bob, parley.SetRole{Room: "#lobby", Role: parley.RoomMember})

	ann := openTab(t, browser, home.Client)
	grant := map[string]any{"origin": "http://" + home.Client, "permissions": []string{"notifications"}}
	if _, err := chromedp.CallBrowser(ann.tab, cdp.Command[map[string]any, cdp.Empty]{Method: "Browser.grantPermissions"}, grant); err != nil {
		t.Fatal(err)
	}
	ann.enter("Ann")
	ann.until(`import('/away.js').then(away => away.alerting())`)
	if *matrixLong { // without the internet, subscribe waits for ever
		ann.do(script(`void (PushManager.prototype.subscribe = () => new Promise(() => {}))`), click(".me"), click("#account .alerts"))
		ann.sees("#refused", "this network does not reach the push service")
		ann.do(chromedp.Reload())
		ann.until(`import('/away.js').then(away => away.alerting())`)
	}
	ann.do(click(".me"), click("#account .alerts"))
	ann.sees("#account", "This device rings")
	ann.do(click("#account summary"))
	ann.screenshot("alerts.png")
	ann.do(script(`['22:00', '07:00'].forEach((time, i) => account.querySelectorAll('[type=time]')[i].value = time)`), click("#account details .go"))
	ann.sees("#account", "Only urgent messages ring 22:00-07:00")
	chromedp.Cancel(ann.tab)

	// The tab is closed. The notification comes, and its button works although the page's node is dead.
	home.Kill()
	worker := person{t, browser}.worker()
	worker.until(recordShownTags)
	id := must(t, bob, parley.Send{To: "#lobby", Body: "db-1 is down", Attributes: "urgent=true\n"}).Message
	worker.until(fmt.Sprintf(`shown.has("%v")`, id))
	shown := fmt.Sprintf("%v,Urgent: Bob in #lobby,db-1 is down,Confirm", id)
	worker.until(fmt.Sprintf(`registration.getNotifications().then(([n]) => (self.notification = n) && [n.tag, n.title, n.body, n.actions[0].title] == %q)`, shown))
	t.Log("registration.getNotifications():", shown)
	worker.do(script(`dispatchEvent(new NotificationEvent('notificationclick', { notification, action: 'confirm' }))`))
	ann = openTab(t, browser, home.Client+"/#lobby")
	ann.sees(".urgent", "confirmed by Ann")

	ann.do(typeInto("#text", "db-2, too"), click("#urgent"))
	ann.screenshot("urgent-field.png")
	ann.do(click(".send"))
	ann.sees(".urgent button", "Stop ringing")
	ann.checkView("urgent")
	ann.do(click(".urgent button"))
	ann.sees(".mine .urgent", "confirmed by Ann")

	// After 403 the page subscribes anew.
	v.subscriptions.Clear()
	must(t, bob, parley.Send{To: "Ann", Body: "still there?", Attributes: "urgent=true\n"})
	ann.until(`import('/away.js').then(away => !away.alertsHere())`)
	ann.do(chromedp.Reload()) // or a minute later
	ann.until(`import('/away.js').then(away => away.alertsHere())`)
	id = must(t, bob, parley.Send{To: "Ann", Body: "and now?", Attributes: "urgent=true\n"}).Message
	worker.until(fmt.Sprintf(`shown.has("%v")`, id))

	// Without any node, the page shows what it had, and keeps what is typed.
	ann.sees(".list .row", "Bob")
	c.Kill()
	ann.do(chromedp.Reload())
	ann.sees(".msg", "db-1 is down")
	ann.sees(".list .row", "Bob")
	ann.do(typeInto("#text", "in a tunnel\r"), chromedp.Reload())
	ann.sees(".msg", "in a tunnel")
	ann.sees(".msg", "db-1 is down")
	ann.screenshot("offline.png")

	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	ann.node(c)
	ann.do(click(".me"), click("#account > button:last-child"))
	ann.until(`!enter.hidden && Object.keys(localStorage).every(key => key === 'parley.nodes')`) // the entrance asks for the nodes again
	ann.until(`Promise.all([caches.keys(), navigator.serviceWorker.getRegistrations()]).then(all => !all.flat().length)`)
}

// recordShownTags collects the tags of the notifications that are shown. So getNotifications is not called while Chromium
// is still showing one.
const recordShownTags = `(self.shown = new Set(), registration.showNotification = (title, options) =>
	ServiceWorkerRegistration.prototype.showNotification.call(registration, title, options).then(() => shown.add(options.tag)))`

// worker waits until the service worker runs, and returns it like a tab.
func (p person) worker() (w person) {
	wait.Until(p.t, "the service worker runs", func() bool {
		targets, _ := chromedp.Targets(p.tab)
		for _, target := range targets {
			if target.Type == "service_worker" && strings.HasSuffix(target.URL, "/worker.js") {
				tab, cancel := chromedp.NewContext(p.tab, chromedp.WithTargetID(target.TargetID))
				p.t.Cleanup(cancel)
				w = person{p.t, tab}
			}
		}
		return w.tab != nil
	})
	return w
}
