package browser

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// TestPaging does on phones what an on-call lead does: Mara makes a room, invites three people, and pages them. In
// each step, she must see who was reached. Anouk has ntfy, Kenji only an open tab, and Tomasz nothing.
func TestPaging(t *testing.T) {
	t.Parallel()
	browser, c := webclient.StartBrowser(t), harness.StartCluster(t, 1)
	n := c.Nodes()[0]
	var ntfyStatus atomic.Int32
	ntfyStatus.Store(http.StatusOK)
	ntfy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(int(ntfyStatus.Load()))
	}))
	t.Cleanup(ntfy.Close)
	harness.MustAdmin(t, n, "admin", "policy", "push-hosts", strings.TrimPrefix(ntfy.URL, "http://"))
	harness.RunParley(t, "create", "Tomasz", "--servers", n.Client)
	mara, anouk, kenji := onPhone(t, browser, n.Client, "Mara"), onPhone(t, browser, n.Client, "Anouk"), onPhone(t, browser, n.Client, "Kenji")

	anouk.Do(toList, click(".me"), click("#add-device summary"), typeInto("[name=endpoint]", ntfy.URL+"/anouk"), click("#add-device .go"))
	anouk.sees(".devices", "has taken the test")
	anouk.Screenshot("devices.png")
	anouk.Do(chromedp.KeyEvent(kb.Escape))

	mara.Do(toList, click("#add"), typeInto("#start [name=room]", "oncall"), click("#start .go"))
	mara.writesTo("#oncall")
	mara.Do(chromedp.KeyEvent("/invite Anouk Kenji Tomasz,"), click(".send"))
	mara.sees("#hint", "You have invited Anouk, Kenji and Tomasz.")
	mara.sees("#hint", "Tomasz has no device")

	// The preview follows the names in the text.
	mara.Do(typeInto("#text", "@Tomasz, db-1 is down"), click("#urgent"))
	mara.sees("#preview.failing", "Tomasz has no device")
	mara.Do(chromedp.KeyEvent(" @Anouk @Kenji,"))
	mara.sees("#preview:not(.failing)", "Anouk")
	mara.Do(chromedp.KeyEvent(" @benn."))
	mara.sees("#preview.failing", "benn is not in this room")
	mara.Screenshot("preview.png")
	mara.Do(click(".send"))
	mara.sees(".paging .urgent", "Sent to Anouk")
	mara.sees(".paging .urgent", "Tomasz has no device")
	mara.CheckView("report")
	mara.Do(chromedp.EmulateViewport(390, 844))

	// Kenji is in another room, and only invited.
	kenji.sees("#alarm", "Urgent from Mara in #oncall")
	kenji.until(`document.title.startsWith('URGENT') && tones > 0`)
	kenji.CheckView("alarm")
	anouk.sees("#alarm", "db-1 is down") // over the list, too
	kenji.Do(click("#alarm a"))
	kenji.sees(".aim", "db-1 is down")
	kenji.Do(click("#alarm .go"))
	for _, p := range []person{kenji, anouk} {
		p.until(`alarm.hidden`)
	}
	mara.sees(".msg:not(.paging) .urgent", "Confirmed by Kenji")

	// A message that names nobody goes to the member on call.
	anouk.Do(script(`location.hash = '#oncall'`), click(".outside .go"))
	mara.Do(click(".fold"))
	mara.until(`document.querySelector('#on-call [value=Anouk]')`)
	mara.Do(click("#on-call summary"), script(`document.querySelector('[name=onCall]').value = 'Anouk'`), click("#on-call .go"))
	mara.sees("#paging", "Anouk is on call.")
	mara.sees("#paging .preview", "would be notified after")
	mara.Screenshot("on-call.png")
	mara.Do(click(".fold"), typeInto("#text", "disk full"), click("#urgent"), click(".send"))
	anouk.sees("#alarm", "disk full")
	mara.sees(".paging .urgent", "Sent to Anouk")
	kenji.sees(".paging", "disk full")
	if kenji.text(`alarm.checkVisibility() ? alarm.textContent : ''`) != "" {
		t.Error("Kenji is paged, although Anouk is on call")
	}
	mara.Do(click(".paging .urgent button"))
	kenji.sees(".urgent", "Canceled by Mara")
	anouk.until(`alarm.hidden`)

	// A device that fails stays, and its owner sees that.
	ntfyStatus.Store(http.StatusNotFound)
	anouk.Do(toList, click(".me"), click(".devices button"))
	anouk.sees(".devices .failing", "404")
	anouk.Screenshot("device-fails.png")
	anouk.Do(chromedp.KeyEvent(kb.Escape))
	anouk.sees("#device-fails", "A device fails")

	anouk.Do(click(".me"), typeInto("[name=newPassword]", "her own password\r"))
	anouk.sees("#account", "The password is saved")
	anouk.Do(click("#account > button:last-child"), visible("#enter")) // it asks nothing, because her ntfy stays

	// Monitoring can page.
	mara.Do(click(".fold"), click("#hooks summary"), typeInto("#hooks [name=label]", "Grafana"), click("#hooks [name=urgent]"), click("#hooks .go"))
	mara.sees(".new-url", "The new webhook")
	r, err := http.Post(mara.text(`document.querySelector('.new-url input').value`), "", strings.NewReader(`{"text": "@Mara no route"}`))
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	mara.sees("#alarm", "Alert in #oncall from Grafana (bot)")
}

// onPhone signs up in a narrow window, in which the variable tones counts the tones that the web client has played.
func onPhone(t *testing.T, browser context.Context, address, name string) person {
	t.Helper()
	p := open(t, browser, address)
	p.Do(chromedp.EmulateViewport(390, 844), script(`{
		window.tones = 0
		const start = OscillatorNode.prototype.start
		OscillatorNode.prototype.start = function (when) { tones++; start.call(this, when) }
		null
	}`))
	p.Enter(name)
	return p
}
