package browser

import (
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// TestReading checks where a room opens and what counts as read while the tab knows less than the cluster.
func TestReading(t *testing.T) {
	t.Parallel()
	browser, c := webclient.StartBrowser(t), harness.StartCluster(t, 1)
	address := c.Nodes()[0].Client
	m := team{person: open(t, browser, address), address: address, others: harness.NewClient(t, address).Session()}
	m.Do(chromedp.EmulateViewport(1440, 940), script(keepSocket))
	m.Enter("Mara")
	harness.MustDo(t, m.others, parley.CreateUser{Name: "Jonas"})
	harness.MustDo(t, m.others, parley.CreateRoom{Name: "#old", By: "Jonas"})
	m.sayLines("#old", "old ", 300)

	t.Run("what a room had before the user joined is read", func(t *testing.T) {
		m.T = t
		m.Do(typeInto("#text", "/join #old"), click(".send"))
		m.hasInView("old 300")
		m.openRoom("#lobby")
		m.say("#old", "the first news")
		m.sees(rowOf("#old"), "the first news")
		m.openRoom("#old")
		m.hasInView("the first news")
		m.until(`!document.querySelector('.list .new')`)
	})

	t.Run("what the panel of a phone covers stays unread", func(t *testing.T) {
		m.T = t
		m.Do(chromedp.EmulateViewport(390, 800), hidden("#about"), click(".fold"), visible("#about"))
		m.say("#old", "behind the panel")
		m.until(`document.querySelector('.list').textContent.includes('behind the panel')`)
		if m.text(`document.querySelector('.list .count')?.textContent ?? ''`) == "" {
			t.Error("it counts as read")
		}
		m.Do(click(".fold"))
		m.until(`!document.querySelector('.list .count')`)
		m.Do(chromedp.EmulateViewport(1440, 940))
	})

	t.Run("what a dead watch has not shown stays unread", func(t *testing.T) {
		m.T = t
		m.Do(script(`socket.onmessage = null`))
		m.say("#old", "@Mara unseen")
		m.until(`(dispatchEvent(new Event('focus')), document.querySelector('.list').textContent.includes('@Mara unseen'))`)
		m.Do(script(`log.parentElement.dispatchEvent(new Event('scroll'))`))
		m.openRoom("#lobby")
		if count := m.text(`document.querySelector('.list .count.you')?.textContent ?? ''`); count != "new for you: 1" {
			t.Errorf("the list counts %q", count)
		}
	})
}

// keepSocket makes the web client's WebSocket the global variable socket.
const keepSocket = `WebSocket = class extends WebSocket {
	constructor(url) {
		super(url)
		window.socket = this
	}
}, null`
