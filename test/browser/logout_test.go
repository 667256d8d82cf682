package browser

import (
	"context"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/cmd/parley/local"
)

// holdTab keeps a tab at its last moment: where it would load another page, it sets the variable leaving.
var holdTab = script(`void (navigation.onnavigate = event => { event.preventDefault(); self.leaving = true; })`)

// nothingStored is true in a page if the browser has nothing of a user. The addresses of the nodes may stay.
const nothingStored = `Promise.all([caches.keys(), navigator.serviceWorker.getRegistrations(), indexedDB.databases()])
	.then(all => !all.flat().length && Object.keys(localStorage).every(key => key === 'parley.nodes'))`

// testLogOut checks that work which is in flight during a logout leaves nothing in the browser.
func testLogOut(t *testing.T, browser context.Context, c *local.Cluster) {
	address := c.Nodes()[0].Client
	lena := open(t, browser, address)
	lena.Enter("Lena")
	lena.until(`navigator.serviceWorker.ready`)
	other := openTab(t, lena.Ctx, address)
	other.Do(visible("#text:focus"), holdTab)

	// One subscription waits for the push service, and a second one for the permission.
	lena.Do(script(`void (
		self.gate = Promise.withResolvers(),
		Notification.requestPermission = async () => 'granted',
		PushManager.prototype.getSubscription = async () => null,
		PushManager.prototype.subscribe = () => (self.subscribing = true, gate.promise.then(() => ({}))))`))
	subscribe := exports + `.then(profile => void profile.subscribeDevice().catch(() => {}).then(() => ended++))`
	lena.Do(script(`self.ended = 0, void ` + subscribe))
	lena.until(`self.subscribing`)
	lena.Do(script(`Notification.requestPermission = () => gate.promise.then(() => 'granted'), void ` + subscribe))

	// The other tab loads first and cleans up. This one may never load again, because its node may be down.
	lena.Do(holdTab, click(".me"), click("#account > button:last-child"), click(".confirm .go"))
	lena.until(`self.leaving`)
	other.until(`self.leaving`)
	other.Do(chromedp.Reload())
	lena.until(nothingStored)
	lena.Do(script(`gate.resolve(), text.value = 'a secret', text.dispatchEvent(new Event('input'))`))
	lena.until(`ended === 2`)
	lena.until(nothingStored)

	// A tab can also store something before it has heard of the logout. It cleans up when it loads again.
	lena.until(`Promise.all([navigator.serviceWorker.register('/worker.js'), localStorage['parley.draft.Ben'] = '"a secret"',
		caches.open('parley').then(cache => cache.put('/login', new Response('a token')))])`)
	lena.Do(chromedp.Reload(), visible("#name"))
	lena.until(nothingStored)
}
