package browser

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/cmd/parley/local"
	"github.com/parley-chat/parley/internal/wait"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// TestPushToChromium subscribes Chromium to notifications, receives and confirms an urgent message,
// and uses the web client offline. It needs the default browser profile, because no other one can
// subscribe.
func TestPushToChromium(t *testing.T) {
	t.Parallel()
	v := startFakePushService(t)
	browser := webclient.StartChromium(t, "chromium", v.switches...) // the headless shell has no push service
	c := harness.StartClusterWith(t, local.Config{Wrap: func(_ string, argv []string) []string { return slices.Concat([]string{"env"}, v.env, argv) }})
	home := harness.OtherNodes(c, harness.Leader(t, c))[0]
	harness.MustAdmin(t, home, "admin", "policy", "push-hosts", "browsers")
	harness.MustAdmin(t, home, "admin", "policy", "push-text", "on")
	harness.MustDo(t, harness.NewClient(t, c.Servers()...).Session(), parley.CreateUser{Name: "Bob", Password: "a long password"})
	bob := harness.NewClientWith(t, client.Config{Servers: c.Servers(), Credentials: client.Static(parley.Credentials{User: "Bob", Password: "a long password"})}).Session()
	harness.MustDo(t, bob, parley.SetRole{Room: "#lobby", Role: parley.RoomMember})

	ann := openTab(t, browser, home.Client)
	grant := map[string]any{"origin": "http://" + home.Client, "permissions": []string{"notifications"}}
	if _, err := chromedp.CallBrowser(ann.Ctx, cdp.Command[map[string]any, cdp.Empty]{Method: "Browser.grantPermissions"}, grant); err != nil {
		t.Fatal(err)
	}
	ann.Enter("Ann")
	ann.until(exports + `.then(profile => profile.pushEnabled())`)
	if *harness.Long { // without the internet, subscribe waits for ever
		ann.Do(script(`void (PushManager.prototype.subscribe = () => new Promise(() => {}))`), click(".me"), click("#account .notifications"))
		ann.sees("#refused", "this network does not reach the push service")
		ann.Do(chromedp.Reload())
		ann.until(exports + `.then(profile => profile.pushEnabled())`)
	}
	ann.Do(click(".me"), click("#account .notifications"))
	ann.sees("#account", "This device notifies you")
	ann.Do(click("#add-device + details summary"))
	ann.Screenshot("notifications.png")
	ann.Do(script(`['22:00', '07:00'].forEach((time, i) => account.querySelectorAll('[type=time]')[i].value = time)`), click("#add-device + details .go"))
	ann.sees("#account", "Only urgent messages notify you during 22:00-07:00")
	chromedp.Cancel(ann.Ctx)

	// With the tab closed, the notification arrives, and its button works although the node that
	// served the web client is dead.
	home.Kill()
	worker := person{webclient.Tab{T: t, Ctx: browser}}.worker()
	worker.until(recordShownTags)
	id := harness.MustDo(t, bob, parley.Send{To: "#lobby", Body: "db-1 is down", Attributes: "urgent=true\n"}).Message
	worker.until(fmt.Sprintf(`shown.has("%v")`, id))
	shown := fmt.Sprintf("%v,Urgent: Bob in #lobby,db-1 is down,Confirm", id)
	worker.until(fmt.Sprintf(`registration.getNotifications().then(([n]) => (self.notification = n) && [n.tag, n.title, n.body, n.actions[0].title] == %q)`, shown))
	t.Log("registration.getNotifications():", shown)
	worker.Do(script(`dispatchEvent(new NotificationEvent('notificationclick', { notification, action: 'confirm' }))`))
	ann = openTab(t, browser, home.Client+"/#lobby")
	ann.sees(".urgent", "Confirmed by Ann")

	ann.Do(typeInto("#text", "db-2, too"), click("#urgent"))
	ann.Screenshot("urgent-field.png")
	ann.Do(click(".send"))
	ann.sees(".urgent button", "Cancel it")
	ann.CheckView("urgent")
	ann.Do(click(".urgent button"))
	ann.sees(".mine .urgent", "Canceled by Ann")

	// The button of an alert confirms what its notification has counted.
	postAlerts(t, addWebhook(t, bob, "Bob", "#lobby", harness.OtherNodes(c, home)[0].Client), "firing", "DiskFull", 2)
	worker.until(`shown.size > 1 && registration.getNotifications().then(all => self.notification = all.find(n => n.data.selection))`)
	worker.Do(script(`dispatchEvent(new NotificationEvent('notificationclick', { notification, action: 'confirm' }))`))
	ann.sees(".confirmed .urgent", "Confirmed by Ann")

	// "Notify for every message" stores the item that the cluster reads.
	ann.Do(script(`document.querySelector('.list [href$="#lobby"]').dispatchEvent(new MouseEvent('contextmenu', { bubbles: true }))`))
	ann.sees("#about", "Notify for every message")
	ann.Do(click("#about .ticks label:last-child input"))
	ann.until(exports + fmt.Sprintf(`.then(({ call }) => call('GetProfile', { user: 'Ann' })).then(({ items }) => %q in items)`,
		parley.ItemNotifyAll+"#lobby"))

	// When the push service answers 410, the web client subscribes again.
	v.subscriptions.Clear()
	harness.MustDo(t, bob, parley.Send{To: "Ann", Body: "still there?", Attributes: "urgent=true\n"})
	ann.until(exports + `.then(profile => !profile.deviceSubscribed())`)
	ann.Do(chromedp.Reload()) // without a reload, it would take a minute
	ann.until(exports + `.then(profile => profile.deviceSubscribed())`)
	id = harness.MustDo(t, bob, parley.Send{To: "Ann", Body: "and now?", Attributes: "urgent=true\n"}).Message
	worker.until(fmt.Sprintf(`shown.has("%v")`, id))

	// With all nodes down, the web client shows its cached messages and keeps unsent ones.
	ann.sees(".list .row", "Bob")
	c.Kill()
	ann.Do(chromedp.Reload())
	ann.sees(".msg", "db-1 is down")
	ann.sees(".list .row", "Bob")
	ann.Do(typeInto("#text", "in a tunnel\r"), chromedp.Reload())
	ann.sees(".msg", "in a tunnel")
	ann.sees(".msg", "db-1 is down")
	ann.Screenshot("offline.png")

	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	ann.node(c)
	ann.Do(click(".me"), click("#account > button:last-child"), click(".confirm .go"))
	ann.until(`!enter.hidden && Object.keys(localStorage).every(key => key === 'parley.nodes')`) // the login screen stores the list of nodes again
	ann.until(`Promise.all([caches.keys(), navigator.serviceWorker.getRegistrations()]).then(all => !all.flat().length)`)
}

// recordShownTags makes the service worker record the tag of each notification once it is shown.
// The test waits for that, to avoid calling getNotifications while Chromium is still showing one.
const recordShownTags = `(self.shown = new Set(), registration.showNotification = (title, options) =>
	ServiceWorkerRegistration.prototype.showNotification.call(registration, title, options).then(() => shown.add(options.tag)))`

// worker waits until the service worker runs, and returns it as a tab in which scripts can run.
func (p person) worker() (w person) {
	wait.Until(p.T, "the service worker runs", func() bool {
		targets, _ := chromedp.Targets(p.Ctx)
		for _, target := range targets {
			if target.Type == "service_worker" && strings.HasSuffix(target.URL, "/worker.js") {
				tab, cancel := chromedp.NewContext(p.Ctx, chromedp.WithTargetID(target.TargetID))
				p.T.Cleanup(cancel)
				w = person{webclient.Tab{T: p.T, Ctx: tab}}
			}
		}
		return w.Ctx != nil
	})
	return w
}
